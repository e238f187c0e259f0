package commands

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// initialKeys is a node's configuration with the API keys ops and former, which are admin keys, and app.
type initialKeys struct {
	file, config string            // paths
	id           map[string]string // by name
	as           map[string]string // the flag that selects a key, with a leading space
}

func newInitialKeys(t *testing.T) initialKeys {
	k := initialKeys{id: map[string]string{}, as: map[string]string{}}
	var keys []auth.Key
	for name, role := range map[string]auth.Role{"ops": auth.Admin, "former": auth.Admin, "app": auth.Write} {
		key, secret := auth.GenerateKey(auth.Key{Name: name, Role: role})
		keys = append(keys, key)
		k.id[name] = key.ID
		k.as[name] = " --key-file " + writeTempFile(t, secret)
	}

	encoded, err := auth.Encode(keys)
	if err != nil {
		t.Fatal(err)
	}
	k.file = writeTempFile(t, string(encoded))
	k.config = writeTempFile(t, "auth: {initial_keys_file: "+k.file+"}")
	return k
}

func TestClusterInit(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	keys := newInitialKeys(t)
	peers := []string{freeport.Addr(), freeport.Addr(), freeport.Addr()}
	common := []string{"--config", keys.config, "--join", strings.Join(peers, ",")}
	start := func(peer string) *lianadProcess {
		return startLianad(t, append([]string{"--replication", "3", "--peer-addr", peer}, common...)...)
	}
	first, second := start(peers[0]), start(peers[1])
	asAdmin := keys.as["ops"]

	first.want("cluster init", "error:(?s).*API_KEY_MISSING")
	first.want("cluster init"+keys.as["app"], "error:.*has the role write")
	first.want("cluster init"+newInitialKeys(t).as["ops"], "error:(?s).*API_KEY_INVALID")

	// The third node may have data. The flag must not turn this failure into a success.
	first.await("cluster init --if-not-exists --timeout 1s"+asAdmin, "error:(?s).*"+peers[2]+" does not respond")
	first.wantEmpty()

	// The command waits for the third node.
	created := make(chan struct{})
	go func() {
		defer close(created)
		second.want("cluster init --timeout 2m"+asAdmin, "was created")
	}()
	third := start(peers[2])
	<-created
	second.want("edge add user:1 like note:1"+keys.as["app"], "yes")

	for _, n := range []*lianadProcess{first, second, third} {
		n.WaitReady(t)
		n.want("cluster init"+asAdmin, "error:(?s).*this node belongs to cluster.*CLUSTER_EXISTS")
		n.want("cluster init --if-not-exists"+asAdmin, "exists already")
		n.want("edge has user:1 like note:1 --linearizable"+asAdmin, "yes")
	}

	// Without a quorum, the empty node cannot join. One peer's cluster outweighs the silence of the other.
	first.Kill()
	third.loseData()
	third.Launch(t)
	third.WaitListening(t)
	third.want("cluster init"+asAdmin, "error:(?s).*"+peers[1]+" belongs to one.*CLUSTER_EXISTS")
	third.want("-o json cluster init --if-not-exists"+asAdmin, `"created": ?false`)
	third.wantEmpty()
}

func TestClusterInitNeedsSettingsOfNewCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	storage := startLianad(t, "--await-init")
	gateway := startLianad(t, "--join", storage.Peer(), "--roles", "gateway")
	joiner := startLianad(t, "--join", storage.Peer())

	gateway.want("cluster init --if-not-exists", "error:.*is a gateway")
	joiner.want("cluster init --if-not-exists", "error:.*no --replication")
	for _, n := range []*lianadProcess{storage, gateway, joiner} {
		n.wantEmpty()
	}

	storage.want("-o json cluster init --if-not-exists", `"created": ?true`)
	storage.want("edge add user:1 like note:1", "yes")
	for _, n := range []*lianadProcess{gateway, joiner} {
		n.await("edge has user:1 like note:1 --linearizable", "yes")
	}
}

// A restore lists the keys as soon as the node responds, and would revoke none if the list were still empty.
func TestNewClusterEnforcesKeysFromFirstRequest(t *testing.T) {
	t.Parallel()
	cfg := inProcessConfig(t, func(c *node.Config) { c.Auth.InitialKeysFile = newInitialKeys(t).file })
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()

	endpoint{t, n.Info().GRPCAddr}.want("key list", "error:(?s).*API_KEY_MISSING")
}
