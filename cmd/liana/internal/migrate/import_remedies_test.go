package migrate_test

import (
	"bytes"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

// shellWords splits a command line as a user's shell would.
func shellWords(t *testing.T, line string) []string {
	t.Helper()
	if !strings.ContainsAny(line, `'"\`) {
		return strings.Fields(line)
	}
	out, err := exec.Command("sh", "-fc", `printf '%s\0' `+line).Output()
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

// remedyCase is a source that cannot be imported at first. The user then follows one piece of advice.
type remedyCase struct {
	name string
	// source is the text of a file, SQL statements in which TABLE_ stands for the table, or Redis commands
	// in which KEY stands for a prefix. Statements and commands are separated by line breaks.
	source string
	// flags are the first flags for a file.
	flags string
	// importFlags are not passed to verify.
	importFlags []string
	// advice lists texts that the first error must contain.
	advice []string
	// remedy holds the flags that the user adds for a file. If it is empty, they are the elements of advice, verbatim.
	remedy string
	want   string // see storedEdges
	// For a database, keys are the first keys of the source, and newKeys are those that the user adds or replaces.
	keys, newKeys settings
	// ids is "string" or "integer" if the case applies only to such IDs.
	ids string
}

// forEachRemedy calls f for each case and kind of IDs, with the address of a server and an empty edge type.
func forEachRemedy(t *testing.T, cases []remedyCase, f func(t *testing.T, c remedyCase, addr, edgeType string)) {
	for ids, option := range map[string]string{"integer": "", "string": ", ids: string"} {
		schema := fmt.Sprintf("vertices: [{name: user%[1]s}, {name: note%[1]s}]\nedges:\n", option)
		for i := range cases {
			schema += fmt.Sprintf("- {name: %s%d, from: user, to: note}\n", ids, i)
		}

		addr := clitest.StartWithSchema(t, schema)
		for i, c := range cases {
			if c.ids == "" || c.ids == ids {
				t.Run(ids+"/"+c.name, func(t *testing.T) { f(t, c, addr, fmt.Sprint(ids, i)) })
			}
		}
	}
}

// follow checks that the import of a file fails with the advice, and that the remedy gives the right edges.
func (c remedyCase) follow(t *testing.T, addr, edgeType string, source []string) {
	t.Helper()
	command := []string{"import", "--addr", addr}
	progress := append([]string{"--progress-file", filepath.Join(t.TempDir(), "progress")}, c.importFlags...)
	c.checkAdvice(t, clitest.Run(slices.Concat(command, source, progress)...))

	remedy := c.remedy
	if remedy == "" {
		remedy = strings.Join(c.advice, " ")
	}
	source = slices.Clone(source)
	// A second --columns would extend the list.
	if i := slices.Index(source, "--columns"); i >= 0 && strings.Contains(remedy, "--columns") {
		source = slices.Delete(source, i, i+2)
	}
	c.checkRemedy(t, clitest.Run(slices.Concat(command, source, shellWords(t, remedy), progress)...), addr, edgeType,
		remedy)
}

// checkAdvice checks the result of the import without the remedy.
func (c remedyCase) checkAdvice(t *testing.T, r clitest.Result) {
	t.Helper()
	if r.Code == 0 {
		t.Fatalf("the import succeeded without the remedy: %s", r.Stdout)
	}
	r.Expect(t, r.Code, c.advice...)
	if c.ids != "integer" && strings.Contains(r.Stderr, "ids: string") {
		t.Errorf("the error recommends string IDs:\n%s", r.Stderr)
	}
}

// checkRemedy checks the result of the import with the remedy, and the edges that it has stored.
func (c remedyCase) checkRemedy(t *testing.T, r clitest.Result, addr, edgeType, remedy string) {
	t.Helper()
	if r.Code != 0 && r.Code != clitest.ExitPartial {
		t.Fatalf("exit code %d after %s:\n%s", r.Code, remedy, r.Stderr)
	}
	if got := storedEdges(t, addr, edgeType); got != c.want {
		t.Errorf("got the edges %q after %s, want %q", got, remedy, c.want)
	}
}

// followLive is like follow for a database. It also checks that verify refuses the source that the import
// refuses, and that its lookups and repairs work with the remedy.
func (c remedyCase) followLive(t *testing.T, addr, edgeType string, source settings) {
	t.Helper()
	progress := filepath.Join(t.TempDir(), "progress")
	runImport := func(source settings) clitest.Result {
		return clitest.Run(append(migrateArgs(t, "import", source, addr, "--progress-file", progress),
			c.importFlags...)...)
	}
	verify := func(source settings, flags ...string) []string {
		return migrateArgs(t, "verify", source, addr, flags...)
	}

	right := source.with(c.newKeys)
	c.checkAdvice(t, runImport(source))
	c.checkRemedy(t, runImport(right), addr, edgeType, fmt.Sprint(c.newKeys))

	clitest.Run(verify(source)...).Expect(t, clitest.ExitNotChecked)
	clitest.Run(verify(source, "--full")...).Expect(t, clitest.ExitNotChecked)
	wantOutput(t, 0, "no differences", verify(right, "--samples", "500")...)

	// A repair waits for its rechecks, so only the remedies that change lookups get one.
	if right["id_wrapper"] == nil && right["where"] != "value=1" {
		return
	}

	edge, _, _ := strings.Cut(strings.Fields(c.want)[0], "@")
	src, dst, _ := strings.Cut(edge, ">")
	clitest.MustRun(t, "edge", "delete", "user:"+src, edgeType, "note:"+dst, "--addr", addr)
	clitest.MustRun(t, "edge", "add", "user:404", edgeType, "note:"+dst, "--addr", addr)
	wantOutput(t, 0, "2 repaired, 0 left",
		verify(right, "--full", "--repair", "--trust-source", "--save-dir", t.TempDir())...)
	if got := storedEdges(t, addr, edgeType); got != c.want {
		t.Errorf("got the edges %q after a repair, want %q", got, c.want)
	}
}

const cancelFile = "id,user_id,note_id,cancel\n1,1,7,0\n2,2,7,1\n3,3,7,1\n"

// wrapperCase is a file whose IDs have a wrapper.
func wrapperCase(name, source, remedy, want string) remedyCase {
	return remedyCase{name: name, source: source, advice: []string{"have a wrapper"}, remedy: remedy, want: want}
}

var fileRemedies = []remedyCase{
	{
		name:   "flag",
		source: cancelFile,
		advice: []string{`column "cancel": "0", "1"`},
		remedy: "--where cancel=0 --ignore-columns id",
		want:   "1>7",
	},
	{
		name:   "flag beside named columns",
		source: cancelFile,
		flags:  "--columns src=user_id,dst=note_id",
		advice: []string{`column "id"`, `column "cancel"`, "--where"},
		remedy: "--where cancel=0 --ignore-columns id",
		want:   "1>7",
	},
	{
		name:   "flag without a header",
		source: "1,1,7,t\n2,2,7,f\n",
		flags:  "--columns -,src,dst,-",
		advice: []string{`column "4": "t", "f"`},
		remedy: "--where 4=t --ignore-columns 1",
		want:   "1>7",
	},
	{
		name:   "condition that excludes nothing",
		source: cancelFile,
		flags:  "--where cancel!=true --ignore-columns id",
		advice: []string{"the condition excludes none"},
		remedy: "--where cancel=0",
		want:   "1>7",
	},
	{
		name:   "harmless column",
		source: "src,dst,device\n1,7,web\n2,7,app\n",
		advice: []string{`column "device"`},
		remedy: "--ignore-columns device",
		want:   "1>7 2>7",
	},
	{
		name:   "all ambiguities at once",
		source: "src,dst,ts,gone,kind\n'1',7 ,1500000000,,a\n'2',7 ,1500000000,2024-01-01,a\n'3',7 ,1500000000,,b\n",
		advice: []string{`column "gone": "", "2024-01-01"`, `column "kind"`, "have a wrapper", "are in 1970"},
		remedy: `--where gone= --where kind=a --id-wrapper '{id} ' --id-wrapper ''\''{id}'\''' ` +
			"--columns src=src,dst=dst,time_s=ts",
		want: "1>7@2017-07-14T02:40:00",
	},
	{
		name:   "time beside a deletion time",
		source: "src,dst,gone,at\n1,7,2024-05-05,1500000000\n2,7,,1500000001\n",
		advice: []string{`column "gone"`, `column "at"`},
		remedy: "--columns src=src,dst=dst,time_s=at --where gone=",
		want:   "2>7@2017-07-14T02:40:01",
	},
	{
		name:   "key that only late lines have",
		source: strings.Repeat(`{"a":1,"b":7}`+strings.Repeat(" ", 3000)+"\n", 100) + `{"a":2,"b":7,"off":true}`,
		flags:  "--columns src=a,dst=b",
		advice: []string{`column "off": NULL, "true"`},
		remedy: "--where off!=true",
		want:   "1>7",
	},
	{
		name:   "type that is not an edge type",
		source: "src,dst,type\n1,7,1\n2,7,1\n",
		advice: []string{"list only the other columns"},
		remedy: "--columns src=src,dst=dst --ignore-columns type",
		want:   "1>7 2>7",
	},
	{
		name:   "history",
		source: votesFile,
		flags:  "--where direction=true",
		advice: []string{"--duplicates newest"},
		want:   "1>502@2024-01-02T00:00:00",
	},

	wrapperCase("JSON in CSV", `1,"""7"""`, "--id-wrapper json", "1>7"),
	wrapperCase("JSON in JSON", `{"src":1,"dst":"\"7\""}`, "--id-wrapper json", "1>7"),
	wrapperCase("padding", `"1   ",7`+"\n"+`"100 ",7`+"\n1000,7\n", "--id-wrapper rpad:4", "1000>7 100>7 1>7"),
	wrapperCase("tab", "src,dst\n\"1\t\",\"7\t\"\n", `--id-wrapper '{id}\t'`, "1>7"),
	wrapperCase("suffix", "1,7L\n", "--id-wrapper '{id}L'", "1>7"),
	wrapperCase("one late wrapper", strings.Repeat("1,7\n", 50)+"2,i:7;\n", "--id-wrapper 'i:{id};'", "1>7 2>7"),
	wrapperCase("one late suffix", strings.Repeat("1,7\n", 50)+"2,7L\n", "--id-wrapper '{id}L'", "1>7 2>7"),
	{name: "real spaces", source: `1," 7"`, advice: []string{"--id-wrapper none"}, want: "1> 7", ids: "string"},
	{
		name:   "vertex type in the ID",
		source: "user:1,7\n",
		advice: []string{"--id-wrapper 'user:{id}'"},
		want:   "1>7",
		ids:    "string",
	},
	{
		name:   "Matrix Market",
		source: "%%MatrixMarket matrix coordinate\n9 9 1\n1 7\n",
		advice: []string{"--skip-lines 2"},
		want:   "1>7",
	},
	{
		name:   "prefix",
		source: "1,n_7\n",
		advice: []string{"--id-wrapper"},
		remedy: "--id-wrapper 'n_{id}'",
		want:   "1>7",
		ids:    "integer",
	},
	{name: "missing ID", source: "1,7\nNone,7\n", advice: []string{"--policy skip"}, want: "1>7"},
	{name: "float", source: "1.0,7\n", advice: []string{"--allow-damaged"}, want: "1.0>7", ids: "string"},

	{name: "no header", source: "ann,p1\n", advice: []string{"--header=false"}, want: "ann>p1", ids: "string"},
	{name: "two headers", source: "src,dst\n1,7\nsrc,dst\n2,7\n", advice: []string{"--policy skip"}, want: "1>7 2>7"},
	{name: "comment", source: "#a,b\n1,7\n", advice: []string{"--comment '#'"}, want: "1>7"},
	{name: "hashtag", source: "#go,7\n1,7\n", advice: []string{"--comment none"}, want: "#go>7 1>7", ids: "string"},
	{name: "dump", source: `a\\b` + "\t7\n", advice: []string{"--quoting backslash"}, want: `a\b>7`, ids: "string"},
	{name: "backslashes", source: `a\\b,7`, advice: []string{"--quoting csv"}, want: `a\\b>7`, ids: "string"},
	{
		name:   "quotes in a dump",
		source: `"1","7"`,
		flags:  "--quoting backslash",
		advice: []string{"--quoting enclosed"},
		want:   "1>7",
	},
	{
		name:   "encoding",
		source: "src,dst\nJos\xe9,7\n",
		advice: []string{"--encoding", "windows-1252"},
		want:   "José>7",
		ids:    "string",
	},
	{name: "UTF-16", source: "1\x00,\x007\x00", advice: []string{"--encoding utf-16le"}, want: "1>7"},
	{name: "UTF-16BE", source: "\x001\x00,\x007", advice: []string{"--encoding utf-16be"}, want: "1>7"},
	{
		name:   "two delimiters",
		source: "a,b;7\nc,d;7\n",
		flags:  "--header=false",
		advice: []string{"choose one with --delimiter"},
		remedy: "--delimiter ';'",
		want:   "a,b>7 c,d>7",
		ids:    "string",
	},
	{
		name:   "quote inside a field",
		source: "src,dst\na\"b,7\n",
		advice: []string{"see --quoting"},
		remedy: "--quoting none",
		want:   `a"b>7`,
		ids:    "string",
	},
	{
		name:   "unknown names",
		source: "what,who\n7,1\n",
		flags:  "--header",
		advice: []string{"--columns src=NAME,dst=NAME"},
		remedy: "--columns src=who,dst=what",
		want:   "1>7",
	},
	{
		name:   "repeated names",
		source: "id,id\n7,1\n",
		flags:  "--header --columns src=id,dst=id",
		advice: []string{"list the roles by position"},
		remedy: "--columns dst,src",
		want:   "1>7",
	},
	{
		name:   "roles that contradict the header",
		source: "dst,src\n7,1\n",
		flags:  "--columns src,dst",
		advice: []string{"select the columns by name"},
		remedy: "--columns src=src,dst=dst",
		want:   "1>7",
	},
	{
		name:   "time in the future",
		source: "1,7,1500000000000\n",
		flags:  "--columns src,dst,time_s",
		advice: []string{"check the unit", "time_ms"},
		remedy: "--columns src,dst,time_ms",
		want:   "1>7@2017-07-14T02:40:00",
	},
	{
		name:   "rows that cancel nothing",
		source: "src,dst,kind\n1,7,like\n1,7,share\n2,7,share\n",
		flags:  "--where kind=like",
		advice: []string{"--duplicates first"},
		want:   "1>7",
	},
	{
		name:   "nested value",
		source: `{"a":1,"b":{"id":7}}`,
		flags:  "--columns src=a,dst=b",
		advice: []string{"b.KEY"},
		remedy: "--columns src=a,dst=b.id",
		want:   "1>7",
	},
	{
		name:   "milliseconds",
		source: "src,dst,ts\n1,7,1500000000000\n",
		advice: []string{"are in 1970", "time_ms"},
		remedy: "--columns src=src,dst=dst,time_ms=ts",
		want:   "1>7@2017-07-14T02:40:00",
	},
	{
		name:   "time in 1970",
		source: "src,dst,time\n1,7,1970-06-01\n",
		advice: []string{"--allow-1970"},
		want:   "1>7@1970-06-01T00:00:00",
	},
	{
		name:   "zone abbreviation",
		source: "src,dst,time\n1,7,2024-01-01 00:00:00 PST\n",
		flags:  "--time-format '%F %T %Z'",
		advice: []string{"--time-zone", "America/Los_Angeles"},
		want:   "1>7@2024-01-01T08:00:00",
	},
	{
		name:   "missing time",
		source: "src,dst,time\n1,7,\n",
		advice: []string{"--default-time"},
		remedy: "--default-time 2001-02-03",
		want:   "1>7@2001-02-03T00:00:00",
	},
}

// replaceInValues returns a copy of keys in whose values a placeholder is replaced.
func replaceInValues(keys settings, placeholder, text string) settings {
	replaced := maps.Clone(keys)
	for key, value := range keys {
		if value, ok := value.(string); ok {
			replaced[key] = strings.ReplaceAll(value, placeholder, text)
		}
	}
	return replaced
}

func edgeFlags(edgeType string) []string {
	return []string{"--edge-type", edgeType, "--from", "user", "--to", "note"}
}

func TestRemediesForFilesGiveRightEdges(t *testing.T) {
	t.Parallel()
	forEachRemedy(t, fileRemedies, func(t *testing.T, c remedyCase, addr, edgeType string) {
		source := []string{"edges", clitest.WriteTempFile(t, c.source)}
		c.follow(t, addr, edgeType, slices.Concat(source, edgeFlags(edgeType), shellWords(t, c.flags)))
	})
}

// The remedy for a JSON array is a command whose output is imported. The ID does not fit in a float.
func TestRemedyForJSONArrayGivesRightEdges(t *testing.T) {
	t.Parallel()
	testenv.Program(t, "python3")
	_, addr := clitest.StartFake(t)
	file := clitest.WriteTempFile(t, "[\n{\"src\": 1,\n\"dst\": 9007199254740993}\n]")

	refused := clitest.Run(clitest.ImportArgs(addr, file)...)
	advice := regexp.MustCompile("run `(.*)` and pipe").FindStringSubmatch(refused.Stderr)
	if advice == nil {
		t.Fatalf("the error has no command:\n%s", refused.Stderr)
	}

	converted, err := exec.Command("sh", "-c", strings.Replace(advice[1], "FILE", file, 1)).Output()
	if err != nil {
		t.Fatalf("%s: %v", advice[1], err)
	}
	clitest.RunWith(commands.Config{Stdin: bytes.NewReader(converted)}, clitest.ImportArgs(addr, "-")...).Expect(t, 0)
	if got, want := storedEdges(t, addr, "like"), "1>9007199254740993"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// No single command converts these files. As CSV, a line such as [1,7] would have the string IDs "[1" and "7]".
func TestImportRefusesJSONWithoutObjectPerLine(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, "vertices: [{name: user, ids: string}, {name: note, ids: string}]\n"+
		"edges: [{name: like, from: user, to: note}]")
	for _, text := range []string{"[1,7]\n[2,7]\n", `["a", "b"]`, "[[1,7],[2,7]]", "{\n\"1\": [7, 8]\n}"} {
		file := clitest.WriteTempFile(t, text)
		clitest.Run(clitest.ImportArgs(addr, file, "--header=false")...).
			Expect(t, clitest.ExitFailed, "one object per line")
	}
}

// The remedy for IDs that are not integers is another schema.
func TestRemedyOfStringIDsKeepsIDs(t *testing.T) {
	t.Parallel()
	const schema = "vertices: [{name: user%s}, {name: note}]\nedges: [{name: like, from: user, to: note}]"
	integers := clitest.StartWithSchema(t, fmt.Sprintf(schema, ""))
	texts := clitest.StartWithSchema(t, fmt.Sprintf(schema, ", ids: string"))

	ids := []string{"-5", "18446744073709551616", "6f9619ff-8b86-d011-b42d-00c04fc964ff", "ann"}
	for _, id := range ids {
		file := clitest.WriteTempFile(t, "src,dst\n"+id+",7\n")
		clitest.Run(clitest.ImportArgs(integers, file)...).Expect(t, clitest.ExitFailed, "ids: string")
		clitest.Run(clitest.ImportArgs(texts, file)...).Expect(t, 0)
	}
	if got, want := storedEdges(t, texts, "like"), strings.Join(ids, ">7 ")+">7"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// likesWith returns the statements for a table in which users 1, 2 and 3 have rows for note 7. The column x has
// the given type and values. The other columns without a role are in harmlessColumns.
func likesWith(sqlType string, values ...string) string {
	text := "CREATE TABLE TABLE_ (id INT PRIMARY KEY, u BIGINT, n BIGINT, updated_at TIMESTAMP NULL, ip VARCHAR(20), " +
		"x " + sqlType + ")"
	for i, value := range values {
		text += fmt.Sprintf("\nINSERT INTO TABLE_ VALUES (%[1]d, %[1]d, 7, '2024-01-0%[1]d', '10.0.0.%[2]d', %[3]s)",
			i+1, i/2, value)
	}
	return text
}

const harmlessColumns = "updated_at,ip"

// selectorCase is a table in which only user 1 likes the note. The condition selects that row.
func selectorCase(sqlType, condition string, values ...string) remedyCase {
	return remedyCase{
		name:    condition + " in " + sqlType,
		source:  likesWith(sqlType, values...),
		advice:  []string{`column "x": `, "a filter or a label"},
		newKeys: settings{"where": condition},
		want:    "1>7",
		ids:     "integer",
	}
}

// keyCase is a table without a key. Each row is a page of its own, so a wrong key would skip rows.
func keyCase(name string, keys settings, advice string) remedyCase {
	return remedyCase{
		name: name,
		source: "CREATE TABLE TABLE_ (u INT, n INT, x INT, f FLOAT)\n" +
			"INSERT INTO TABLE_ VALUES (2, 7, NULL, 1), (1, 8, NULL, 1), (1, 7, NULL, 1)",
		keys:        keys.with(settings{"ignore_columns": "x,f"}),
		importFlags: []string{"--batch", "1"},
		advice:      []string{advice},
		newKeys:     settings{"key_columns": "u,n"},
		want:        "1>7 1>8 2>7",
		ids:         "integer",
	}
}

// latestRows returns the condition that the reference gives for a history.
func latestRows(table string) string {
	return fmt.Sprintf("x = 0 AND NOT EXISTS (SELECT 1 FROM %[1]s l "+
		"WHERE l.u = %[1]s.u AND l.n = %[1]s.n AND l.id > %[1]s.id)", table)
}

func tableRemedies(scheme string) []remedyCase {
	const textIDs = "CREATE TABLE TABLE_ (id INT PRIMARY KEY, u VARCHAR(9), n VARCHAR(9))\nINSERT INTO TABLE_ VALUES "
	cases := []remedyCase{
		selectorCase("SMALLINT", "x = 0", "0", "1", "1"),
		selectorCase("BIGINT", "x = 0", "0", "2", "3"),
		selectorCase("TIMESTAMP NULL", "x IS NULL", "NULL", "'2024-02-01'", "'2024-02-02'"),
		selectorCase("VARCHAR(9)", "x = 'it''s'", "'it''s'", "'no'", "'no'"),
		{
			name: "history",
			source: likesWith("INT", "0", "0") + "\nINSERT INTO TABLE_ (id, u, n, x) VALUES (3, 2, 7, 1)\n" +
				"CREATE VIEW latest_TABLE_ AS SELECT id, u, n, x FROM TABLE_ " +
				"WHERE id IN (SELECT MAX(id) FROM TABLE_ GROUP BY u, n)",
			advice:  []string{`column "x": "0", "1"`},
			newKeys: settings{"where": "x=0", "table": "latest_TABLE_", "key_columns": "id"},
			want:    "1>7",
		},
		{
			name:    "history with a condition",
			source:  likesWith("INT", "0", "0") + "\nINSERT INTO TABLE_ (id, u, n, x) VALUES (3, 2, 7, 1)",
			keys:    settings{"where": "x=0"},
			advice:  []string{"id=2 of", "and id=3 of", "NOT EXISTS in the key where", "with a view"},
			newKeys: settings{"where": latestRows("TABLE_")},
			want:    "1>7",
			ids:     "integer",
		},
		{
			name:    "later row that cancels nothing",
			source:  likesWith("INT", "0", "0") + "\nINSERT INTO TABLE_ (id, u, n, x) VALUES (3, 2, 7, 1)",
			keys:    settings{"where": "x=0"},
			advice:  []string{"duplicates: first"},
			newKeys: settings{"duplicates": "first"},
			want:    "1>7 2>7",
			ids:     "integer",
		},
		keyCase("no key", nil, "name the columns that identify a row in key_columns"),
		keyCase("repeated key", settings{"key_columns": "u"}, "name columns that together are unique"),
		keyCase("NULL in the key", settings{"key_columns": "u,x"}, "choose other columns"),
		keyCase("inexact key", settings{"key_columns": "f"}, "use an integer, VARCHAR or UUID column"),
		{
			name:    "harmless column",
			source:  likesWith("VARCHAR(9)", "'web'", "'app'"),
			advice:  []string{`column "x": "web", "app"`},
			newKeys: settings{"ignore_columns": harmlessColumns + ",x"},
			want:    "1>7 2>7",
		},
		{
			name:    "seconds",
			source:  likesWith("BIGINT", "1500000000"),
			keys:    settings{"columns": "src=u,dst=n,time=x"},
			advice:  []string{"are in 1970", "time_s"},
			newKeys: settings{"columns": "src=u,dst=n,time_s=x"},
			want:    "1>7@2017-07-14T02:40:00",
		},
		{
			name:    "date as text",
			source:  likesWith("VARCHAR(20)", "'4.3.2020'"),
			keys:    settings{"columns": "src=u,dst=n,time=x", "time_zone": "UTC"},
			advice:  []string{"the key time_format"},
			newKeys: settings{"time_format": "%d.%m.%Y"},
			want:    "1>7@2020-03-04T00:00:00",
		},
		{
			name:    "JSON",
			source:  textIDs + `(1, '"1"', '"7"'), (2, '2', '"7"'), (3, '3', '7')`,
			advice:  []string{"have a wrapper", "id_wrapper"},
			newKeys: settings{"id_wrapper": "json"},
			want:    "1>7 2>7 3>7",
		},
		{
			name:    "padding",
			source:  textIDs + `(1, '1   ', '7     '), (2, '200 ', '7     ')`,
			advice:  []string{"have a wrapper", "id_wrapper"},
			newKeys: settings{"id_wrapper": []string{"rpad:6", "rpad:4"}},
			want:    "1>7 200>7",
		},
	}

	if scheme == "postgres" {
		return append(cases,
			selectorCase("BOOLEAN", "x = true", "true", "false", "false"),
			selectorCase("BIT(1)", "x = '0'", "B'0'", "B'1'", "B'1'"),
			remedyCase{
				name:    "CHAR",
				source:  strings.ReplaceAll(textIDs, "VARCHAR", "CHAR") + "(1, '1', '7'), (2, '123456789', '7')",
				advice:  []string{"have a wrapper", "id_wrapper"},
				newKeys: settings{"id_wrapper": "rpad:9"},
				want:    "123456789>7 1>7",
			})
	}
	return append(cases,
		selectorCase("BIT(1)", "x = 0", "b'0'", "b'1'", "b'1'"),
		selectorCase("ENUM('0', '1')", "x = '1'", "'1'", "'0'", "'0'"),
		selectorCase("DATETIME", "x = '0000-00-00 00:00:00'", "'0000-00-00'", "'2024-02-01'", "'2024-02-02'"),
		selectorCase("VARCHAR(20)", `x = 'App\\Post'`, `'App\\Post'`, `'App\\Photo'`, `'App\\Photo'`),
		remedyCase{
			name:    "name in double quotes, which is a string",
			source:  likesWith("INT", "0", "1", "1"),
			keys:    settings{"where": `"x" = 0`},
			advice:  []string{`column "x": "0", "1"`},
			newKeys: settings{"where": "x=0"},
			want:    "1>7",
		})
}

func TestRemediesForTablesGiveRightEdges(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			forEachRemedy(t, tableRemedies(scheme), func(t *testing.T, c remedyCase, addr, edgeType string) {
				s.exec("root", "shop", strings.Split(strings.ReplaceAll(c.source, "TABLE_", edgeType), "\n")...)
				c.newKeys = replaceInValues(c.newKeys, "TABLE_", edgeType)

				table := settings{"urls": s.url(s.account(), "shop"), "table": edgeType, "columns": "src=u,dst=n"}
				table["ignore_columns"] = harmlessColumns
				c.followLive(t, addr, edgeType, table.with(edgeSettings(edgeType)).with(c.keys))
			})
			t.Run("unreadable columns", func(t *testing.T) { testUnreadableColumns(t, s) })
			t.Run("superseded rows", func(t *testing.T) { testSupersededRows(t, s) })
			t.Run("kinds", func(t *testing.T) { testKindsInOneTable(t, s) })
			t.Run("odd logins", func(t *testing.T) { testOddLoginsInTable(t, s) })
			t.Run("rare values", func(t *testing.T) { testRareValuesInTable(t, s) })
			if scheme == "mysql" {
				t.Run("shards", func(t *testing.T) { testRareValuesInShards(t, s) })
			}
		})
	}
}

