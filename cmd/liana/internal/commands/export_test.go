package commands

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/export"
)

func TestExportParquet(t *testing.T) {
	_, addr := startFake(t)
	mustRun(t, "--addr", addr, "edge", "add", "user:18446744073709551614", "like", "note:7", "--time", "2013-09-01T12:00:00.5Z", "--prop", "device=phone")
	name := filepath.Join(t.TempDir(), "likes.parquet")
	mustRun(t, "--addr", addr, "export", "edges", "--format", "parquet", "--output", name)
	rows, err := parquet.ReadFile[export.ParquetEdge](name)
	want := export.ParquetEdge{SrcType: "user", SrcID: 18446744073709551614, Type: "like", DstType: "note", DstID: 7, Time: 1378036800500000, Properties: `{"device":"phone"}`}
	if err != nil || len(rows) != 1 || rows[0] != want {
		t.Errorf("%v: got %+v", err, rows)
	}
}

func TestExportCounters(t *testing.T) {
	_, addr := startFake(t)
	mustRun(t, "--addr", addr, "counter", "incr", "note:7", "views", "5")
	mustRun(t, "--addr", addr, "counter", "incr", "--key", "a,b", "-3", "--expire-at", "2113-09-01T12:00:00Z")
	name := filepath.Join(t.TempDir(), "counters")
	mustRun(t, "--addr", addr, "export", "counters", "--output", name)
	text, err := os.ReadFile(name)
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	slices.Sort(lines)
	want := []string{`,,"a,b",-3,4533710400000000`, "note:7,views,,5,", "vertex,metric,key,value,expire_at"}
	if err != nil || !slices.Equal(lines, want) {
		t.Errorf("%v: got %q, want %q", err, lines, want)
	}
	mustRun(t, "--addr", addr, "export", "counters", "--output", name, "--format", "parquet")
	rows, err := parquet.ReadFile[export.ParquetCounter](name)
	if err != nil || len(rows) != 2 {
		t.Fatalf("%v: got %+v", err, rows)
	}
	if rows[0].Key != "" {
		slices.Reverse(rows)
	}
	if r := rows[0]; r.VertexType != "note" || r.VertexID != 7 || r.Metric != "views" || r.Value != 5 || r.ExpireAt != nil {
		t.Errorf("got %+v", r)
	}
	if r := rows[1]; r.Key != "a,b" || r.Value != -3 || r.VertexID != 0 || !r.ExpireAt.Equal(time.UnixMicro(4533710400000000)) {
		t.Errorf("got %+v", r)
	}
}
