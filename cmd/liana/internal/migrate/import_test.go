package migrate_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// importJSON runs an import, checks its exit code and returns what it counted.
func importJSON(t *testing.T, code int, args ...string) importer.Counts {
	t.Helper()
	r := clitest.Run(append([]string{"-o", "json"}, args...)...)
	r.Expect(t, code)
	var c importer.Counts
	decoder := json.NewDecoder(strings.NewReader(r.Stdout))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&c); err != nil {
		t.Fatalf("%v from %q; stderr %s", err, r.Stdout, r.Stderr)
	}
	return c
}

func TestImportRatings(t *testing.T) {
	f, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t,
		"1::1074638::7::1365029107\n2::0104257::8::1364690142\n2::0104257::8::1364690142\n")
	args := clitest.ImportArgs(addr, name, "--columns", "src,dst,-,time_s", "--ignore-columns=3", "--delimiter=::")
	if out := clitest.MustRun(t, args...); out != "read 3 = created 2 + existing 1 + rejected 0\n" {
		t.Errorf("got %q", out)
	}
	if e := f.Edges[clitest.Key("like", 2, 104257)]; e == nil || e.Time != 1364690142e6 {
		t.Errorf("got %v", e)
	}
	if got := importJSON(t, 0, args...); got != (importer.Counts{Read: 3, Existing: 3}) {
		t.Errorf("second import: got %+v", got)
	}
	if files, _ := filepath.Glob(name + ".*"); len(files) != 0 {
		t.Errorf("unexpected leftover files: %v", files)
	}
}

