package migrate_test

import (
	"encoding/csv"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestExportParquet(t *testing.T) {
	_, addr := clitest.StartFake(t)
	clitest.MustRun(t, "--addr", addr, "edge", "add", "user:18446744073709551614", "like", "note:7", "--time",
		"2013-09-01T12:00:00.5Z", "--prop", "device=phone")
	name := filepath.Join(t.TempDir(), "likes.parquet")
	clitest.MustRun(t, "--addr", addr, "export", "edges", "--file", name)
	rows, err := parquet.ReadFile[export.ParquetEdge](name)
	want := export.ParquetEdge{
		SrcType: "user", SrcID: "18446744073709551614", Type: "like", DstType: "note", DstID: "7",
		Time: 1378036800500000, Properties: `{"device":"phone"}`,
	}
	if err != nil || len(rows) != 1 || rows[0] != want {
		t.Errorf("%v: got %+v", err, rows)
	}
}

func TestExportCounters(t *testing.T) {
	f, addr := clitest.StartFake(t)
	f.Mu.Lock()
	f.HasNoJobs = true
	f.Mu.Unlock()
	clitest.MustRun(t, "--addr", addr, "counter", "incr", "note:7", "views", "5")
	clitest.MustRun(t, "--addr", addr, "counter", "incr", "--key", "a,b", "-3", "--expire-at", "2113-09-01T12:00:00Z")
	name := filepath.Join(t.TempDir(), "counters")
	clitest.MustRun(t, "--addr", addr, "export", "counters", "--file", name)
	text, err := os.ReadFile(name)
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	slices.Sort(lines)
	want := []string{
		`,,"a,b",-3,4533710400000000,,,,`, "note:7,views,,5,,,,,",
		"vertex,metric,key,value,expire_at,period_start,period_end,periods_since,binary_key",
	}
	if err != nil || !slices.Equal(lines, want) {
		t.Errorf("%v: got %q, want %q", err, lines, want)
	}
	clitest.MustRun(t, "--addr", addr, "export", "counters", "--file", name, "--file-format", "parquet")
	rows, err := parquet.ReadFile[export.ParquetCounter](name)
	if err != nil || len(rows) != 2 {
		t.Fatalf("%v: got %+v", err, rows)
	}
	if rows[0].Key != "" {
		slices.Reverse(rows)
	}
	if r := rows[0]; r.VertexType != "note" || r.VertexID != "7" || r.Metric != "views" || r.Value != 5 ||
		r.ExpireAt != nil {
		t.Errorf("got %+v", r)
	}
	r := rows[1]
	if r.Key != "a,b" || r.Value != -3 || r.VertexID != "" || !r.ExpireAt.Equal(time.UnixMicro(4533710400000000)) {
		t.Errorf("got %+v", r)
	}
}

func TestExport(t *testing.T) {
	f, addr := clitest.StartFake(t)
	clitest.AddLikes(f, 3)
	f.Put("like", 2, 9, 5, map[string]string{"b": `quote " and, comma`, "a": "line\nend"})
	f.Put("follow", 1, 2, 6, nil)
	rows, err := csv.NewReader(strings.NewReader(clitest.MustRun(t, "export", "edges", "--addr", addr))).ReadAll()
	if err != nil || len(rows) != 6 || strings.Join(rows[0], ",") != "src,type,dst,time,properties" {
		t.Fatalf("got %q, %v", rows, err)
	}
	want := []string{"user:2", "like", "note:9", "5", `{"a":"line\nend","b":"quote \" and, comma"}`}
	if !slices.ContainsFunc(rows, func(row []string) bool { return slices.Equal(row, want) }) {
		t.Errorf("no row %q in %q", want, rows)
	}
	out := clitest.MustRun(t, "export", "edges", "--edge-type", "follow", "--file-format", "jsonl", "--addr", addr)
	if strings.Contains(out, " ") {
		t.Errorf("not compact: %q", out) // protojson inserts random spaces.
	}
	e := new(lianav1.Edge)
	if err := protojson.Unmarshal([]byte(out), e); err != nil || e.Dst.Id != "2" || strings.Count(out, "\n") != 1 {
		t.Errorf("got %v, %v from %q", e, err, out)
	}
}

func TestExportToFileIsAtomic(t *testing.T) {
	f, addr := clitest.StartFake(t)
	clitest.AddLikes(f, 3)
	dir := t.TempDir()
	name := filepath.Join(dir, "edges.csv")
	var summary struct {
		Edges int
		File  string
	}
	out := clitest.MustRun(t, "export", "edges", "--file", name, "-o", "json", "--addr", addr)
	if err := json.Unmarshal([]byte(out), &summary); err != nil || summary.Edges != 3 || summary.File != name {
		t.Errorf("got %q, %v", out, err)
	}
	before, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	f.SetBatchHook(func(n int) error {
		if n == 2 {
			return status.Error(codes.Internal, "a page is corrupt")
		}
		return nil
	})
	clitest.Run("export", "edges", "--file", name, "--addr", addr).Expect(t, clitest.ExitFailed, "a page is corrupt")
	after, err := os.ReadFile(name)
	if err != nil || string(after) != string(before) {
		t.Errorf("a failed export modified the existing file: %v", err)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("unexpected leftover files: %v", entries)
	}
}

func TestExportImportRoundTrip(t *testing.T) {
	from, addr := clitest.StartFake(t)
	clitest.AddLikes(from, 50)
	from.Put("like", 2, 9, 5, map[string]string{"b": `quote " and, comma`, "a": "line\nend", "empty": ""})
	name := filepath.Join(t.TempDir(), "edges.csv")
	clitest.MustRun(t, "export", "edges", "--file", name, "--addr", addr)
	to, addr := clitest.StartFake(t)
	clitest.MustRun(t, "import", "edges", name, "--edge-type", "like", "--from", "user", "--to", "note",
		"--columns", "src,type,dst,time,properties", "--header", "--addr", addr)
	if len(to.Edges) != 51 {
		t.Errorf("imported %d edges, want 51", len(to.Edges))
	}
	for key, e := range from.Edges {
		got := to.Edges[key]
		if got.GetTime() != e.Time || cli.FormatProperties(got.GetProperties()) != cli.FormatProperties(e.Properties) {
			t.Errorf("%v: got %v, want %v", key, got, e)
		}
	}
}

func TestExportSuggestsFileFlag(t *testing.T) {
	clitest.Run("export", "edges", "-o", "edges.csv").Expect(t, clitest.ExitUsage, "use --file")
}
