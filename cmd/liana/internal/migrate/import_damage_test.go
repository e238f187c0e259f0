package migrate_test

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
)

func startDamageNode(t *testing.T) *clitest.Node {
	return clitest.StartNodeWith(t, func(c *node.Config) {
		c.Schema = clitest.WriteTempFile(t, `
vertices: [{name: user, ids: string, metrics: [{name: visits}]}, {name: note}]
edges: [{name: like, from: user, to: note, labels: many}]`)
	})
}

func TestImportStopsAtDamagedValuesInFiles(t *testing.T) {
	t.Parallel()
	var floats bytes.Buffer
	if err := parquet.Write(&floats, []struct{ Src, Dst float64 }{{1311640000000000001, 1}}); err != nil {
		t.Fatal(err)
	}
	utf16 := func(ascii string) string { return strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }
	const (
		edges     = "edges --edge-type like --from user --to note"
		rounded   = "floating-point.*as text"
		replaced  = `U\+FFFD.*original`
		surrogate = "surrogate.*original"
	)
	cases := []struct {
		command, text, want string
		storable            bool // --allow-damaged imports the value
	}{
		{edges, "src,dst\n1.31164E+18,1\n", rounded, true},
		{edges, "src;dst\n1,31164E+18;1\n", rounded, true},
		{edges, "src,dst\n42.0,1\n", rounded, true},
		{edges, "src,dst\n1.2345678E7D,1\n", rounded, true},
		{edges, "src,dst\nundefined,1\n", "missing value", true},
		{edges, "src,dst\n#NAME?,1\n", "spreadsheet", true},
		{edges, "src,dst\nJos\ufffd,1\n", replaced, true},
		{edges, "src,dst,label\na,1,1E+18\n", rounded, true},
		{edges, `{"src": 1.31164E18, "dst": 1}`, rounded, true},
		{edges, `{"src": "b", "dst": 1, "properties": {"p": "\ufffd"}}`, replaced, true},
		{edges, floats.String(), rounded, true},
		{"counters", "key,value\n1.31164E+18,1\n", rounded, true},
		{"counters", "vertex,metric,value\nuser:1.31164E+18,visits,1\n", rounded, true},
		{"counters", "\xff\xfe" + utf16("key,value\n") + "\x3d\xd8" + utf16("a,1\n"), "could not decode", true},

		{edges + " --mode bulk --yes", "src,dst\na,1.31164E+18\n", rounded, false},
		{edges, "src,dst,time\na,1,1.7E+15\n", rounded, false},
		{"counters", "key,value\na,1.2E+11\n", rounded, false},
		{edges, "src,dst,label\na,1,\xe9\n", "not valid UTF-8", false},
		{edges, `{"src": "\ufffd\ud83d", "dst": 1}`, surrogate, false},
		{edges, `{"src": "a", "dst": 1, "labels": ["\ud83d"]}`, surrogate, false},
		{edges, `{"src": "a", "dst": 1, "properties": {"\ude00": "x"}}`, surrogate, false},
		{edges, "src,dst,labels\n" + `a,1,"[""\ud83d""]"`, surrogate, false},
	}
	n := startDamageNode(t)
	for _, c := range cases {
		command := "import " + c.command + " " + clitest.WriteTempFile(t, c.text)
		if !c.storable {
			command += " --allow-damaged"
		}
		n.Want(command, "error:(?s).*"+c.want)
	}
	n.Want("export edges --file-format jsonl", "^$")
	n.Want("export counters --file-format jsonl", "^$")
	for _, c := range cases {
		if c.storable {
			n.Want("import "+c.command+" --allow-damaged "+clitest.WriteTempFile(t, c.text), `rejected 0`)
		}
	}
	n.Want("edge has user:1.31164E+18 like note:1", "yes")

	// These values only resemble damaged ones.
	n.Want("import "+edges+" "+clitest.WriteTempFile(t,
		`{"src": "1e234567", "dst": 2, "labels": ["4.0", "\ud83d\ude00"]}
		{"src": "10.0.0.0", "dst": 2, "labels": ["\\ud83d"], "properties": {"mass": "5.97E+24"}}
		{"src": "2401.01234", "dst": 2, "labels": ["#name"]}`), "created 3")
}

func TestImportStopsAtDamagedValuesInDatabases(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"mysql", "postgres", "redis"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			var edges, counters, floats settings
			if scheme == "redis" {
				s := clitest.StartRedis(t)
				s.Run("SADD likes:1.31164E+18 1", "SADD likes:ann 2", "SET visits:1.31164E+18 1")
				edges = settings{"urls": "redis://" + s.Addr, "set": "likes:{user}=user:like:note"}
				counters = settings{"urls": "redis://" + s.Addr, "counter": "visits:{user}=user:visits"}
			} else {
				s := databases[scheme](t)
				s.exec("root", "shop", "CREATE TABLE likes (id INT PRIMARY KEY, who VARCHAR(20), f FLOAT4)",
					"INSERT INTO likes VALUES (1, '1.31164E+18', 123456789), (2, 'ann', 123456789)")
				table := settings{"urls": s.url(s.account(), "shop"), "table": "likes", "exact_ids": true}
				table["ignore_columns"] = "who,f"
				edges = table.with(edgeSettings("like")).with(settings{"columns": "src=who,dst=id"})
				floats = edges.with(settings{"columns": "src=id,dst=f"})
				counters = table.with(settings{"vertex_type": "user", "columns": "vertex_id=who,metric:visits=id"})
			}
			n := startDamageNode(t)
			command := func(source settings) string {
				return "migrate import " + source.file(t) + " --progress-file " + filepath.Join(t.TempDir(), "progress")
			}
			if floats != nil {
				n.Want(command(floats), "error:(?s).*floating-point")
			}
			for _, source := range []settings{edges, counters} {
				n.Want(command(source), "error:(?s).*floating-point.*allow_damaged: true")
				allowed := source.with(settings{"allow_damaged": true})
				n.Want(command(allowed), "rejected 0")
				n.Want("migrate verify "+allowed.file(t)+" --full", "no differences")
			}

			// A repair must not delete the edge of a row that it rejects.
			n.Try("migrate verify "+edges.file(t)+" --full --repair --save-dir "+t.TempDir(), "")
			n.Want("edge has user:1.31164E+18 like note:1", "yes")
		})
	}
}
