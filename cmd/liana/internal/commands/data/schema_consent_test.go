package data_test

import (
	"strings"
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

	// The first schema has no changes to take back.
	n.Want(putLikes(t, ""), "drop vertex type note")
	n.Want(putLikes(t, ", max_out_degree: 5")+" --if-version 2", "version 3 applied")

	n.Want(putLikes(t, ""), "error:.*has no version.*max_out_degree 5 -> unset")
	n.Want(putLikes(t, ", max_out_degree: 9"), "error:.*has no version.*max_out_degree 5 -> 9")
	withoutLikes := clitest.WriteTempFile(t, "vertices: [{name: user}]\nedges: [{name: follow, from: user, to: user}]")
	n.Want("schema put "+withoutLikes, "error:.*has no version.*drop.*like")
	n.Want(putLikes(t, "")+" --if-version 3", "version 4 applied")
	n.Want(putLikes(t, ", max_out_degree: 5"), "error:.*has no version.*max_out_degree unset -> 5")
	n.Want(putLikes(t, ", ttl: 30d"), "error:.*has no version.*ttl unset -> 30d")
	n.Want(putLikes(t, ", inverse: liked_by"), "version 5 applied")
}

func TestLongerConflictWindowSaysWhatItDoesNotProtect(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "vertices: [{name: user}]\nedges: [{name: like, from: user, to: user}]")
	n.Run(putLikes(t, ", conflicts: {by_time: 1h}"))
	n.Run("edge add user:1 like user:2")

	n.Want(putLikes(t, ", conflicts: {by_time: 2h}"), "error:.*can still undo an earlier delete.*only later deletes")
}

func TestFileWithoutVersionDoesNotUndoRename(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "vertices: [{name: user}]\nedges: [{name: like, from: user, to: user}]")
	saved := strings.Replace(n.Run("schema get"), "version: 1\n", "", 1)
	putAs := func(name string) string {
		return "schema put " + clitest.WriteTempFile(t, strings.Replace(saved, "like", name, 1))
	}

	n.Want(putAs("love"), "version 2 applied")
	n.Want(putAs("adore"), "version 3 applied")
	n.Want(putAs("like"), "error:.*has no version.*rename edge type adore .* -> like")
	n.Want(putAs("like")+" --yes", "version 4 applied")
}

func TestRefusalNamesAllThatYesWouldApply(t *testing.T) {
	t.Parallel()
	const (
		plain = "vertices: [{name: user}]\nedges: [{name: like, from: user, to: user}]\n"
		rules = "vertices: [{name: user}]\n" +
			"edges: [{name: like, from: user, to: user, ttl: 30d, max_out_degree: 5}]\n" +
			"rankings: [{name: busy, count: like}]"
	)
	n := clitest.StartNode(t, plain)
	n.Run("schema put " + clitest.WriteTempFile(t, rules))
	n.Run("edge add user:1 like user:2")

	put := "schema put " + clitest.WriteTempFile(t, plain)
	n.Want(put, "error:.*keep their expiry.*has no version.*max_out_degree 5.*ttl 30d.*drop ranking busy.*--yes")
	n.Want(put+" --if-version 2", `error:.*keep their expiry.*\n.*would apply:\n(?s).*degree 5.*ttl 30d.*ranking busy`)
}
