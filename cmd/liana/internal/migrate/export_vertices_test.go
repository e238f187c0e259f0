package migrate_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestExportVertices(t *testing.T) {
	t.Parallel()
	c := startSyncCluster(t)
	for _, line := range []string{
		"edge add user:a like note:1", "edge add user:b like note:1", "edge add user:a like comment:1",
		"edge add user:c like note:2", "edge add user:a friend user:b", "edge add user:b published note:1",
		"edge add user:a like note:3", "edge delete user:a like note:3",
		"counter incr note:1 views 5", "counter set note:4 views -2", "vertex hide user:c --wait",
	} {
		c.run(line)
	}

	for flags, want := range map[string]string{
		"--vertex-type note": "1,2,1,0,5 4,0,0,0,-2 vertex_id,like_in,published_in,react_in,views",
		"--vertex-type note --count liked_by --file-format jsonl": `{"vertex_id":"1","liked_by":2}`,
		"--vertex-type user --count like,like:out:note,friend:in --metric likes_received": "a,2,1,1,0 b,1,1,1,2 " +
			"vertex_id,like,like_out_note,friend_in,likes_received",
		"--vertex-type user": "a,2,0,0,1,0 b,1,1,0,1,2 " +
			"vertex_id,like_out,published_out,react_out,friend_out,likes_received",
	} {
		clitest.Poll.UntilSuccess(t, "the derived counters have caught up", func() error {
			lines := slices.Sorted(strings.FieldsSeq(c.run("export vertices " + flags)))
			if got := strings.Join(lines, " "); got != want {
				return fmt.Errorf("%s: got %s, want %s", flags, got, want)
			}
			return nil
		})
	}

	c.run("edge add user:a react note:1 --label up")
	c.run("edge add user:b react note:1 --label up")
	c.run("edge add user:b react note:2 --label é")
	byLabel := c.run("export vertices --vertex-type note --count react:in=up,react:in=é")
	lines := slices.Sorted(strings.FieldsSeq(byLabel))
	if got, want := strings.Join(lines, " "), "1,2,0 2,0,1 vertex_id,react_in_up,react_in_c3a9"; got != want {
		t.Errorf("got the counts by label %s, want %s", got, want)
	}

	type parquetRow struct {
		ID    string `parquet:"vertex_id"`
		Likes int64  `parquet:"like_in"`
	}
	file := filepath.Join(t.TempDir(), "notes.parquet")
	c.run("export vertices --vertex-type note --count like:in --file " + file)
	if rows, err := parquet.ReadFile[parquetRow](file); err != nil || !slices.Equal(rows, []parquetRow{{"1", 2}}) {
		t.Errorf("got the rows %v and the error %v", rows, err)
	}

	for flags, message := range map[string]string{
		"--vertex-type page":                         `unknown vertex type "page"`,
		"--vertex-type note --count like":            "opposite direction",
		"--vertex-type note --metric likes":          `unknown note metric "likes"`,
		"--vertex-type note --count like:in=up":      "label",
		"--vertex-type note --count like:in,like:in": "two columns",
	} {
		r := clitest.Run(c.args("export vertices " + flags)...)
		if r.Code == 0 || !strings.Contains(r.Stderr, message) {
			t.Errorf("%s: got %+v, want the error %q", flags, r, message)
		}
	}
}

// The rows of the vertices fill several pages of the snapshot, and one list has B-tree pages.
func TestExportVerticesAcrossPages(t *testing.T) {
	t.Parallel()
	const vertices = 32_000
	addr := clitest.StartWithSchema(t,
		`{vertices: [{name: user}], edges: [{name: follow, from: user, to: user, labels: one}]}`)

	var text strings.Builder
	text.WriteString("src,dst,label\n")
	for i := 1; i <= vertices; i++ {
		fmt.Fprintf(&text, "%d,0,%d\n%d,%d,2\n", i, i%2, i, i%vertices+1)
	}
	clitest.MustRun(t, "import", "edges", clitest.WriteTempFile(t, text.String()), "--addr", addr,
		"--edge-type", "follow", "--from", "user", "--to", "user")

	got := strings.Fields(clitest.MustRun(t, "export", "vertices", "--vertex-type", "user", "--addr", addr,
		"--count", "follow:out,follow:in,follow:in=1,follow:in=2"))
	want := []string{
		"vertex_id,follow_out,follow_in,follow_in_1,follow_in_2",
		fmt.Sprintf("0,0,%d,%d,0", vertices, vertices/2),
	}
	for i := 1; i <= vertices; i++ {
		want = append(want, fmt.Sprintf("%d,2,1,0,1", i))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got %d rows, which differ from the %d expected ones", len(got), len(want))
	}
}
