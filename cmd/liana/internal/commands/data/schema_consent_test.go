package data_test

import (
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func putLikes(t *testing.T, options string) string {
	schema := "vertices: [{name: user}]\nedges: [{name: like, from: user, to: user" + options + "}]"
	return "schema put " + clitest.WriteTempFile(t, schema)
}

func TestFileWithoutVersionTakesNothingBackWithoutConsent(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "vertices: [{name: user}, {name: note}]\nedges: [{name: read, from: user, to: note}]")

	// The first schema has no changes to take back, and an addition takes back none.
	n.Want(putLikes(t, ""), "drop vertex type note")
	n.Want(putLikes(t, ", max_out_degree: 5"), "version 3 applied")

	n.Want(putLikes(t, ""), "error:.*has no version.*max_out_degree 5 -> unset")
	n.Want(putLikes(t, ", max_out_degree: 9"), "error:.*has no version.*max_out_degree 5 -> 9")
	withoutLikes := clitest.WriteTempFile(t, "vertices: [{name: user}]\nedges: [{name: follow, from: user, to: user}]")
	n.Want("schema put "+withoutLikes, "error:.*has no version.*drop.*like")
	n.Want(putLikes(t, "")+" --if-version 3", "version 4 applied")
}

func TestLongerConflictWindowSaysWhatItDoesNotProtect(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "vertices: [{name: user}]\nedges: [{name: like, from: user, to: user}]")
	n.Run(putLikes(t, ", conflicts: {by_time: 1h}"))
	n.Run("edge add user:1 like user:2")

	n.Want(putLikes(t, ", conflicts: {by_time: 2h}"), "error:.*can still undo an earlier delete.*only later deletes")
}