func TestImportFileFormats(t *testing.T) {
	const bom = "\ufeff"
	for name, c := range map[string]struct {
		text, columns string
		flags         []string
		want          importer.Counts
	}{
		"plain": {
			text: "1,2\n3,4\n", want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"no newline at the end": {
			text: "1,2\n3,4", want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"CRLF": {
			text: "1,2\r\n3,4\r\n", want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"byte order mark": {
			text: bom + "1,2\n3,4\n", want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"byte order mark before a quote": {
			text: bom + "\"1\",2\n", want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"blank lines": {
			text: "\n1,2\n\n\r\n3,4\n\n", want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"empty file":    {text: "", want: importer.Counts{}},
		"only a header": {text: "a,b\n", flags: []string{"--header"}, want: importer.Counts{}},
		"header": {
			text: bom + "\"a\nb\",c\n1,2\n", flags: []string{"--header"},
			want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"quoted": {
			text: "\"1\",\"2\"\r\n\"3\",4\n", want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"quoted newline, quote": {
			text: "\"a\n\"\"b\"\"\",1,2\n,3,4\n", columns: "-,src,dst", flags: []string{"--ignore-columns", "1"},
			want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"quoted delimiter": {
			text: "1,\"a,b\",2\n", columns: "src,-,dst", flags: []string{"--ignore-columns", "2"},
			want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"other column order": {
			text: "2013-09-01T00:00:00Z,9,x,8\n", columns: "time,dst,prop:device,src",
			want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"tab": {
			text: "1\t2\n", flags: []string{"--delimiter", `\t`},
			want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"semicolon": {
			text: "1;\"2\"\n", flags: []string{"--delimiter", ";"},
			want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"long delimiter": {
			text: "1||2\r\n3||4", flags: []string{"--delimiter", "||"},
			want: importer.Counts{Read: 2, Created: 2, Existing: 0, Rejected: 0},
		},
		"repeated pairs": {
			text: "1,2\n1,2\n1,2\n", want: importer.Counts{Read: 3, Created: 1, Existing: 2, Rejected: 0},
		},
		"leading zeros": {
			text: "0001,0104257\n", want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"largest id": {
			text: "18446744073709551614,9223372036854775808\n",
			want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"IDs in export format": {
			text: "user:1,note:2\n", want: importer.Counts{Read: 1, Created: 1, Existing: 0, Rejected: 0},
		},
		"one row per batch": {
			text: "1,2\n3,4\n5,6\n", flags: []string{"--batch", "1", "--in-flight", "1"},
			want: importer.Counts{Read: 3, Created: 3, Existing: 0, Rejected: 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, addr := clitest.StartFake(t)
			if c.columns == "" {
				c.columns = "src,dst"
			}
			args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, c.text),
				append(c.flags, "--columns", c.columns)...)
			if got := importJSON(t, 0, args...); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestImportRejectsBadRows(t *testing.T) {
	_, addr := clitest.StartFake(t)
	future := time.Now().Add(time.Hour).UnixMicro() // The client accepts this time; the server does not.
	rows := []struct{ row, reason string }{
		{"1,1,5,", ""},
		{"1,2", "the row has 2 fields, want 4"},
		{"1,3,5,,6", "5 fields"},
		{"18446744073709551616,4,5,", "is outside 0 to 18446744073709551614"},
		{"1,18446744073709551615,5,", "dst: id 18446744073709551615 is outside"},
		{"-1,1,5,", `id "-1" is not an unsigned decimal number`},
		{"x,1,5,", "not an unsigned decimal number"},
		{`" 1",1,5,`, "have a wrapper"},
		{",1,5,", "src: the id is empty"},
		{"note:1,1,5,", "not an unsigned decimal number"},
		{"1,2,0,", "the time is NULL, empty or zero"},
		{"1,2,-5,", "not after 1970"},
		{"1,2,,", "use --default-time"},
		{"1,2,1.5x,", "nor a decimal number of seconds"},
		{"1,2,9223372036854775807,", "out of range"},
		{"1,2,9000000000,", "is in the future"},
		{fmt.Sprintf("1,2,%d,", future/1e6), "more than 5 minutes ahead"},
		{"1,2,5," + strings.Repeat("p", 1020), "the properties are 1026 bytes long"},
		{"1,2,5,\xff", "not valid UTF-8"},
		{`1,2,5,a"b`, "a quote inside a field that is not quoted"},
		{`1,2,5,"a"b`, "text after the closing quote"},
		{"1,9,5,ok", ""},
	}
	var text strings.Builder
	for _, r := range rows {
		text.WriteString(r.row + "\n")
	}
	args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, text.String()), "--columns", "src,dst,time_s,prop:device",
		"--allow-1970", "--policy", "skip", "--encoding", "utf-8")
	r := clitest.Run(args...)
	r.Expect(t, clitest.ExitPartial)
	want := fmt.Sprintf("read %d = created 2 + existing 0 + rejected %d\n", len(rows), len(rows)-2)
	if r.Stdout != want {
		t.Errorf("got %q, want %q", r.Stdout, want)
	}
	output := strings.Split(strings.TrimSpace(r.Stderr), "\n")
	for i, row := range rows {
		if row.reason == "" {
			continue
		}
		if len(output) == 0 || !strings.HasPrefix(output[0], fmt.Sprintf("line %d: ", i+1)) ||
			!strings.Contains(output[0], row.reason) {
			t.Fatalf("row %q: want %q, got %q", row.row, row.reason, output)
		}
		output = output[1:]
	}
}

func TestImportStrayQuoteCostsOneRow(t *testing.T) {
	_, addr := clitest.StartFake(t)
	// The stray quote on line 2 pairs with one on line 4. Only line 2 must be rejected.
	text := "1,1,a\n1,2,\"b\n1,3,c\n1,4,\"d\"\n1,5,e\n"
	flags := []string{"--columns", "src,dst,-", "--ignore-columns", "3", "--policy", "skip"}
	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), flags...)...)
	r.Expect(t, clitest.ExitPartial, "line 2: ")
	if r.Stdout != "read 5 = created 4 + existing 0 + rejected 1\n" {
		t.Errorf("got %q\n%s", r.Stdout, r.Stderr)
	}
	// This quote is not closed within MaxRecordBytes.
	filler := "1,2," + strings.Repeat("b", 1000) + "\n"
	text = "1,1,\"a\n" + strings.Repeat(filler, datafile.MaxRecordBytes/1000) + "1,3,c\"\n"
	r = clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), flags...)...)
	r.Expect(t, clitest.ExitPartial, "line 1: a quoted field is not closed within", `a quote inside a field`)
	if want := fmt.Sprintf("read %d = ", datafile.MaxRecordBytes/1000+2); !strings.HasPrefix(r.Stdout, want) {
		t.Errorf("got %q", r.Stdout)
	}
}

func TestImportOverlongLine(t *testing.T) {
	_, addr := clitest.StartFake(t)
	text := "1,1\n1," + strings.Repeat("2", 3*datafile.MaxRecordBytes) + "\n1,3\n"
	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), "--policy", "skip")...)
	r.Expect(t, clitest.ExitPartial, "line 2: the line is longer than")
	if r.Stdout != "read 3 = created 2 + existing 0 + rejected 1\n" {
		t.Errorf("got %q", r.Stdout)
	}
}

func TestImportPolicyStop(t *testing.T) {
	f, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, "1,1\n1,2\n\n1,x\n1,4\n")
	r := clitest.Run(clitest.ImportArgs(addr, name)...)
	r.Expect(t, clitest.ExitFailed, "nothing was written", "line 4: dst: ")
	if r.Stdout != "" || f.Size() != 0 {
		t.Errorf("got %q, %d edges", r.Stdout, f.Size())
	}

	// A stream cannot be checked in advance.
	stream := commands.Config{Stdin: strings.NewReader("1,1\n1,2\n\n1,x\n")}
	r = clitest.RunWith(stream, clitest.ImportArgs(addr, "-")...)
	r.Expect(t, clitest.ExitFailed, "stopped at a bad row (all earlier rows were imported)", "line 4: dst: ")
	if r.Stdout != "read 3 = created 2 + existing 0 + rejected 1\n" {
		t.Errorf("got %q", r.Stdout)
	}

	// With --policy skip, the import continues past the row.
	r = clitest.Run(clitest.ImportArgs(addr, name, "--policy", "skip")...)
	r.Expect(t, clitest.ExitPartial, "line 4: ")
	if r.Stdout != "read 4 = created 1 + existing 2 + rejected 1\n" || f.Size() != 3 {
		t.Errorf("got %q, %d edges", r.Stdout, f.Size())
	}
}

func TestImportPolicyStopRecordsRejectedRowOnce(t *testing.T) {
	_, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, "1,1\n1,x\n1,3\n")
	rejects := filepath.Join(t.TempDir(), "rejects.csv")
	for range 2 {
		clitest.Run(clitest.ImportArgs(addr, name, "--rejects", rejects)...).
			Expect(t, clitest.ExitFailed, "line 2: dst: ")
	}
	clitest.Run(clitest.ImportArgs(addr, name, "--rejects", rejects, "--policy", "skip")...).
		Expect(t, clitest.ExitPartial)
	text, err := os.ReadFile(rejects)
	if err != nil || strings.Count(string(text), "1,x") != 1 ||
		!strings.HasPrefix(string(text), "line,reason,row\n2,") {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestImportPolicyStopOnServerRejection(t *testing.T) {
	f, addr := clitest.StartFake(t)
	text := fmt.Sprintf("1,1,5\n1,2,5\n1,3,%d\n1,4,5\n", time.Now().Add(time.Hour).Unix())
	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), "--columns", "src,dst,time_s",
		"--allow-1970")...)
	r.Expect(t, clitest.ExitFailed, "stopped at a bad row", "line 3: ")
	if r.Stdout != "read 4 = created 3 + existing 0 + rejected 1\n" || f.Size() != 3 {
		t.Errorf("got %q, %d edges", r.Stdout, f.Size())
	}
}

// bigFile returns n CSV rows, with invalid rows at the given line numbers.
func bigFile(n int, bad ...int) string {
	var text bytes.Buffer
	for i := 1; i <= n; i++ {
		if len(bad) > 0 && bad[0] == i {
			fmt.Fprintf(&text, "%d,oops\n", i)
			bad = bad[1:]
			continue
		}
		fmt.Fprintf(&text, "%d,%d\n", i, i%1000+1)
	}
	return text.String()
}

func TestImportBadRowsFirstMiddleAndLast(t *testing.T) {
	_, addr := clitest.StartFake(t)
	n := testscale.RaiseForLong(20_000, 1_000_000)
	name := clitest.WriteTempFile(t, bigFile(n, 1, n/2, n))
	rejects := filepath.Join(t.TempDir(), "rejects.csv")
	got := importJSON(t, clitest.ExitPartial,
		clitest.ImportArgs(addr, name, "--policy", "skip", "--rejects", rejects)...)
	if want := (importer.Counts{Read: uint64(n), Created: uint64(n - 3), Existing: 0, Rejected: 3}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	text, err := os.ReadFile(rejects)
	if err != nil {
		t.Fatal(err)
	}
	const reason = `"dst: id ""oops"" is not an unsigned decimal number; ` +
		"for such IDs, the vertex type needs `ids: string` in the schema\""
	want := fmt.Sprintf("line,reason,row\n1,%s,\"1,oops\"\n%d,%s,\"%d,oops\"\n%d,%s,\"%d,oops\"\n",
		reason, n/2, reason, n/2, n, reason, n)
	if string(text) != want {
		t.Errorf("got\n%s\nwant\n%s", text, want)
	}
}

func gzipText(t *testing.T, text string) string {
	t.Helper()
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	if _, err := w.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestImportGzip(t *testing.T) {
	f, addr := clitest.StartFake(t)
	whole := gzipText(t, bigFile(6_000))
	for _, flag := range []string{"--gzip", "--gzip=false"} { // Compression is also detected without the flag.
		f.Edges = map[clitest.EdgeKey]*lianav1.Edge{}
		got := importJSON(t, 0, clitest.ImportArgs(addr, clitest.WriteTempFile(t, whole), flag)...)
		if got != (importer.Counts{Read: 6_000, Created: 6_000, Existing: 0, Rejected: 0}) {
			t.Errorf("%s: got %+v", flag, got)
		}
	}
	f.Edges = map[clitest.EdgeKey]*lianav1.Edge{}
	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, whole[:len(whole)/2]), "--policy", "skip")...)
	r.Expect(t, clitest.ExitFailed, "the gzip data is truncated")
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, whole[:len(whole)-4]))...).
		Expect(t, clitest.ExitFailed, "truncated")
	corrupt := []byte(whole)
	corrupt[len(corrupt)-6] ^= 1 // Corrupt the gzip checksum.
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, string(corrupt)))...).
		Expect(t, clitest.ExitFailed, "invalid checksum")
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "1,2\n"), "--gzip")...).
		Expect(t, clitest.ExitFailed, "is not gzip")
	if f.Size() != 0 {
		t.Errorf("the damaged files have added %d edges", f.Size())
	}
}

