package migrate_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestExportOmitsHiddenEdgesOnlyOnRequest(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "")
	for _, edge := range []string{
		"user:1 like note:1", "user:1 like note:2", "user:2 like note:1", "user:2 like note:2", "user:3 like note:2",
		"user:1 follow user:1", "user:2 follow user:1", "user:2 favorite note:2", "user:2 like comment:1",
	} {
		n.Run("edge add " + edge)
	}
	export := func(flags string) []string { return slices.Sorted(strings.Lines(n.Run("export edges " + flags))) }

	// The numbers are those of the visible edges.
	affected := map[string]int{
		"": 4, "--edge-type like": 3, "--edge-type follow": 0, "--vertex-type note": 3, "--vertex user:2": 3,
	}
	unaffected := []string{"--edge-type favorite", "--vertex-type comment", "--vertex user:3", "--vertex user:1"}
	before := make(map[string][]string)
	for flags := range affected {
		before[flags] = export(flags)
	}
	for _, flags := range unaffected {
		before[flags] = export(flags)
	}

	n.Run("vertex hide user:1 note:1 --wait")
	for flags, visible := range affected {
		n.Want("export edges "+flags, "error:.*is hidden; add --hidden include")
		if got := export(flags + " --hidden include"); !slices.Equal(got, before[flags]) {
			t.Errorf("%q: got %q, want %q", flags, got, before[flags])
		}
		if got := export(flags + " --hidden omit"); len(got)-1 != visible {
			t.Errorf("%q: got %q, want a header and %d edges", flags, got, visible)
		}
	}
	for _, flags := range unaffected {
		if got := export(flags); !slices.Equal(got, before[flags]) {
			t.Errorf("%q: got %q, want %q", flags, got, before[flags])
		}
	}
}
