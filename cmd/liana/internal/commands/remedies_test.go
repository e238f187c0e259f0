package commands_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
)

func TestHelpSaysThatScriptsNeedYes(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"", "vertex delete", "edge clear"} {
		help := clitest.MustRun(t, strings.Fields(command+" --help")...)
		if !strings.Contains(strings.Join(strings.Fields(help), " "), "a script must add --yes") {
			t.Errorf("liana %s --help does not say that a script must add --yes:\n%s", command, help)
		}
	}
}

func TestStandaloneNodeWithKeysGrowsAsTold(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(*node.Config) {})
	if command := n.Run("cluster join-command"); strings.Contains(command, "--insecure") {
		t.Errorf("got %q, want no --insecure for a cluster that runs without it", command)
	}

	restart := func(insecure bool) {
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		n = clitest.StartNodeWith(t, func(cfg *node.Config) {
			cfg.DataDir = n.Config.DataDir
			cfg.Insecure = insecure
		})
	}

	// The first key closes the peer port, and --peer-addr alone does not open it again.
	const refusal = "error:.*--peer-addr.*cluster.tls.*--insecure"
	_, key := n.CreateKey("ops --role admin")
	n.Want("cluster join-command"+key, refusal)
	restart(false)
	n.Want("cluster join-command"+key, refusal)

	restart(true)
	n.Await("cluster join-command"+key, "--join "+regexp.QuoteMeta(n.Info().PeerAddr))
	args := strings.Fields(n.Run("cluster join-command" + key))
	joiner := clitest.StartNodeWith(t, func(cfg *node.Config) {
		cfg.Shards = node.DefaultConfig().Shards
		cfg.Cluster.Join = args[slices.Index(args, "--join")+1]
		cfg.Insecure = slices.Contains(args, "--insecure")
	})
	joiner.Want("edge add user:1 like note:7"+key, "yes")
}

func TestRemediesForOutdatedSchemaFile(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "vertices: [{name: user}, {name: note}]\n"+
		"edges: [{name: like, from: user, to: note, inverse: liked_by}]")
	withTags := func(schema string) string {
		edited := strings.Replace(schema, "vertices:\n", "vertices:\n    - name: tag\n", 1)
		return "schema put " + clitest.WriteTempFile(t, edited)
	}

	saved := n.Run("schema get")
	n.Run("schema put " + clitest.WriteTempFile(t, saved+"rankings: [{name: hot, count: liked_by}]\n"))
	n.Want(withTags(saved), "error:.*`liana schema get`")

	n.Want(withTags(n.Run("schema get")), "add vertex type tag")
	n.Want("schema get", "hot")

	unversioned := strings.Replace(saved, "version: 1\n", "", 1)
	n.Want(withTags(unversioned), "error:.*has no version.*drop ranking hot.*--yes")
	n.Want("schema get", "hot")
	n.Want(withTags(unversioned)+" --yes", "drop ranking hot")
}