// Ignored columns must not break an import, whatever their types and the account's privileges.
func testUnreadableColumns(t *testing.T, s *databaseServer) {
	s.exec("root", "shop", "CREATE TABLE odd (u INT PRIMARY KEY, n INT, j JSON, p POINT, f FLOAT, d DECIMAL(9, 2))",
		"INSERT INTO odd VALUES (1, 7, '{}', POINT(1, 2), 0.1, 1), (2, 7, '{}', POINT(1, 2), 0.1, 1)")
	password := "'" + strings.ReplaceAll(clitest.SourcePassword, "'", "''") + "'"
	create := map[string]string{"mysql": "IDENTIFIED BY", "postgres": "PASSWORD"}[s.scheme]
	s.exec("root", "shop", "CREATE USER narrow "+create+" "+password, "GRANT SELECT (u, n) ON odd TO narrow")

	_, addr := clitest.StartFake(t)
	source := settings{"table": "odd"}
	clitest.Run(likesArgs(t, s, "import", addr, source)...).
		Expect(t, clitest.ExitFailed, `column "j": "{}"`, `column "p"`, `column "f": "0.1"`, `column "d": "1.00"`)
	clitest.Run(likesArgs(t, s, "import", addr, source.with(settings{"ignore_columns": "j,p,f,d"}))...).Expect(t, 0)

	_, addr = clitest.StartFake(t)
	source["urls"] = s.url("narrow", "shop")
	clitest.Run(likesArgs(t, s, "import", addr, source)...).
		Expect(t, clitest.ExitFailed, "may not read all", "ignore_columns: '*'")
	source["ignore_columns"] = "*"
	wantNoWarning(t, clitest.Run(likesArgs(t, s, "import", addr, source)...))
	wantOutput(t, 0, "no differences", likesArgs(t, s, "verify", addr, source)...)
}

