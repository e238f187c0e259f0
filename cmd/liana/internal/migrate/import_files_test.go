package migrate_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
)

func TestImportInterpretsColumns(t *testing.T) {
	f, addr := clitest.StartFake(t)
	const edge = "user:5 like note:9  "
	for _, c := range []struct {
		text, flags string
		code        int
		want        string // in stdout or stderr
	}{
		{"dst,src\n9,5\n", "", 0, "line 2  " + edge + "(time of the import)"},
		{"dst,src\n9,5\n", "--header", 0, edge},
		{"dst,src\n9,5\n", "--header --columns src,dst", clitest.ExitUsage, `the header calls it "dst"`},
		{"dst,src\n5,9\n", "--columns src=dst,dst=src", 0, edge},
		{
			"id,noteId,User_ID,created_at\n1,9,5,2022-02-03 04:05:06\n", "--time-zone +01:00 --ignore-columns id", 0,
			edge + "2022-02-03T03:05:06Z",
		},
		{"user_id,photo_id\n5,9\n", "", clitest.ExitUsage, `which of the columns "user_id", "photo_id" is dst`},
		{"user_id,photo_id\n5,9\n", "--columns src,dst", 0, "skipping the header"},
		{"user_id,photo_id\n5,9\n", "--columns src,dst --header=false", clitest.ExitPartial, "line 1  rejected: src"},
		{"user_id,note_id,source\n5,9,web\n", "", clitest.ExitUsage, "could be src"},
		{"a,b\n5,9\n", "--columns src=A,dst=c", clitest.ExitUsage, `no column "c"; its columns are "a", "b"`},
		{"a,a\n5,9\n", "--columns src=a,dst=a", clitest.ExitUsage, "several columns"},
		{"src,dst\n5,9\nsrc,dst\n", "", clitest.ExitPartial, "line 3  rejected: the row repeats the header"},
		{"5,9\n", "--header --columns src,dst", clitest.ExitFailed, "no rows were read"},
		{"5,9,\\N\n", "--columns src,dst,time", clitest.ExitPartial, "use --default-time"},
		{
			"5,9,0000-00-00 00:00:00\n", "--columns src,dst,time_s --default-time 2001-02-03", 0,
			edge + "2001-02-03T00:00:00Z",
		},
		{"5 9\n", "--default-time 2001-02-03", 0, edge + "2001-02-03T00:00:00Z"},
		{`{"by":{"id":5},"post":"9","at":1500000001.25,"via":"web"}`,
			"--columns src=by.id,dst=post,time_s=at,prop:via", 0,
			edge + `2017-07-14T02:40:01.25Z  {"via":"web"}`},
		{`{"user":{"id":5},"note_id":9}`, "", 0, edge},
	} {
		r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, c.text),
			strings.Fields(c.flags+" --dry-run")...)...)
		if r.Code != c.code || !strings.Contains(r.Stdout+r.Stderr, c.want) {
			t.Errorf("%q %s: exit code %d, want %d and %q\n%s%s",
				c.text, c.flags, r.Code, c.code, c.want, r.Stdout, r.Stderr)
		}
	}
	if f.Size() != 0 {
		t.Errorf("--dry-run wrote %d edges", f.Size())
	}
}

func TestImportStopsBeforeWritingTimesIn1970(t *testing.T) {
	f, addr := clitest.StartFake(t)
	for _, c := range [][3]string{
		{"src,dst,timestamp\n1,2,1500000001.25\n", "", "time_s"},
		{
			"1,2,1330837567089000\nbad\n1,3,1330837567089\n1,4,1330837567089\n", "--columns src,dst,time",
			"time_ms",
		},
		{"1,2,20240607\n", "--columns src,dst,time_s", "--allow-1970"},
		{"1,2,45000.5\n", "--columns src,dst,time_s", "--allow-1970"},
	} {
		args := clitest.ImportArgs(addr, "-", strings.Fields(c[1]+" --batch 1 --policy skip")...)
		clitest.RunWith(commands.Config{Stdin: strings.NewReader(c[0])}, args...).
			Expect(t, clitest.ExitFailed, "are in 1970", c[2])
	}
	if f.Size() != 0 {
		t.Errorf("%d edges were written", f.Size())
	}
}

