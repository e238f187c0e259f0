package admin_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

func TestClusterInit(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	keys := clitest.NewInitialKeys(t)
	peers := []string{freeport.Addr(), freeport.Addr(), freeport.Addr()}
	common := []string{"--insecure", "--config", keys.Config, "--join", strings.Join(peers, ",")}
	start := func(peer string) *clitest.Process {
		return clitest.StartProcess(t, append([]string{"--replication", "3", "--peer-addr", peer}, common...)...)
	}
	first, second := start(peers[0]), start(peers[1])
	asAdmin := keys.As["ops"]

	first.Want("cluster init", "error:(?s).*API_KEY_MISSING")
	first.Want("cluster init"+keys.As["app"], "error:.*has the role write")
	first.Want("cluster init"+clitest.NewInitialKeys(t).As["ops"], "error:(?s).*API_KEY_INVALID")

	// The third node may have data. The flag must not turn this failure into a success.
	first.Await("cluster init --if-not-exists --timeout 1s"+asAdmin, "error:(?s).*"+peers[2]+" does not respond")
	first.WantEmpty()

	// The command waits for the third node.
	created := make(chan struct{})
	go func() {
		defer close(created)
		second.Want("cluster init --timeout 2m"+asAdmin, "was created")
	}()
	third := start(peers[2])
	<-created
	second.Want("edge add user:1 like note:1"+keys.As["app"], "yes")

	for _, n := range []*clitest.Process{first, second, third} {
		n.WaitReady(t)
		n.Want("cluster init"+asAdmin, "error:(?s).*this node belongs to cluster.*CLUSTER_EXISTS")
		n.Want("cluster init --if-not-exists"+asAdmin, "exists already")
		n.Want("edge has user:1 like note:1 --linearizable"+asAdmin, "yes")
	}

	// Without a quorum, the empty node cannot join. One peer's cluster outweighs the silence of the other.
	first.Kill()
	third.LoseData()
	third.Launch(t)
	third.WaitListening(t)
	third.Want("cluster init"+asAdmin, "error:(?s).*"+peers[1]+" belongs to one.*CLUSTER_EXISTS")
	third.Want("-o json cluster init --if-not-exists"+asAdmin, `"created": ?false`)
	third.WantEmpty()
}

func TestClusterInitNeedsSettingsOfNewCluster(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	storage := clitest.StartProcess(t, "--await-init")
	gateway := clitest.StartProcess(t, "--join", storage.Peer(), "--roles", "gateway")
	joiner := clitest.StartProcess(t, "--join", storage.Peer())

	gateway.Want("cluster init --if-not-exists", "error:.*is a gateway")
	joiner.Want("cluster init --if-not-exists", "error:.*no --replication")
	for _, n := range []*clitest.Process{storage, gateway, joiner} {
		n.WantEmpty()
	}

	storage.Want("-o json cluster init --if-not-exists", `"created": ?true`)
	storage.Want("edge add user:1 like note:1", "yes")
	for _, n := range []*clitest.Process{gateway, joiner} {
		n.Await("edge has user:1 like note:1 --linearizable", "yes")
	}
}

// A restore lists the keys as soon as the node responds, and would revoke none if the list were still empty.
func TestNewClusterEnforcesKeysFromFirstRequest(t *testing.T) {
	t.Parallel()
	cfg := clitest.InProcessConfig(t, func(c *node.Config) { c.Auth.InitialKeysFile = clitest.NewInitialKeys(t).File })
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()

	clitest.Endpoint{T: t, Addr: n.Info().GRPCAddr}.Want("key list", "error:(?s).*API_KEY_MISSING")
}
