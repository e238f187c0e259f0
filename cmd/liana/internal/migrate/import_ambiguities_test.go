package migrate_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// storedEdges returns the sorted edges of a type as "src>dst@time". It omits a time in the last day.
func storedEdges(t *testing.T, addr, edgeType string) string {
	t.Helper()
	var edges []string
	for line := range strings.Lines(clitest.MustRun(t, "export", "edges", "--edge-type", edgeType,
		"--file-format", "jsonl", "--addr", addr)) {
		var e struct {
			Src, Dst struct{ ID string }
			Time     int64 `json:",string"`
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		text := e.Src.ID + ">" + e.Dst.ID
		if at := time.UnixMicro(e.Time).UTC(); time.Since(at) > 24*time.Hour {
			text += "@" + at.Format("2006-01-02T15:04:05.999999")
		}
		edges = append(edges, text)
	}
	slices.Sort(edges)
	return strings.Join(edges, " ")
}

const votesFile = "user_id,note_id,direction,time\n1,502,true,2024-01-02 00:00:00\n2,502,false,2024-01-01 00:00:00\n" +
	"3,502,false,2024-01-03 00:00:00\n3,502,true,2024-01-01 00:00:00\n"

// ambiguityCases lists files and the attempts to import them. All but the last attempt must write nothing.
var ambiguityCases = []struct {
	name, text string
	stringIDs  bool        // the file has IDs that are not integers
	attempts   [][2]string // flags, and text in the error or notices
	want       string
}{
	{"hyphens", "note-id,user\np1,ann\np2,bob\n", true,
		[][2]string{{"--columns src,dst", `the header calls it "note-id"`}, {"", "dst=note-id,src=user"}},
		"ann>p1 bob>p2"},
	{"unknown hyphens", "post-id,user\n1,5\n", false,
		[][2]string{{"", "it is unclear which"}, {"--columns src=user,dst=post-id", ""}}, "5>1"},
	{"unknown header", "what,who\n1,5\n", false,
		[][2]string{{"--policy skip", "could be a header or data"}, {"--header --columns dst,src", ""}}, "5>1"},
	{
		"no header", "ann,p1\nbob,p2\n", true,
		[][2]string{{"", "line 1: user:ann TYPE note:p1"}, {"--header=false", ""}}, "ann>p1 bob>p2",
	},
	{
		"other order", "dst,src\n900112,5\n", false,
		[][2]string{{"--columns src,dst", "the header calls it"}, {}}, "5>900112",
	},
	{
		"spaces", "11,\" 21\"\n12,\" 22\"\n", true,
		[][2]string{{"", "have a wrapper"}, {"--id-wrapper none", ""}},
		"11> 21 12> 22",
	},
	{"unknown time", "user_id,note_id,liked_at\n1,501,2024-03-01T10:00:00+09:00\n", false, [][2]string{
		{"", `column "liked_at": "2024-03-01T10:00:00+09:00"`},
		{"--columns src=user_id,dst=note_id,time=liked_at", ""},
	}, "1>501@2024-03-01T01:00:00"},
	{"votes", votesFile, false, [][2]string{
		{"", `column "direction": "true", "false"`}, {"--where direction=true", "lines 4 and 5 are the same edge"},
		{"--where direction=TRUE --duplicates newest", "matches none of the 4 rows"},
		{"--where way=true", "its columns are"},
		{"--where direction=true --duplicates newest", "skipping 1 row that other rows supersede"},
	}, "1>502@2024-01-02T00:00:00"},
	{
		"all upvotes", votesFile, false,
		[][2]string{{"--where direction!=false --where user_id!=1 --duplicates first", ""}},
		"3>502@2024-01-01T00:00:00",
	},
	{"kind and status", "user,note,kind,status,time\n1,9,article,like,2024-01-01\n1,9,comment,like,2024-02-01\n" +
		"3,9,article,like,2024-02-01\n3,9,article,unlike,2024-03-01\n", false, [][2]string{
		{"--where kind=article --where status=like", "also give it the role dst_type"},
		{"--columns dst_type=kind", "list all roles"},
		{"--where kind=article --where status=like --duplicates newest --to note=article " +
			"--columns src=user,dst=note,time,dst_type=kind", ""},
	}, "1>9@2024-01-01T00:00:00"},
	{"vote without a time", "1,2,up,2024-01-01\n1,2,down,\n", false, [][2]string{
		{"--columns src,dst,-,time --where 3=up --duplicates newest", "line 2 could cancel"},
		{"--columns src,dst,-,time --where 3=up --duplicates first", ""},
	}, "1>2@2024-01-01T00:00:00"},
	{"JSON", `{"src":1,"dst":2,"up":true,"time":"2024-01-01"}` + "\n" +
		`{"src":1,"dst":3,"up":false,"time":"2024-01-01"}`, false,
		[][2]string{{"", `column "up"`}, {"--where up=true", ""}}, "1>2@2024-01-01T00:00:00"},
	{"float seconds", "source,target,rating,timestamp\n51,52,3,1500000001.25\n52,53,-2,1500000042.71234\n",
		false, [][2]string{
			{"", `column "rating"`}, {"--ignore-columns rating", "the times are in 1970"},
			{"--columns src=source,dst=target,time_s=timestamp --ignore-columns rating", ""},
		}, "51>52@2017-07-14T02:40:01.25 52>53@2017-07-14T02:40:42.71234"},
	{"milliseconds", "User.id|Note.id|creationDate\n7000000000031|900000000102|1330837567089\n", false, [][2]string{
		{"", "the times are in 1970"}, {"--columns src=User.id,dst=Note.id,time_ms=creationDate", ""},
	}, "7000000000031>900000000102@2012-03-04T05:06:07.089"},
	{"one time in milliseconds", "1,2,1330837567089\n1,3,2024-01-01\n1,4,2024-01-01\n", false, [][2]string{
		{"--columns src,dst,time", "line 1: time: the time 1970-01-16"}, {"--columns src,dst,time --allow-1970", ""},
	}, "1>2@1970-01-16T09:40:37.567089 1>3@2024-01-01T00:00:00 1>4@2024-01-01T00:00:00"},
	{"MySQL", "user_id,photo_id,created_at\n61,900104,\"2022-02-03 04:05:06\"\n", false, [][2]string{
		{"", "it is unclear which"}, {"--columns src,dst,time", "no time zone; assuming UTC"},
	}, "61>900104@2022-02-03T04:05:06"},
	{
		"PostgreSQL", "id,user_id,note_id,created_at\n1,71,900106,2024-06-07 08:09:10.123456+00\n", false,
		[][2]string{{"", `column "id"`}, {"--ignore-columns id", ""}}, "71>900106@2024-06-07T08:09:10.123456",
	},
	{"SNAP", "# Directed graph\n# FromNodeId\tToNodeId\n0\t11\n12\t0\n", false, [][2]string{{}}, "0>11 12>0"},
	{"UUIDs", "user_id,note_id\n3f2b8c1e-0000-4000-8000-00000000a001,64b000000000000000000a01\n", true, [][2]string{{}},
		"3f2b8c1e-0000-4000-8000-00000000a001>64b000000000000000000a01"},
}

func TestImportStopsAtAmbiguitiesUntilFlagsResolveThem(t *testing.T) {
	t.Parallel()
	for ids, mode := range map[string]string{"": "online", ", ids: string": "bulk"} {
		schema := fmt.Sprintf("vertices: [{name: user%[1]s}, {name: note%[1]s}]\nedges:\n", ids)
		for i := range ambiguityCases {
			schema += fmt.Sprintf("- {name: e%d, from: user, to: note}\n", i)
		}
		addr := clitest.StartWithSchema(t, schema)
		for i, c := range ambiguityCases {
			if c.stringIDs && ids == "" {
				continue
			}
			name, edgeType := clitest.WriteTempFile(t, c.text), fmt.Sprint("e", i)
			for j, attempt := range c.attempts {
				r := clitest.Run(strings.Fields(fmt.Sprintf(
					"import edges %s --edge-type %s --from user --to note --no-resume --yes --mode %s --addr %s %s",
					name, edgeType, mode, addr, attempt[0]))...)
				last, want := j == len(c.attempts)-1, ""
				if last {
					want = c.want
				}
				got := storedEdges(t, addr, edgeType)
				if got != want || (r.Code == 0) != last ||
					!strings.Contains(r.Stderr, strings.Replace(attempt[1], "TYPE", edgeType, 1)) {
					t.Errorf("%s, %s, %q: exit code %d and edges %q, want %q and %q in:\n%s",
						c.name, mode, attempt[0], r.Code, got, want, attempt[1], r.Stderr)
				}
			}
		}
	}
}

func TestImportThatCorrectsTimesNeedsDuplicatesFlag(t *testing.T) {
	_, addr := clitest.StartFake(t)
	name := clitest.WriteTempFile(t, "user_id,note_id,liked_at\n1,501,2024-03-01\n2,501,2024-03-02\n")
	run := func(flags string) clitest.Result {
		return clitest.Run(clitest.ImportArgs(addr, name,
			strings.Fields("--columns src=user_id,dst=note_id"+flags)...)...)
	}
	run(" --ignore-columns liked_at").Expect(t, 0)
	run(",time=liked_at").Expect(t, clitest.ExitFailed, "2 of the first 2 edges already exist", "--duplicates last",
		"line 2: user:1 like note:501  2024-03-01")
	run(",time=liked_at --duplicates last").Expect(t, 0)
	run(",time=liked_at").Expect(t, 0)
	if got, want := storedEdges(t, addr, "like"), "1>501@2024-03-01T00:00:00 2>501@2024-03-02T00:00:00"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestImportNewestMatchesModel(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t,
		"vertices: [{name: user}]\nedges: [{name: online, from: user, to: user, symmetric: true}, "+
			"{name: bulk, from: user, to: user, symmetric: true}]")
	type vote struct {
		day int
		up  bool
	}
	rng, newest, text := rand.New(rand.NewPCG(1, 2)), map[string]vote{}, ""
	for range 300 {
		a, b, v := rng.IntN(10), rng.IntN(10)+10, vote{1 + rng.IntN(5), rng.IntN(2) == 0}
		if edge := fmt.Sprintf("%d>%d", a, b); v.day >= newest[edge].day {
			newest[edge] = v
		}
		if rng.IntN(2) == 0 {
			a, b = b, a
		}
		text += fmt.Sprintf("%d,%d,2024-01-0%d,%t\n", a, b, v.day, v.up)
	}
	maps.DeleteFunc(newest, func(_ string, v vote) bool { return !v.up })
	edges := slices.Sorted(maps.Keys(newest))
	for _, mode := range []string{"bulk", "online"} {
		if mode == "online" { // Of two stored edges, only the older one is replaced.
			for i, at := range []string{"2023-01-01", "2024-01-09"} {
				src, dst, _ := strings.Cut(edges[i], ">")
				clitest.MustRun(t, "edge", "add", "user:"+src, mode, "user:"+dst, "--time", at, "--addr", addr)
			}
			newest[edges[1]] = vote{9, true}
		}
		args := strings.Fields(fmt.Sprintf("import edges %s --edge-type %s --yes --mode %[2]s --from user --to user "+
			"--columns src,dst,time,- "+
			"--where 4=true --duplicates newest --batch 7 --addr %s", clitest.WriteTempFile(t, text+"bad\n"), mode,
			addr))
		clitest.Run(args...).Expect(t, clitest.ExitFailed, "line 301")
		if mode == "bulk" {
			wantEdges(t, addr, mode, nil)
		}
		clitest.Run(append(args, "--policy", "skip")...).Expect(t, clitest.ExitPartial, "line 301")
		var want []string
		for _, edge := range edges {
			want = append(want, fmt.Sprintf("%s@2024-01-0%dT00:00:00", edge, newest[edge].day))
		}
		slices.Sort(want)
		if storedEdges(t, addr, mode) != strings.Join(want, " ") {
			t.Errorf("%s: got %s\nwant %s", mode, storedEdges(t, addr, mode), want)
		}
	}
}

func TestImportCountersWithSeveralRows(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t,
		"vertices: [{name: user}, {name: note, metrics: [{name: views}]}]\nedges: [{name: like, from: user, to: note}]")
	const text = "note_id,day,views\n503,2024-01-01,10\n9,2024-01-01,1\n0503,2024-01-02,7\n"
	args := func(name, flags string) []string {
		return strings.Fields("import counters " + name +
			" --columns vertex_id=note_id,value=views --vertex-type note --metric views " +
			"--ignore-columns day --addr " + addr + flags)
	}
	name := clitest.WriteTempFile(t, text)
	clitest.Run(args(name, "")...).Expect(t, clitest.ExitFailed, "lines 2 and 4 set the same counter",
		"--duplicates sum", "line 2: note:503 views = 10")
	clitest.RunWith(commands.Config{Stdin: strings.NewReader(text)}, args("-", "")...).
		Expect(t, clitest.ExitFailed, "set the same counter")
	clitest.Run(args(clitest.WriteTempFile(t, text+"9,x,9223372036854775807\n"), " --duplicates sum")...).
		Expect(t, clitest.ExitFailed,
			"does not fit")
	for _, c := range [][2]string{
		{" --dry-run --duplicates sum", "0"}, {" --duplicates sum", "17"}, {" --duplicates sum", "17"},
		{" --duplicates first", "10"},
		{" --duplicates last", "7"}, {" --where day=2024-01-01", "10"},
	} {
		clitest.MustRun(t, args(name, c[0])...)
		got := clitest.RunJSON(t, new(lianav1.GetCounterResponse), "counter", "get", "note:503", "views",
			"--linearizable", "--addr", addr)
		if fmt.Sprint(got.Counters[0].Value) != c[1] {
			t.Errorf("%s: got %v, want %s", c[0], got, c[1])
		}
	}
}

