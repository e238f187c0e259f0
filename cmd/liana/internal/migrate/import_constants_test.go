package migrate_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// filesInAllFormats returns the same three rows in each format. Their only column is named id.
func filesInAllFormats(t *testing.T) map[string]string {
	type row struct {
		ID int64 `parquet:"id"`
	}
	var columnar bytes.Buffer
	if err := parquet.Write(&columnar, []row{{1}, {2}, {1}}); err != nil {
		t.Fatal(err)
	}
	return map[string]string{
		"csv":     "id\n1\n2\n1\n",
		"jsonl":   `{"id":1}` + "\n" + `{"id":2}` + "\n" + `{"id":1}`,
		"parquet": columnar.String(),
	}
}

func TestConstantsInEveryFormat(t *testing.T) {
	t.Parallel()
	for format, text := range filesInAllFormats(t) {
		for mode, value := range map[string]string{"online": "value:=1 --metric views", "bulk": "metric:views:=1"} {
			t.Run(format+"/"+mode, func(t *testing.T) {
				addr := clitest.StartWithSchema(t, loginSchema)
				file := clitest.WriteTempFile(t, text)
				clitest.Run(clitest.ImportArgs(addr, file, "--columns", "dst:=42,src=id,time:=2020-01-02 03:04:05",
					"--mode", mode, "--yes")...).Expect(t, 0, "assuming UTC")
				const want = "1>42@2020-01-02T03:04:05 2>42@2020-01-02T03:04:05"
				if got := storedEdges(t, addr, "like"); got != want {
					t.Errorf("got %q, want %q", got, want)
				}

				args := strings.Fields("import counters " + file + " --addr " + addr +
					" --vertex-type note --columns vertex_id=id," + value)
				clitest.Run(args...).Expect(t, clitest.ExitFailed, "--duplicates sum")
				clitest.Run(append(args, "--duplicates", "sum")...).Expect(t, 0)
				counterValues{"note:1,views,": 2, "note:2,views,": 1}.
					check(t, "the import", clitest.MustRun(t, "export", "counters", "--addr", addr))
			})
		}
	}
}

func TestConstantsBesidePositions(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, loginSchema)
	run := func(text, flags string) clitest.Result {
		return clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), strings.Fields(flags)...)...)
	}

	run("login\nann\n", "--columns src,dst:=7").Expect(t, clitest.ExitFailed, "could be a header or data")
	run("login\nann\n", "--columns src=login,dst:=").Expect(t, clitest.ExitUsage, "want a value")
	run("login\nann\n", "--columns dst:=7").Expect(t, clitest.ExitUsage, "beside the constants")
	run("login\nann\n", "--columns src=login,dst=login,dst:=7").Expect(t, clitest.ExitUsage, "given twice")
	run("login\nann\n", "--columns src=login,dst:=x").Expect(t, clitest.ExitFailed, `dst: id "x"`)

	run("login\nann\n", "--columns src,dst:=7 --header").Expect(t, 0)
	run("1,bob\n0,eve\n", "--columns dst:=8,-,src --where 1=1 --default-time 2020-01-02").Expect(t, 0)
	if got, want := storedEdges(t, addr, "like"), "ann>7 bob>8@2020-01-02T00:00:00"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestImportResumesOnlyWithSameConstant(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, migrationSchema)
	clitest.MustRun(t, "vertex", "hide", "user:3", "--addr", addr)
	file := clitest.WriteTempFile(t, "id\n1\n3\n")
	run := func(columns string, flags ...string) clitest.Result {
		return clitest.Run(clitest.ImportArgs(addr, file, append(flags, "--columns", columns, "--batch", "1")...)...)
	}

	run("src=id,dst:=7").Expect(t, clitest.ExitFailed, "line 3")
	run("src=id,dst:=8").Expect(t, clitest.ExitFailed, "the column mapping has changed")
	run("src=id,dst:=8", "--policy", "skip").Expect(t, clitest.ExitPartial, "resuming")
	if got, want := storedEdges(t, addr, "like"), "1>7 1>8"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