func TestImportListsUnmappedColumnsOfParquet(t *testing.T) {
	t.Parallel()
	type like struct {
		Src, Dst int64
		Valid    bool
		Tags     []string
	}
	var file bytes.Buffer
	if err := parquet.Write(&file, []like{{1, 7, true, nil}, {2, 7, false, []string{"a", "b"}}}); err != nil {
		t.Fatal(err)
	}

	_, addr := clitest.StartFake(t)
	c := remedyCase{
		advice: []string{`column "Valid": "true", "false"`, `column "Tags"`},
		remedy: "--where Valid=true --ignore-columns Tags",
		want:   "1>7",
	}
	c.follow(t, addr, "like", append([]string{"edges", clitest.WriteTempFile(t, file.String())}, edgeFlags("like")...))
}

// undated is how storedEdges shows the time of an edge from Redis that has none.
const undated = "@1970-01-02T00:00:00"

var redisRemedies = []remedyCase{
	{
		name:    "members",
		source:  `SADD KEY:1 "7" "8"` + "\nSADD KEY:2 7",
		keys:    settings{"set": "PATTERN"},
		advice:  []string{"have a wrapper", "id_wrapper"},
		newKeys: settings{"id_wrapper": "json"},
		want:    "1>7" + undated + " 1>8" + undated + " 2>7" + undated,
	},
	{
		name:    "fastjson",
		source:  "SADD KEY:1 7L 8L",
		keys:    settings{"set": "PATTERN"},
		advice:  []string{"have a wrapper", "id_wrapper"},
		newKeys: settings{"id_wrapper": "{id}L"},
		want:    "1>7" + undated + " 1>8" + undated,
	},
	{
		name:    "key names",
		source:  `SADD KEY:"1" 7` + "\nSADD KEY:1 8\nSADD KEY:2 7",
		keys:    settings{"set": "PATTERN"},
		advice:  []string{"have a wrapper", "id_wrapper"},
		newKeys: settings{"id_wrapper": "json"},
		want:    "1>7" + undated + " 1>8" + undated + " 2>7" + undated,
	},
	{
		name:    "key names of bitmaps",
		source:  `SETBIT KEY:"1" 7 1`,
		keys:    settings{"bitmap": "PATTERN"},
		advice:  []string{"have a wrapper", "id_wrapper"},
		newKeys: settings{"id_wrapper": "json"},
		want:    "1>7" + undated,
	},
	{
		name:    "hash fields with types",
		source:  `HSET KEY:1 ["java.lang.Long",7] 1500000000 8 1500000000`,
		keys:    settings{"hash": "PATTERN"},
		advice:  []string{"have a wrapper", "id_wrapper"},
		newKeys: settings{"id_wrapper": `["java.lang.Long",{id}]`},
		want:    "1>7@2017-07-14T02:40:00 1>8@2017-07-14T02:40:00",
	},
	{
		name:    "Java serialization and milliseconds",
		source:  "ZADD KEY:1 1500000000 \xac\xed\x00\x05t\x00\x017",
		keys:    settings{"zset": "PATTERN", "score": "ms"},
		advice:  []string{"have a wrapper", "id_wrapper", "are in 1970"},
		newKeys: settings{"id_wrapper": "java-string", "score": "s"},
		want:    "1>7@2017-07-14T02:40:00",
	},
	{
		name:    "scores that are not times",
		source:  "ZADD KEY:1 1 7 1 8",
		keys:    settings{"zset": "PATTERN"},
		advice:  []string{"none for other values"},
		newKeys: settings{"score": "none", "ignore_columns": "value"},
		want:    "1>7" + undated + " 1>8" + undated,
	},
	{
		name:    "canceled likes in a hash",
		source:  "HSET KEY:1 7 1 8 0 9 0",
		keys:    settings{"hash": "PATTERN", "score": "none"},
		advice:  []string{"where: value=VALUE", `column "value": "1", "0"`},
		newKeys: settings{"where": "value=1"},
		want:    "1>7" + undated,
	},
	{
		name:    "downvotes in a sorted set",
		source:  "ZADD KEY:1 0.1 7 -1 8",
		keys:    settings{"zset": "PATTERN", "score": "none"},
		advice:  []string{`"0.1"`},
		newKeys: settings{"where": "value=0.1"},
		want:    "1>7" + undated,
	},
	{
		name:    "milliseconds",
		source:  "ZADD KEY:1 1500000000000 7",
		keys:    settings{"zset": "PATTERN"},
		advice:  []string{"ms for milliseconds"},
		newKeys: settings{"score": "ms"},
		want:    "1>7@2017-07-14T02:40:00",
	},
	{
		name:    "harmless scores",
		source:  "ZADD KEY:1 1 7 2 8",
		keys:    settings{"zset": "PATTERN", "score": "none"},
		advice:  []string{"ignore_columns: value"},
		newKeys: settings{"ignore_columns": "value"},
		want:    "1>7" + undated + " 1>8" + undated,
	},
}