// The format is detected from the first 256 KiB, but later lines can have more keys.
func TestImportNoticesLateJSONKeys(t *testing.T) {
	f, addr := clitest.StartFake(t)
	head := strings.Repeat(`{"src":1,"dst":2,"id":"`+strings.Repeat("x", 100<<10)+"\"}\n", 3)
	name := clitest.WriteTempFile(t,
		head+`{"src":1,"dst":3,"via":"web"}`+"\n"+`{"src":1,"dst":4,"created_at":1500000001}`)
	run := func(flags string) clitest.Result {
		return clitest.Run(clitest.ImportArgs(addr, name,
			strings.Fields(flags+" --no-resume --ignore-columns id")...)...)
	}
	run("--policy skip").Expect(t, clitest.ExitFailed, `column "via": NULL, "web"`,
		`column "created_at": NULL, "1500000001"`)
	run("--columns src,dst,time=created_at --default-time 2001-02-03").Expect(t, clitest.ExitFailed, "are in 1970")
	run("--columns src,dst,time_s=created_at --default-time 2001-02-03 --ignore-columns via").Expect(t, 0)
	if got := f.Edges[clitest.Key("like", 1, 4)].GetTime(); got != 1500000001e6 {
		t.Errorf("got the time %d, want 1500000001000000", got)
	}
}

func TestImportFailsIfEveryRowIsRejected(t *testing.T) {
	_, addr := clitest.StartFake(t)
	clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, "1,2,3\n4,5,6\n"), "--columns", "src,dst",
		"--policy", "skip")...).
		Expect(t, clitest.ExitFailed, "every row was rejected")
}

func TestImportCountersSkipsBadRows(t *testing.T) {
	_, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t,
		"vertex,metric,key,value,expire_at\nnote:7,views,,5,\nnote:x,views,,5,\nnote:7,nope,,5,\nnope:7,views,,5,\n"+
			"note:7,views,k,5,\n,,k,x,\n,,\xff,1,\n,,"+strings.Repeat("k",
			513)+",1,\n,,k,1,4533710400\n,,old,1,2001-01-01\nuser:1,likes_received,,3,\n"+
			"note:8,views,,5,2113-09-01\n")
	r := clitest.Run("import", "counters", name, "--addr", addr, "--policy", "skip", "--time-zone", "UTC")
	r.Expect(t, clitest.ExitPartial, "line 3: vertex: id", "line 4: metric", "line 5: vertex", "line 6: want either",
		"line 7: value",
		"line 9: the key is 513", "line 10: expire_at", "1 row: the key expired", "skipped 1 derived counter",
		"1 row: imported without its expiry")
	if r.Stdout != "read 11 = created 3 + existing 0 + rejected 7 + skipped 1\n" {
		t.Errorf("got %q", r.Stdout)
	}
	clitest.Run("import", "counters",
		clitest.WriteTempFile(t, "key,binary_key,value\n"+strings.Repeat("\n",
			256<<10)+"\xff,,1\n,?,1\nk,/w==,1\n,/w==,1\n"),
		"--addr", addr, "--policy", "skip", "--encoding", "utf-8").
		Expect(t, clitest.ExitPartial, "not valid UTF-8", "want base64", "either key or binary_key")
	wantOutput(t, 0, "note:8 views = 6", "import", "counters", clitest.WriteTempFile(t, "note,n\n8,6\n"), "--addr",
		addr, "--dry-run",
		"--columns", "vertex_id=note,value=n", "--vertex-type", "note", "--metric", "views")
}

