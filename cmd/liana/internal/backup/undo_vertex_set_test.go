package backup_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/sink/sinktest"
)

func sortedLines(text string) []string { return slices.Sorted(strings.Lines(text)) }

// setSummary is a part of the JSON output of a change to a set of vertices.
type setSummary struct {
	Vertices, Unchanged, Running int
	Rejected                     map[string]string
}

// Connected bots are hidden, listed, exported, unhidden and deleted. An undo then brings them back.
func TestSetOfVerticesFromHideToUndo(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, undoSchema)
	location := startBackups(t, s)

	bots := []string{"b0", "b1", "b2", " padded ", `"quoted`, "two\nlines", "a,b c"}
	var file strings.Builder
	for i, bot := range bots {
		fmt.Fprintln(&file, cmdutil.FormatVertexLine(&lianav1.Vertex{Type: "user", Id: bot}))
		next := "user:" + bots[(i+1)%len(bots)]
		for _, edge := range [][]string{
			{"user:" + bot, "like", "note:1"},
			{"user:" + bot, "like", next},
			{"user:" + bot, "like", "user:" + bot},
			{"user:" + bot, "friend", next},
			{"user:" + bot, "friend", "user:fan"},
			{"user:fan", "like", "user:" + bot},
		} {
			clitest.MustRun(t, slices.Concat([]string{"edge", "add", "--addr", s.Addr, "--prop", "k=" + edge[1]},
				edge)...)
		}
	}
	s.Run("edge add user:fan like note:1")
	all := exportedData(s)
	exportBot := func(flags string) []string {
		return sortedLines(s.Run("export edges --file-format jsonl --vertex user:b1 " + flags))
	}
	ofBot := exportBot("")
	friendsOfBot := exportBot("--edge-type friend")

	path := clitest.WriteTempFile(t, file.String())
	change := func(args string, want setSummary) {
		t.Helper()
		var got setSummary
		if err := json.Unmarshal([]byte(s.Run("vertex "+args+" --wait -o json")), &got); err != nil {
			t.Fatal(err)
		}
		if got.Vertices != want.Vertices || got.Unchanged != want.Unchanged || got.Running+len(got.Rejected) > 0 {
			t.Errorf("%s: got %+v, want %+v", args, got, want)
		}
	}
	wantEdges := func(when string, want map[sinktest.EdgeKey]sinktest.Edge) {
		t.Helper()
		got := exportedData(s).Edges
		if !maps.EqualFunc(got, want, func(a, b sinktest.Edge) bool { return fmt.Sprint(a) == fmt.Sprint(b) }) {
			t.Fatalf("%s: got the edges %v, want %v", when, got, want)
		}
	}
	fanLike := modelKey("user:fan", "like", "note:1")
	withoutBots := map[sinktest.EdgeKey]sinktest.Edge{fanLike: all.Edges[fanLike]}

	change("hide user:b0 --vertices-file "+path, setSummary{Vertices: len(bots)})
	wantEdges("after hide", withoutBots)
	change("hide --vertices-file "+path, setSummary{Vertices: len(bots), Unchanged: len(bots)})

	if got := exportBot(""); !slices.Equal(got, ofBot) {
		t.Errorf("export of a hidden vertex:\ngot  %q\nwant %q", got, ofBot)
	}
	if got := exportBot("--edge-type friend"); !slices.Equal(got, friendsOfBot) {
		t.Errorf("export of one type of a hidden vertex:\ngot  %q\nwant %q", got, friendsOfBot)
	}

	hidden := s.Run("vertex hidden")
	if !slices.Equal(sortedLines(hidden), sortedLines(file.String())) {
		t.Errorf("got the hidden vertices %q, want %q", hidden, &file)
	}
	if got := s.Run("vertex hidden -o json"); strings.Count(got, `"caller":"anonymous"`) != len(bots) {
		t.Errorf("got %s, want the caller of each job", got)
	}

	change("unhide user:fan --vertices-file "+clitest.WriteTempFile(t, hidden),
		setSummary{Vertices: len(bots) + 1, Unchanged: 1})
	wantEdges("after unhide", all.Edges)
	if got := s.Run("vertex hidden"); got != "" {
		t.Errorf("got the hidden vertices %q, want none", got)
	}

	change("delete --vertices-file "+path, setSummary{Vertices: len(bots)})
	wantEdges("after delete", withoutBots)
	s.Run("undo vertex " + location + " --yes --vertices-file " + path)
	wantEdges("after undo", all.Edges)
}

// A clear of a period, and its undo, leave the edges outside the period alone.
func TestClearOfPeriodAndItsUndo(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, undoSchema)
	location := startBackups(t, s)
	for day := range 4 {
		s.Run(fmt.Sprintf("edge add user:u%d like note:1 --time 2024-01-0%d", day+1, day+1))
	}
	wantLikers := func(want string) {
		t.Helper()
		var got []string
		for key := range exportedData(s).Edges {
			got = append(got, strings.TrimPrefix(key.Src, "user:"))
		}
		slices.Sort(got)
		if strings.Join(got, " ") != want {
			t.Fatalf("got the likers %v, want %s", got, want)
		}
	}

	for _, period := range []string{
		"--since 2024-01-02T00:00:00Z --until 2024-01-02T00:00:00Z", "--since +1m", "--since=", "--since 2024-01-02",
	} {
		r := clitest.Run(strings.Fields("edge clear note:1 like --in --addr " + s.Addr + " " + period)...)
		if r.Code == 0 || !strings.Contains(r.Stderr, "since") {
			t.Errorf("%s: got %+v, want an error about the bound", period, r)
		}
	}

	s.Run("edge clear note:1 like --in --since 2024-01-02T00:00:00Z --until 2024-01-03T00:00:00Z --wait")
	firstEnd := jobEnd(s, "note:1")
	wantLikers("u1 u3 u4")
	s.Run("edge clear note:1 like --in --since 2024-01-04T00:00:00Z --wait")
	wantLikers("u1 u3")

	// The second clear has a later end, but does not cover the edge that the first one has deleted.
	s.Run("undo clear " + location + " note:1 liked_by --yes --through " + firstEnd)
	wantLikers("u1 u2 u3")
}

func TestSetOfVerticesReportsWhatItSkips(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Storage.JobEdgesPerSecond = 1 })
	addr := n.Info().GRPCAddr
	run := func(line string) clitest.Result { return clitest.Run(append(strings.Fields(line), "--addr", addr)...) }

	var likes strings.Builder
	for note := range 1000 { // The deletion of the user takes as many seconds.
		fmt.Fprintf(&likes, "1,%d\n", note)
	}
	run("import edges --edge-type like --from user --to note "+clitest.WriteTempFile(t, likes.String())).Expect(t, 0)
	run("vertex delete user:1").Expect(t, 0)

	run("vertex hide").Expect(t, clitest.ExitUsage, "--vertices-file")
	run("vertex hide user:2 user:x").Expect(t, clitest.ExitUsage, "user:x")
	run("vertex hide user:2 nobody:1").Expect(t, clitest.ExitUsage, "nobody:1")
	run("vertex hide --vertices-file "+clitest.WriteTempFile(t, "user:2\nuser:3 spam\n")).
		Expect(t, clitest.ExitUsage, "line 2")
	if got := run("vertex hidden").Stdout; got != "" {
		t.Errorf("an invalid command has hidden %q", got)
	}

	run("vertex hide user:1 user:2").Expect(t, clitest.ExitPartial, "skipped user:1: VERTEX_DELETING")
	if got := run("vertex hidden").Stdout; got != "user:2\n" {
		t.Errorf("got the hidden vertices %q, want user:2", got)
	}
}