func TestRemediesForRedisGiveRightEdges(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	forEachRemedy(t, redisRemedies, func(t *testing.T, c remedyCase, addr, edgeType string) {
		s.Run("FLUSHALL") // A sample has random keys of the whole database.
		s.Run(strings.Split(strings.ReplaceAll(c.source, "KEY", edgeType), "\n")...)

		source := replaceInValues(c.keys, "PATTERN", edgeType+":{user}=user:"+edgeType+":note")
		c.followLive(t, addr, edgeType, source.with(settings{"urls": "redis://" + s.Addr}))
	})
}

func TestRemedyForExpiringKeysOmitsTheirEdges(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SADD likes:1 7", "SADD likes:2 7", "EXPIRE likes:2 100000")
	run := func(source settings) (_ clitest.Result, edges string) {
		_, addr := clitest.StartFake(t)
		r := clitest.Run(redisArgs(t, "import", s, addr,
			source.with(settings{"set": "likes:{user}=user:like:note"}))...)
		return r, storedEdges(t, addr, "like")
	}

	r, _ := run(nil)
	r.Expect(t, clitest.ExitFailed, "expiring: keep", "expiring: skip")
	if _, got := run(settings{"expiring": "keep"}); got != "1>7"+undated+" 2>7"+undated {
		t.Errorf("got the edges %q, want those of both keys", got)
	}
	if _, got := run(settings{"expiring": "skip"}); got != "1>7"+undated {
		t.Errorf("got the edges %q, want only that of the key without a TTL", got)
	}
}