func TestImportTruncatedQuotedField(t *testing.T) {
	for policy, want := range map[string]clitest.Result{
		"stop": {Code: clitest.ExitFailed},
		"skip": {Code: clitest.ExitPartial, Stdout: "read 4 = created 3 + existing 0 + rejected 1\n"},
	} {
		_, addr := clitest.StartFake(t)
		r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "1,1\n1,2\n1,\"3\n\n1,4\n"),
			"--policy", policy)...)
		r.Expect(t, want.Code, "line 3: a quoted field is not closed before the end of the file")
		if r.Stdout != want.Stdout {
			t.Errorf("%s: got %q", policy, r.Stdout)
		}
	}
}

func TestImportStandardInput(t *testing.T) {
	f, addr := clitest.StartFake(t)
	s := commands.Config{Stdin: strings.NewReader("1,2\n3,4\n")}
	clitest.RunWith(s, clitest.ImportArgs(addr, "-")...).Expect(t, 0)
	if f.Size() != 2 {
		t.Errorf("unexpected edge count %d", f.Size())
	}
}

func TestImportUsage(t *testing.T) {
	_, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, "1,2\n")
	for flags, text := range map[string]string{
		"--columns src":                 "want src and dst once each",
		"--columns src,dst,src":         `"src" is given twice`,
		"--columns src,dst,time,time_s": "at most one time",
		"--columns src,dst,when":        `got "when"`,
		"--columns src,dst,prop:":       `got "prop:"`,
		"--delimiter \"":                "--delimiter: want",
		"--to a,b":                      "require a dst_type column",
		"--edge-type=":                  "--edge-type is required",
		"--policy maybe":                "--policy: want stop or skip",
		"--batch 0":                     "--batch: want 1 to 10000",
		"--batch 10001":                 "--batch: want 1 to 10000",
		"--in-flight 0":                 "--in-flight: want",
		"--resume":                      "unknown flag",
	} {
		clitest.Run(clitest.ImportArgs(addr, name, strings.Fields(flags)...)...).Expect(t, clitest.ExitUsage, text)
	}
	clitest.Run(clitest.ImportArgs(addr, name+"x")...).Expect(t, clitest.ExitFailed, "no such file")
	clitest.Run(clitest.ImportArgs(addr, filepath.Dir(name))...).Expect(t, clitest.ExitFailed, "is a directory")
	clitest.Run("import", "edges", name, "--addr", addr, "--edge-type", "like", "--from", "note", "--to", "user").
		Expect(t, clitest.ExitFailed, "the edge type like from note to user: like goes from user to note")
	clitest.Run("import", "edges", name, "--addr", addr, "--edge-type", "love", "--from", "user", "--to", "note").
		Expect(t, clitest.ExitFailed, `unknown edge type "love"`)
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "1,2,1365029107\n"), "--columns", "src,dst,time_us",
		"--allow-1970", "--dry-run")...).
		Prints(t, 0, "1970-01-01T00:22:45.029107Z")
}

func TestImportDoesNotOverwriteInput(t *testing.T) {
	_, addr := clitest.StartFake(t)
	const text = "1,2\nbad\n"
	name := filepath.Join(t.TempDir(), "edges.csv")
	link := name + ".link"
	if err := errors.Join(os.WriteFile(name, []byte(text), 0o600), os.Link(name, link)); err != nil {
		t.Fatal(err)
	}
	for _, more := range [][]string{
		{"--rejects", name},
		{"--rejects", link},
		{"--rejects", filepath.Join(filepath.Dir(name), "x", "..", "edges.csv")},
		{"--progress-file", name},
		{"--progress-file", name + ".p", "--rejects", name + ".p"},
	} {
		clitest.Run(clitest.ImportArgs(addr, name, append(more, "--policy", "skip")...)...).
			Expect(t, clitest.ExitUsage, "file")
		if got, err := os.ReadFile(name); err != nil || string(got) != text {
			t.Fatalf("%q: the file holds %q, %v", more, got, err)
		}
	}
}
