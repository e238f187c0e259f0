package backup_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const postSchema = `
vertices: [{name: user}, {name: note}, {name: post}]
edges: [{name: like, from: user, to: note}, {name: share, from: user, to: post}]
`

func TestUndoDoesNotRevealHiddenVertexWithoutConsent(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, postSchema)
	for _, edge := range []string{"like note:1", "like note:2", "like note:3", "share post:1"} {
		s.Run("edge add user:1 " + edge)
	}

	// Only the backup says that note 1 was hidden, and only the later changes say that of the others.
	s.Run("vertex hide note:1 note:3 --wait")
	location := startBackups(t, s)
	s.Run("vertex hide note:2 post:1 --wait")
	s.Run("vertex unhide note:3 --wait")
	s.Run("vertex delete note:1 note:2 note:3 --yes --wait")
	s.Run("schema put --yes " + clitest.WriteTempFile(t,
		"vertices: [{name: user}, {name: note}]\nedges: [{name: like, from: user, to: note}]"))

	s.Want("undo vertex --yes "+location+" note:3", "recovered +1 edge")
	for _, c := range []struct{ kind, target, named string }{
		{"vertex", "note:1", "note:1"},
		{"vertex", "note:2", "note:2"},
		{"drop", "post", "user:1 share post:1"},
	} {
		command := strings.Join([]string{"undo", c.kind, location, c.target, "--yes --addr", s.Addr}, " ")
		before := s.SortedEdges()
		clitest.Run(strings.Fields(command)...).Expect(t, clitest.ExitFailed, c.named, "was hidden", "--unhide")
		if after := s.SortedEdges(); after != before {
			t.Errorf("%s: the edges have changed from %q to %q", c.target, before, after)
		}

		clitest.Run(strings.Fields(command+" --unhide")...).Prints(t, 0, "1 edge and")
	}
}