const viewsSchema = `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: note}]`

func TestMetricDoesNotInheritTTLOfKey(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SET views:1 5", "SET views:2 6 EX 100000")

	for expiring, want := range map[string]string{
		"keep": "note:1,views,,5,,,,, note:2,views,,6,,,,,",
		"skip": "note:1,views,,5,,,,,",
	} {
		addr := clitest.StartWithSchema(t, viewsSchema)
		source := settings{"counter": "views:{note}=note:views", "expiring": expiring}
		r := clitest.Run(redisArgs(t, "import", s, addr, source)...)
		r.Expect(t, 0)

		rows := strings.Fields(clitest.Run("export", "counters", "--addr", addr).Stdout)[1:]
		slices.Sort(rows)
		if strings.Join(rows, " ") != want {
			t.Errorf("expiring: %s: got %q, want %q", expiring, rows, want)
		}
	}
}

func TestImportDoesNotMakePermanentCounterExpire(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SET quota:1 3 EXAT 4533710400")
	addr := clitest.StartWithSchema(t, viewsSchema)
	clitest.MustRun(t, "counter", "incr", "--key", "quota:1", "--addr", addr)

	args := redisArgs(t, "import", s, addr, settings{"counter": "quota:*"})
	clitest.Run(args...).Expect(t, clitest.ExitFailed, "delete that counter")

	clitest.MustRun(t, "counter", "delete", "--key", "quota:1", "--addr", addr)
	clitest.Run(args...).Expect(t, 0)
	got := clitest.Run("counter", "get", "--key", "quota:1", "--linearizable", "--addr", addr).Stdout
	if !strings.Contains(got, "2113-09-01") {
		t.Errorf("got %q, want the expiry of the key", got)
	}
}