// oddTexts are values that some file format or detection rule could take for something else.
var oddTexts = []string{
	"NULL", `\N`, "null", "NaN", "0", "007", "-1", "1e3", "1.0", " ", " a", "a ", "\t", "\r", "\n", "\r\n",
	"a\r", "\r\r\r\r", ",", ",,,,", ";", "|", "::", ":",
	`"`, `""`, `"a"`, `'`, `\`, `a\`, `\\`, `\n`, `\.`, "#", "# a", "%", "sep=;", "{", `{"a":1}`, "[", "<",
	"\x00", "a\x00b\x00", "\x1a", "\x7f", "\ufeff",
	"\ufeffa", "\ufffd", "\u2028", "\u0085", "é", "e\u0301", "\U0001f600", "\U0010ffff", "user:7", "tag:",
	"1.31164E+18", "#NAME?", `\ud83d`, "src", "src,type,dst,time,properties",
	"PAR1", "=1+1", "a.b", strings.Repeat("é", 128), strings.Repeat("\x00", 256), strings.Repeat(`"`, 256),
	strings.Repeat("\r", 256),
}

// The expected values are those that were sent to the API, so a fault in the export cannot hide one in the import.
func TestEverythingTheAPIAcceptsSurvivesExportAndImport(t *testing.T) {
	t.Parallel()
	const schema = "vertices: [{name: user, ids: string, metrics: [{name: visits}]}, {name: note}, {name: tag, " +
		"ids: string}]\n" +
		"edges: [{name: like, from: user, to: [note, tag]}]"
	ctx, from := t.Context(), clitest.StartWithSchema(t, schema)
	connect := func(addr string) *client.Client {
		c, err := client.New(client.Config{Addrs: []string{addr}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c.Linearizable()
	}
	var edges []client.Mutation
	var counters []*lianav1.SetCounterRequest
	times := []int64{1, 999_999, graph.StartOf1971, 1_700_000_000_123_456, time.Now().Add(4 * time.Minute).UnixMicro()}
	values := []int64{0, -1, math.MinInt64, math.MaxInt64, 1<<53 + 1}
	expiries := []int64{0, graph.StartOf10000 - 1, time.Date(2300, 1, 1, 0, 0, 0, 1000, time.UTC).UnixMicro()}
	for i, text := range append(slices.Clone(oddTexts), "\xff", "\xff\xfe\x00",
		strings.Repeat("\xe9", graph.MaxCounterKey)) {
		counters = append(counters, &lianav1.SetCounterRequest{
			Counter: &lianav1.CounterRef{BinaryKey: []byte(text)}, Value: values[i%5], ExpireAt: expiries[i%3],
		})
		if !utf8.ValidString(text) {
			continue
		}
		user, at := client.V("user", text), time.UnixMicro(times[i%5]).UTC()
		counters = append(counters, &lianav1.SetCounterRequest{
			Counter: &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: "user", Id: text}, Metric: "visits"},
			Value:   values[(i+1)%5],
		})
		properties := map[string]string{text: text, "empty": ""}
		if i == 0 {
			properties = map[string]string{"p": strings.Repeat("\x01", graph.MaxProps-4)}
		}
		edges = append(edges,
			client.Mutation{
				Op: client.Add,
				Edge: client.Edge{
					Src: user, Type: "like", Dst: client.V("tag", text), Time: at, Properties: properties,
				},
			},
			client.Mutation{
				Op: client.Add,
				Edge: client.Edge{
					Src: user, Type: "like", Dst: client.V("note", fmt.Sprint(uint64(i%2)*graph.MaxID)), Time: at,
				},
			})
	}
	source := connect(from)
	if _, err := source.MutateEdges(ctx, edges, client.Allow1970()); err != nil {
		t.Fatal(err)
	}
	for _, c := range counters {
		if _, err := lianav1.NewCountersClient(source.Conn()).Set(ctx, c); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range [][2]string{{"csv", "online"}, {"csv", "bulk"}, {"jsonl", "online"}, {"parquet", "bulk"}} {
		addr := clitest.StartWithSchema(t, schema)
		copied := connect(addr)
		for i, c := range counters[:20] { // The import must replace these values and expiration times.
			old := &lianav1.SetCounterRequest{Counter: c.Counter, Value: -5}
			if c.Counter.Vertex == nil && i%4 < 2 {
				old.ExpireAt = time.Now().Add(time.Hour).UnixMicro()
			}
			if _, err := lianav1.NewCountersClient(copied.Conn()).Set(ctx, old); err != nil {
				t.Fatal(err)
			}
		}
		for kind, flags := range map[string][]string{"edges": {"--yes", "--mode", c[1]}, "counters": nil} {
			name := filepath.Join(t.TempDir(), kind)
			clitest.MustRun(t, "export", kind, "--file-format", c[0], "--file", name, "--addr", from)
			got := importJSON(t, 0, append([]string{"import", kind, name, "--addr", addr}, flags...)...)
			want := map[string]int{"edges": len(edges), "counters": len(counters)}[kind]
			if got.Created+got.Overwritten != uint64(want) {
				t.Errorf("%s: got %+v, want %d %s", c, got, want, kind)
			}
		}
		for _, want := range edges {
			got, err := copied.GetEdge(ctx, want.Edge)
			if err != nil || !got.Time.Equal(want.Edge.Time) || !maps.Equal(got.Properties, want.Edge.Properties) {
				t.Errorf("%s: got %q, %v; want %q", c, got, err, want.Edge)
			}
		}
		for _, want := range counters {
			resp, err := lianav1.NewCountersClient(copied.Conn()).Get(ctx,
				&lianav1.GetCounterRequest{
					Counter: want.Counter, Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
				})
			if err != nil {
				t.Fatal(err)
			}
			if got := resp.Counters[0]; !got.Exists || got.Value != want.Value || got.ExpireAt != want.ExpireAt {
				t.Errorf("%s: got %v, want %v", c, got, want)
			}
		}
	}
}
