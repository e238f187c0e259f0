package backup_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
)

const (
	looseLimits = `
vertices: [{name: user}, {name: note, metrics: [{name: score}]}]
edges:
  - {name: like, from: user, to: note}
  - {name: react, from: user, to: note, labels: many}
  - {name: rate, from: user, to: note, labels: one}
  - {name: view, from: user, to: note}`
	tightLimits = `
vertices: [{name: user}, {name: note, metrics: [{name: score, min: -10, max: 10}]}]
edges:
  - {name: like, from: user, to: note, max_out_degree: 1}
  - {name: react, from: user, to: note, labels: many, allowed_labels: [new]}
  - {name: rate, from: user, to: note, labels: one, allowed_labels: [new]}
  - {name: view, from: user, to: note, ttl: 1s, conflicts: {by_time: 1m}}`
)

func TestTightenedLimitsDoNotTrapData(t *testing.T) {
	t.Parallel()
	original := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.WriteTempFile(t, looseLimits) })
	backup := t.TempDir()
	for _, command := range []string{
		"counter set note:1 score 50",
		"counter set note:2 score -- -50",
		"edge add user:1 like note:1",
		"edge add user:1 like note:2",
		"edge add user:1 like note:3",
		"edge add user:1 react note:1 --label a --label b --label c --label d",
		"edge add user:1 rate note:1 --label old",
		"edge add user:1 view note:1 --time 2020",
		"schema put --yes " + clitest.WriteTempFile(t, tightLimits),
		"backup create " + backup,
	} {
		original.Want(command, "")
	}

	for _, n := range []clitest.Endpoint{original.Endpoint, clitest.RestoreNewNode(t, backup)} {
		n.Want("vertex hide user:1 --wait", "")
		n.Want("vertex unhide user:1 --wait", "")
		for _, step := range [][2]string{
			{"counter incr note:1 score 1", `\b50\b`},
			{"counter incr note:1 score -- -1", `\b49\b`},
			{"counter incr note:1 score -- -60", `\b49\b`},
			{"counter incr note:1 score --max 20 -- -1", `\b49\b`},
			{"counter set note:1 score 50", "error:.*out of range"},
			{"counter set note:1 score 30", ""},
			{"counter incr note:1 score -- -21", `\b9\b`},
			{"counter incr note:1 score 2", `\b9\b`},
			{"counter incr note:2 score -- -1", `-50\b`},
			{"counter incr note:2 score 1", `-49\b`},
			{"counter delete note:2 score", ""},

			{"edge count user:1 like", `^3\n`},
			{"edge add user:1 like note:4", "error:.*max_out_degree"},
			{"edge add user:1 like note:1 --upsert --prop a=b", "yes"},
			{"edge toggle user:1 like note:2", ""},
			{"edge delete user:1 like note:3", "yes"},
			{"edge count user:1 like", `^1\n`},

			{"edge count note:1 react --in --label a", `^1\n`},
			{"edge toggle user:1 react note:1 --label a", ""},
			{"edge toggle user:1 react note:1 --label a", `error:.*unknown label "a"`},
			{"edge delete user:1 react note:1 --label b", "yes"},
			{"edge update user:1 react note:1 --label c --label e", `error:.*unknown label "e"`},
			{"edge update user:1 react note:1 --label c", "yes"},
			{"edge add user:1 react note:1 --label new", "yes"},
			{"edge get user:1 react note:1", `\sc,new\s`},
			{"edge add user:1 rate note:1 --upsert --label old --prop a=b", "yes"},
			{"edge add user:1 rate note:2 --upsert --label old", `error:.*unknown label "old"`},
			{"edge toggle user:1 rate note:1 --label old", ""},
			{"edge count user:1 rate", `^0\n`},

			{"edge delete user:1 view note:1", "yes"},
		} {
			n.Want(step[0], step[1])
		}
	}
}

func TestDisallowedLabelDoesNotBlockRecoveryOfOtherEdges(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.WriteTempFile(t, looseLimits) })
	n.Want("edge add user:1 rate note:1 --label old", "yes")
	n.Want("edge add user:1 rate note:2 --label new", "yes")
	n.Want("schema put --yes "+clitest.WriteTempFile(t, tightLimits), "")
	location := t.TempDir()
	n.Want("backup create "+location, "")
	startArchiver(t, n.Info().GRPCAddr, location)
	n.Want("vertex delete user:1 --yes --wait", "")
	undo := "undo vertex " + location + " user:1 --yes"

	n.Want(undo, `error:(?s).*unknown label "old"`)
	n.Want("edge count user:1 rate", `^1\n`)
	n.Want("schema put --yes "+clitest.WriteTempFile(t, looseLimits), "")
	n.Want(undo, "")
	n.Want("edge count user:1 rate", `^2\n`)
}

func TestRestoreWithSmallestMessageLimit(t *testing.T) {
	t.Parallel()
	limit := func(c *node.Config) { c.Limits.MaxMessageBytes = 64 << 10 }
	n := clitest.StartNodeWith(t, limit)
	var rows strings.Builder
	for i := range 500 {
		fmt.Fprintf(&rows, "1,%d,%s\n", i, strings.Repeat(rand.Text(), 35))
	}
	n.RunOn("like", "import edges --batch 50 --columns src,dst,prop:p "+clitest.WriteTempFile(t, rows.String())).
		Expect(t, 0)
	backup := t.TempDir()
	n.Want("backup create "+backup, "")

	restored := clitest.StartEmptyNode(t, limit)
	restored.Restore(backup)
	restored.Want("edge count user:1 like", `^500\n`)
}