func TestRemediesForCountersGiveRightValues(t *testing.T) {
	t.Parallel()
	// check runs a command line without the remedy, and then one with it.
	check := func(t *testing.T, wrong, advice, right string) {
		addr := clitest.StartWithSchema(t, "vertices: [{name: note, ids: string, metrics: [{name: views}]}]\n"+
			"edges: [{name: link, from: note, to: note}]")
		flags := " --addr " + addr + " --progress-file " + filepath.Join(t.TempDir(), "p")
		clitest.Run(strings.Fields(wrong+flags)...).Expect(t, clitest.ExitFailed, advice)
		clitest.Run(strings.Fields(right+flags)...).Expect(t, 0)

		want := counterValues{"note:7,views,": 5, "note:8,views,": 6}
		want.check(t, right, clitest.MustRun(t, "export", "counters", "--addr", addr))
	}
	checkSource := func(t *testing.T, source settings, advice string, remedy settings) {
		check(t, "migrate import "+source.file(t), advice, "migrate import "+source.with(remedy).file(t))
	}

	t.Run("files", func(t *testing.T) {
		const flags = " --columns vertex_id=note,value=n --vertex-type note --metric views"
		for _, c := range []struct{ text, advice, remedy string }{
			{"note,n\n\"7  \",5\n\"8  \",6\n", "have a wrapper", "--id-wrapper rpad:3"},
			{"note,n\n7,2\n8,6\n7,3\n", "--duplicates sum", "--duplicates sum"},
			{"note,n\n7,5\n8,6\n7,3\n", "--duplicates first", "--duplicates first"},
			{"note,n\n7,2\n8,6\n7,5\n", "last", "--duplicates last"},
			{"note,kind,n\n7,1,5\n8,1,6\n9,2,1\n", `column "kind"`, "--where kind=1"},
		} {
			command := "import counters " + clitest.WriteTempFile(t, c.text) + flags
			check(t, command, c.advice, command+" "+c.remedy)
		}
	})

	t.Run("redis", func(t *testing.T) {
		redis := clitest.StartRedis(t)
		redis.Run(`SET views:"7" 5`, "SET views:8 6")
		source := settings{"urls": "redis://" + redis.Addr, "counter": "views:{note}=note:views"}
		checkSource(t, source, "have a wrapper", settings{"id_wrapper": "json"})
	})

	t.Run("postgres", func(t *testing.T) {
		db := startPostgres(t)
		db.exec("root", "shop", "CREATE TABLE views (note CHAR(4), kind INT, n INT, PRIMARY KEY (note, kind))",
			"INSERT INTO views VALUES ('7', 1, 5), ('8', 1, 6), ('9', 2, 1)",
			"CREATE TABLE daily AS SELECT * FROM (VALUES (1, 7, 2), (2, 7, 3), (3, 8, 6)) v (id, note, n)",
			"CREATE VIEW sums AS SELECT note AS id, note, SUM(n) AS n FROM daily GROUP BY note")

		views := settings{
			"urls": db.url("root", "shop"), "table": "views", "vertex_type": "note",
			"columns": "vertex_id=note,metric:views=n",
		}
		checkSource(t, views, "have a wrapper", settings{"where": "kind=1", "id_wrapper": "rpad:4"})

		daily := views.with(settings{"table": "daily", "key_columns": "id"})
		checkSource(t, daily, "a view that sums", settings{"table": "sums"})
	})
}

