package migrate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
)

func TestExportVertex(t *testing.T) {
	t.Parallel()
	s, _ := startWithMixedIDs(t)
	for _, edge := range []string{
		"a like note:1 --prop k=v", "a like comment:c", "a follow user:a", "b follow user:a --prop k=w",
		"b friend user:a", "a friend user:c", "hidden follow user:a", "b like note:1", "b friend user:c",
	} {
		s.Run("edge add user:" + edge + " --time 1378036800s")
	}
	s.Run("vertex hide user:hidden --wait")
	for flags, want := range map[string][]string{
		"user:a --hidden omit": {"user:a,follow,user:a,T,", "user:a,friend,user:b,T,", "user:a,friend,user:c,T,",
			"user:a,like,comment:c,T,",
			`user:a,like,note:1,T,"{""k"":""v""}"`, `user:b,follow,user:a,T,"{""k"":""w""}"`},
		"user:c --edge-type friend": {"user:c,friend,user:a,T,", "user:c,friend,user:b,T,"},
		"note:001":                  {`user:a,like,note:1,T,"{""k"":""v""}"`, "user:b,like,note:1,T,"},
		"user:unknown":              nil,
		"user:hidden":               {"user:hidden,follow,user:a,T,"},
		"user:hidden --hidden omit": nil,
	} {
		got := strings.Fields(strings.ReplaceAll(s.Run("export edges --vertex "+flags), "1378036800000000", "T"))[1:]
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("--vertex %s:\ngot  %q\nwant %q", flags, got, want)
		}
	}
	for flags, want := range map[string]string{
		"--vertex=":                          "--vertex: want type:id",
		"--vertex nothing:1":                 "nothing",
		"--vertex note:1 --edge-type follow": `has no edge type "follow"`,
	} {
		r := clitest.Run(strings.Fields("export edges --addr " + s.Addr + " " + flags)...)
		if r.Code == 0 || r.Stdout != "" || !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: exit code %d, want a failure with %q:\n%s%s", flags, r.Code, want, r.Stdout, r.Stderr)
		}
	}

	const edges = graph.MaxPageSize + 1
	var file strings.Builder
	for i := range edges {
		fmt.Fprintf(&file, "many,%d\n", i)
	}
	s.Run("import edges " + clitest.WriteTempFile(t, file.String()) + " --edge-type like --from user --to video")
	if got := strings.Count(s.Run("export edges --vertex user:many"), "user:many"); got != edges {
		t.Errorf("exported %d edges of a list with several pages, want %d", got, edges)
	}
}

// The periods of a vertex are stored apart from its other rows.
func TestExportOfOneVertexHasItsPeriods(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, `
vertices:
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 30d}}, {name: shares}]}
edges:
  - {name: quote, from: note, to: note}
`)
	const notes = 12
	for id := range notes {
		n.Run(fmt.Sprintf("counter incr note:%d views", id))
		n.Run(fmt.Sprintf("counter incr note:%d shares", id))
	}

	all := strings.Fields(n.Run("export counters"))
	for id := range notes {
		vertex := fmt.Sprintf("note:%d", id)
		isOther := func(row string) bool { return !strings.HasPrefix(row, vertex+",") }
		want := slices.DeleteFunc(slices.Clone(all), isOther)

		got := strings.Fields(n.Run("export counters --vertex " + vertex))[1:]
		if len(got) != 3 || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want two totals and a period as in %q", vertex, got, want)
		}
	}
}
