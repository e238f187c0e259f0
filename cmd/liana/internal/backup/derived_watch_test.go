package backup_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
)

// schemaWithSaved returns the default schema with another derived counter, which counts favorites.
func schemaWithSaved() string {
	const last = "over: published\n"
	return strings.Replace(graph.DefaultSchema().YAML(), last,
		last+"        - {name: saved, derived: {sum: favorite, over: published}}\n", 1)
}

func TestWatchReportsOnlyTheFinalValueOfANewCounter(t *testing.T) {
	t.Parallel()
	const notes = 1500 // Each shard needs several steps.
	var rows strings.Builder
	for id := range notes {
		fmt.Fprintf(&rows, "1,%d,1700000000\n", id)
	}

	n := clitest.StartNode(t, graph.DefaultSchema().YAML())
	file := clitest.WriteTempFile(t, rows.String())
	for _, edgeType := range []string{"published", "favorite"} {
		n.Run("import edges --yes --from user --to note --columns src,dst,time_s --mode online --edge-type " +
			edgeType + " " + file)
	}
	putSchema(t, n, schemaWithSaved())

	const watch = "watch --start oldest --until-caught-up --vertex user:1 --kind counter"
	final := fmt.Sprint(notes)
	n.Await(watch, "saved.*"+final)
	for line := range strings.Lines(n.Want(watch, "saved")) {
		if strings.Contains(line, "saved") && !strings.Contains(line, final) {
			t.Errorf("got the change %q, want only the value %s", line, final)
		}
	}
}

func TestVertexGetOmitsCounterThatIsBeingComputed(t *testing.T) {
	t.Parallel()
	n, importArgs := startSlowNode(t)
	n.Run(importArgs + " --mode online --edge-type favorite")
	putSchema(t, n.Endpoint, schemaWithSaved())

	got := clitest.Run("vertex", "get", "user:1", "--addr", n.Addr)
	got.Expect(t, 0, "saved is omitted")
	got.Prints(t, 0, fmt.Sprint(slowNotes))
	n.Want("vertex get user:1 --metric saved", "error:(?s).*being computed")
}
