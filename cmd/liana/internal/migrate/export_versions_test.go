package migrate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// testdata/exports has a directory for each version of package export. The programs of each earlier version have
// written its files, which must never change. The directory of the current version has the golden files.
const (
	exportsDir           = "testdata/exports"
	currentExportVersion = "3"
)

var exportFormats = []string{"csv", "jsonl", "parquet"}

func startExportNode(t *testing.T, shift dateShift) clitest.Endpoint {
	return clitest.StartNode(t, shift.forward(readExportFile(t, filepath.Join(exportsDir, "schema.yaml"))))
}

func readExportFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// canonicalExport returns the contents of an export in a form that depends neither on the order of the shards, nor on
// the version of the Parquet library.
func canonicalExport(t *testing.T, name string) []byte {
	t.Helper()
	text := readExportFile(t, name)
	header, rows := "", text
	switch filepath.Ext(name) {
	case ".csv":
		end := strings.Index(text, "\n") + 1
		header, rows = text[:end], text[end:]
	case ".parquet":
		header, rows = describeParquet(t, text)
	}
	return []byte(header + strings.Join(slices.Sorted(strings.Lines(rows)), ""))
}

func readParquet(t *testing.T, contents string) (*parquet.Schema, []parquet.Row) {
	t.Helper()
	file, err := parquet.OpenFile(strings.NewReader(contents), int64(len(contents)))
	if err != nil {
		t.Fatal(err)
	}

	reader := parquet.NewGenericReader[any](file)
	defer reader.Close()
	all := make([]parquet.Row, file.NumRows())
	if n, err := reader.ReadRows(all); n != len(all) {
		t.Fatalf("read %d of %d rows: %v", n, len(all), err)
	}

	// The values refer to the buffers of the reader.
	for i := range all {
		all[i] = all[i].Clone()
	}
	return file.Schema(), all
}

func describeParquet(t *testing.T, contents string) (schema, rows string) {
	t.Helper()
	columns, all := readParquet(t, contents)
	for _, row := range all {
		var values []string
		for _, value := range row {
			values = append(values, value.String())
		}
		rows += fmt.Sprintf("%q\n", values)
	}
	return columns.String() + "\n", rows
}

// checkGoldenExports compares each kind of export in each format with its golden file, and returns their directory.
func checkGoldenExports(t *testing.T, n clitest.Endpoint, shift dateShift) string {
	t.Helper()
	dir := t.TempDir()
	for kind, flags := range map[string]string{"edges": "", "counters": "", "vertices": " --vertex-type note"} {
		for _, format := range exportFormats {
			name := kind + "." + format
			n.Run("export " + kind + flags + " --file " + filepath.Join(dir, name))
			golden := filepath.Join("exports", currentExportVersion, strings.Replace(name, "parquet", "parquet.txt", 1))
			goldentest.Check(t, golden, shift.back(canonicalExport(t, filepath.Join(dir, name))))
		}
	}
	return dir
}

func TestReleasedAndCurrentExportsImportExactly(t *testing.T) {
	t.Parallel()
	for _, format := range exportFormats {
		for name, shift := range usableShifts() {
			t.Run(format+"/"+name, func(t *testing.T) {
				// The second round imports what the first one has exported.
				dir := shift.copyExports(t, filepath.Join(exportsDir, "2"))
				for range 2 {
					n := startExportNode(t, shift)
					for _, kind := range []string{"edges", "counters"} {
						progress := filepath.Join(t.TempDir(), "progress")
						n.Run(fmt.Sprintf("import %s %s/%[1]s.%[3]s --progress-file %s", kind, dir, format, progress))
					}
					dir = checkGoldenExports(t, n, shift)
				}
			})
		}
	}
}

func TestExportOfMetricsWithExpiryImports(t *testing.T) {
	t.Parallel()
	const want = `vertex,metric,key,value,expire_at,period_start,period_end,periods_since,binary_key
,,''=6*7,1,7258118400000000,,,,Jz02Kjc=
note:expiring,shares,,7,,,,,
note:permanent,shares,,3,,,,,
`
	for _, format := range exportFormats {
		n := startExportNode(t, 0)
		clitest.Run("import", "counters", filepath.Join(exportsDir, "1", "counters."+format), "--addr", n.Addr,
			"--progress-file", filepath.Join(t.TempDir(), "progress")).
			Expect(t, 0, "1 row: skipped, because the metric has expired", "1 row: imported without its expiry")

		file := filepath.Join(t.TempDir(), "counters.csv")
		n.Run("export counters --file " + file)
		if got := string(canonicalExport(t, file)); got != want {
			t.Errorf("%s: got\n%swant\n%s", format, got, want)
		}
	}
}

func TestExportOfLaterVersionIsRefused(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, 0)

	type laterEdge struct {
		SrcType    string `parquet:"src_type"`
		SrcID      string `parquet:"src_id"`
		Type       string `parquet:"type"`
		DstType    string `parquet:"dst_type"`
		DstID      string `parquet:"dst_id"`
		Time       int64  `parquet:"time"`
		Properties string `parquet:"properties"`
		Added      bool   `parquet:"added"`
	}
	var columnar strings.Builder
	if err := parquet.Write(&columnar, []laterEdge{{"user", "1", "like", "note", "a", 1e15, "", true}}); err != nil {
		t.Fatal(err)
	}

	current := func(name string) string {
		return readExportFile(t, filepath.Join(exportsDir, currentExportVersion, name))
	}
	for _, c := range []struct{ kind, contents string }{
		{"edges", columnar.String()},
		{"edges", strings.ReplaceAll(current("edges.csv"), "\n", ",added\n")},
		{"edges", strings.ReplaceAll(current("edges.jsonl"), "}\n", `,"added":true}`+"\n")},
		{"counters", strings.ReplaceAll(current("counters.csv"), "\n", ",added\n")},
		{"counters", strings.ReplaceAll(current("counters.jsonl"), "}\n", `,"added":true}`+"\n")},
	} {
		clitest.Run("import", c.kind, clitest.WriteTempFile(t, c.contents), "--addr", n.Addr).
			Expect(t, clitest.ExitFailed, "later version", `"added"`)
	}
	n.Want("export edges --file-format jsonl", "^$")
	n.Want("export counters --file-format jsonl", "^$")
}

func TestEscapedVertexIDIsNotImportedAsAnother(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, 0)
	file := clitest.WriteTempFile(t, "vertex_id,shares\n'=6*7,3\n")
	n.Want("import counters "+file+" --vertex-type note --columns vertex_id=vertex_id,metric:shares=shares",
		"error:(?s).*apostrophe.*JSON Lines")
}