func testSupersededRows(t *testing.T, s *databaseServer) {
	addr := clitest.StartWithSchema(t, migrationSchema)
	superseded := settings{"table": "superseded", "where": "x = 0"}
	run := func(source settings) clitest.Result {
		return clitest.Run(likesArgs(t, s, "import", addr, superseded.with(source))...)
	}

	// User 1 has liked the note again after a soft delete, and user 2 has done so in a history.
	s.exec("root", "shop", "CREATE TABLE superseded (id INT PRIMARY KEY, u BIGINT, n BIGINT, x INT)",
		"INSERT INTO superseded VALUES (1, 1, 7, 1), (2, 1, 7, 0), (3, 2, 7, 0), (4, 2, 7, 1), (5, 2, 7, 0)")
	run(nil).Expect(t, 0)

	s.exec("root", "shop", "INSERT INTO superseded VALUES (6, 3, 7, 0), (7, 3, 7, 1)")
	run(nil).Expect(t, clitest.ExitFailed, "id=6 of", "and id=7 of", "only the latest row", "duplicates: first")
	if got := storedEdges(t, addr, "like"); got != "1>7 2>7" {
		t.Errorf("got the edges %q, want those of users 1 and 2", got)
	}
	run(settings{"duplicates": "first"}).Expect(t, 0)

	// A like is canceled in the table of the next year.
	s.exec("root", "shop", "CREATE TABLE history_2024 (id INT PRIMARY KEY, u BIGINT, n BIGINT, x INT)",
		"CREATE TABLE history_2025 (id INT PRIMARY KEY, u BIGINT, n BIGINT, x INT)",
		"INSERT INTO history_2024 VALUES (1, 1, 8, 0), (2, 2, 8, 0)",
		"INSERT INTO history_2025 VALUES (1, 1, 8, 1), (2, 3, 8, 0)")
	run(settings{"table": "history_*", "tables": 2}).
		Expect(t, clitest.ExitFailed, "history_2024 and id=1 of", "only the latest row")
}