func TestEveryExportImportsWithoutFlags(t *testing.T) {
	t.Parallel()
	schema := clitest.WriteTempFile(t, `
vertices:
  - {name: user, ids: string, metrics: [{name: visits}, {name: liked, derived: {sum: like, over: wrote}}]}
  - {name: note}
  - {name: comment, ids: string}
edges:
  - {name: like, from: user, to: [note, comment], labels: many}
  - {name: wrote, from: user, to: note, labels: one, conflicts: {by_time: 1h}}
  - {name: friend, from: user, to: user, symmetric: true}
`)
	start := func() (*clitest.Node, func(...string) string) {
		n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = schema })
		return n, func(args ...string) string {
			return clitest.MustRun(t, append(args, "--addr", n.Info().GRPCAddr)...)
		}
	}
	_, from := start()
	dir, formats := t.TempDir(), []string{"csv", "jsonl", "parquet"}
	export := func(kind, format string) string {
		name := filepath.Join(dir, kind+format)
		from("export", kind, "--file-format", format, "--file", name)
		return name
	}
	for _, format := range formats {
		from("import", "edges", export("edges", format))
		from("import", "counters", export("counters", format))
	}
	for _, id := range []string{"NULL", `\N`, "#a", "user:7", " a,\"b\"\r\n\t|"} {
		from("edge", "add", "user:"+id, "like", "comment:"+id, "--time", "1970-01-02", "--allow-1970", "--prop",
			"p="+id, "--prop", "empty=")
		from("edge", "add", "user:"+id, "like", "note:0", "--time", "1970-01-02", "--allow-1970")
		from("counter", "set", "user:"+id, "visits", "0")
		from("counter", "set", "--key", id, "-3", "--expire-at", "2113-09-01T12:00:00Z")
	}
	from("import", "counters", clitest.WriteTempFile(t, "binary_key,value\n/wAN,1\n/gAN,2\n"))
	from("import", "edges", clitest.WriteTempFile(t, `{"src":"a","dst":0,"time":"2013-09-01","label":"NULL"}`),
		"--edge-type", "wrote", "--from", "user", "--to", "note", "--time-zone", "UTC")
	from("import", "edges",
		clitest.WriteTempFile(t, `{"src":"a","dst":1,"labels":["<\"a\",\n>","🔥"],"expire_at":"2113-09-01"}`),
		"--edge-type", "like", "--from", "user", "--to", "note", "--time-zone", "UTC")
	from("edge", "add", "user:a", "friend", "user:#a")
	dump := func(run func(...string) string) []string {
		text := run("export", "edges", "--file-format", "jsonl") + run("export", "counters", "--file-format", "jsonl")
		// A symmetric edge with string IDs may be exported in either direction. Derived counters may lag.
		text = strings.ReplaceAll(text, `"a"},"type":"friend","dst":{"type":"user","id":"#a"`,
			`"#a"},"type":"friend","dst":{"type":"user","id":"a"`)
		return slices.DeleteFunc(slices.Sorted(strings.Lines(text)),
			func(line string) bool { return strings.Contains(line, `"liked"`) })
	}
	for format, mode := range map[string]string{"csv": "auto", "jsonl": "bulk", "parquet": "auto"} {
		n, to := start()
		edges := export("edges", format)
		if mode == "bulk" {
			for _, edgeType := range []string{"like", "wrote", "friend"} {
				to("import", "edges", edges, "--yes", "--mode", mode, "--where", "type="+edgeType)
			}
		} else {
			to("import", "edges", edges, "--yes")
		}
		to("import", "counters", export("counters", format))

		// A second import changes nothing.
		to("import", "edges", edges, "--yes")
		to("import", "counters", export("counters", format))
		if got, want := dump(to), dump(from); !slices.Equal(got, want) || len(want) != 25 ||
			!strings.Contains(strings.Join(got, ""), `"🔥"],"expire_at":"4533667200000000"`) {
			t.Errorf("%s: got\n%s\nwant\n%s", format, got, want)
		}
		n.Await("counter get user:a liked", `\b5\b`)
	}
}

// Some publishers turn the size of the matrix into a comment, so that the first row is an edge.
func TestMatrixMarketFileWithoutSizeKeepsFirstEdge(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	file := clitest.WriteTempFile(t, "%MatrixMarket matrix coordinate pattern general\n%9 9 2\n1 7\n2 7\n")
	clitest.Run(clitest.ImportArgs(addr, file, "--columns", "src,dst")...).Prints(t, 0, "created 2")
}