// Article 7 and comment 7 are different things, so a row of one cannot cancel a row of the other.
func testKindsInOneTable(t *testing.T, s *databaseServer) {
	create := func(table, key string) {
		s.exec("root", "shop",
			"CREATE TABLE "+table+" (id INT PRIMARY KEY, u BIGINT, n BIGINT, kind INT, saved INT, seq INT, "+key+")",
			"INSERT INTO "+table+" VALUES (1, 1, 7, 1, 1, 1), (2, 1, 7, 2, 1, 2), (3, 2, 7, 1, 0, 3), "+
				"(4, 2, 7, 2, 1, 4), (5, 3, 8, 1, 1, 5)")
	}
	addr := clitest.StartWithSchema(t, migrationSchema)
	args := func(command string, source settings, flags ...string) []string {
		favorites := settings{"where": "kind = 1 AND saved = 1", "ignore_columns": "seq"}
		return append(likesArgs(t, s, command, addr, favorites.with(source)), flags...)
	}

	// These keys allow several versions of one favorite.
	create("versions", "UNIQUE (u, n, kind, seq)")
	create("unkeyed", "UNIQUE (seq)")
	for _, source := range []settings{
		{"table": "versions"},
		{"table": "versions", "where": "kind = 1 AND saved = 1 AND seq > 0"},
		{"table": "unkeyed"},
		{"table": "unkeyed", "where": "kind = 1 AND saved = 1 AND seq IN (1, 5)"},
	} {
		clitest.Run(args("import", source)...).Expect(t, clitest.ExitFailed, "id=1 of", "and id=2 of")
	}

	create("foot_1", "UNIQUE (u, n, kind)")
	source := settings{"table": "foot_1"}
	clitest.Run(args("import", source)...).
		Expect(t, clitest.ExitFailed, "the rows id=1 of", "may still cancel the first", "add duplicates: first")
	source["duplicates"] = "first"
	clitest.Run(args("import", source)...).Expect(t, 0)
	if got := storedEdges(t, addr, "like"); got != "1>7 3>8" {
		t.Errorf("got the edges %q, want the favorite articles of users 1 and 3", got)
	}
	wantOutput(t, 0, "no differences", args("verify", source)...)
	wantOutput(t, 0, "no differences", args("verify", source, "--full")...)

	// A key says nothing about the rows of another table.
	create("foot_2", "UNIQUE (u, n, kind)")
	s.exec("root", "shop", "UPDATE foot_2 SET u = u + 10")
	shards := settings{"table": "foot_*", "tables": 2}
	clitest.Run(args("import", shards, "--dry-run")...).Expect(t, clitest.ExitFailed, "different kinds")
	s.exec("root", "shop", "INSERT INTO foot_2 VALUES (6, 3, 8, 1, 0, 6)")
	clitest.Run(args("import", shards, "--dry-run")...).Expect(t, clitest.ExitFailed, "foot_1 and id=6 of")
}
