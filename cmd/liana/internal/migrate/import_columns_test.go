package migrate_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// Users follow the advice in an error literally, so it must fit the file and the flags.
func TestImportErrorsGiveAdviceThatFits(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	const (
		views    = "note_id,day,views\n503,2024-01-01,10\n503,2024-01-02,7\n"
		ofNotes  = "counters --vertex-type note --metric views"
		edges    = "edges --edge-type like --from user --to note"
		byVertex = "--columns vertex_id=NAME,value=NAME"
		byEnds   = "--columns src=NAME,dst=NAME"
	)
	for _, c := range []struct {
		command, text string
		code          int
		want          []string
		unwanted      string
	}{
		{
			"counters --header", views, clitest.ExitUsage,
			[]string{byVertex + " --vertex-type TYPE --metric METRIC", "key=NAME", `line 2: "503"`}, "",
		},
		{
			"counters", "note_id,count\n503,1\n", clitest.ExitUsage,
			[]string{byVertex + " --vertex-type TYPE", `line 2: "503"`}, "",
		},
		{ofNotes, views, clitest.ExitUsage, []string{byVertex, `line 2: "503"`}, "key="},
		{ofNotes + " --header", views, clitest.ExitUsage, []string{byVertex}, "key="},
		{ofNotes + " --columns key=note_id,value=views", views, clitest.ExitUsage, []string{byVertex}, "key="},
		{edges, "post-id,user\n1,5\n", clitest.ExitUsage, []string{byEnds, `line 2: "1", "5"`}, "src=user"},
		{edges, "post-id,user,at\n1,5,2024-01-01\n", clitest.ExitUsage, []string{byEnds}, "time=at"},
		{edges, `{"who":1,"what":{"id":5}}`, clitest.ExitUsage, []string{`"what.id"`, `"5", "1"`}, "src=who"},
		{edges, "user_id,post_id\nann,5\n", clitest.ExitUsage, []string{byEnds}, ""},
		{edges, "src,dst\nann,5\n", clitest.ExitFailed, []string{"ids: string"}, ""},
		{"edges", "src,type,dst,time,properties\nuser:1,like,note:2,86400000000,\n", 0, nil, "unit"},
	} {
		r := clitest.Run(strings.Fields("import " + c.command + " --addr " + addr + " " + clitest.WriteTempFile(t,
			c.text))...)
		t.Run(c.command, func(t *testing.T) {
			r.Expect(t, c.code, c.want...)
			if c.unwanted != "" && strings.Contains(r.Stderr, c.unwanted) {
				t.Errorf("unwanted %q in:\n%s", c.unwanted, r.Stderr)
			}
		})
	}
}

// shapedFile has the shape of a file that someone has published.
type shapedFile struct {
	name, header string
	// row returns line i, and what it should import in the notation of storedEdges, or "".
	row func(i int) (line, want string)
	// ids and options are added to the vertex types and to the edge type.
	ids, options string
	// flags describe the file, apart from the columns in ignored.
	flags   string
	ignored []string
}

func (f shapedFile) generate() (text string, want []string) {
	text = f.header
	for i := range 300 {
		line, imported := f.row(i)
		text += line + "\n"
		if imported != "" {
			want = append(want, imported)
		}
	}
	slices.Sort(want)
	return text, want
}

// edgeIf formats an edge if it should be imported.
func edgeIf(counts bool, format string, args ...any) string {
	if !counts {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

var shapedFiles = []shapedFile{
	{
		name:   "views with many columns",
		header: "Unnamed: 0,uid,user_city,item_id,author_id,channel,finish,like,music_id,seconds,real_time,H,date\n",
		row: func(i int) (string, string) {
			liked := i%50 == 40
			return fmt.Sprintf("%d,%d,%d.0,%d,%d,%d,%d,%d,%d.0,%d,2019-10-28 %02d:55:10,%[11]d,2019-10-28",
					3*i, 100+i, i%90, 5000+7*i, 900+i%120, i%61/20, i%3/2, map[bool]int{true: 1}[liked], 20+i%70,
					4+i%9, i%24),
				edgeIf(liked, "%d>%d@2019-10-28T%02d:55:10", 100+i, 5000+7*i, i%24)
		},
		flags: "--columns src=uid,dst=item_id,time=real_time --where like=1",
		ignored: []string{
			"Unnamed: 0", "user_city", "author_id", "channel", "finish", "music_id", "seconds", "H", "date",
		},
	},
	{
		name:   "ratings with typed names",
		header: "user_id:token\titem_id:token\trating:float\ttimestamp:float\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d\t%d\t%d\t880000000", i%40, i, 1+i%5),
				edgeIf(i%5 >= 3, "%d>%d@1997-11-20T04:26:40", i%40, i)
		},
		flags: "--columns src=user_id:token,dst=item_id:token,time_s=timestamp:float " +
			"--where rating:float=5 --where rating:float=4",
	},
	{
		name: "votes without a header",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d,%d,%d", 1-i%7/6*2, i/10, 1000+i), fmt.Sprintf("%d>%d", 1000+i, i/10)
		},
		options: ", labels: one",
		flags:   "--columns label,dst,src --label up=1,down=-1",
	},
	{
		name:   "likes, shares and comments",
		header: "user_id,post_id,interaction_type,timestamp,platform,content,sentiment\n",
		row: func(i int) (string, string) {
			kinds := []string{"LIKE,%s,,,", "SHARE,%s,Mail,,", "COMMENT,%s,,Text " + fmt.Sprint(i) + ",good"}
			kind := kinds[i/200+i/250]
			return fmt.Sprintf("U%03d,P%03d,"+kind, i%200, i%50, fmt.Sprintf("2023-10-0%dT11:00:00", 1+i/200)),
				edgeIf(i < 200, "U%03d>P%03d@2023-10-01T11:00:00", i, i%50)
		},
		ids:     ", ids: string",
		flags:   "--columns src=user_id,dst=post_id,time=timestamp --where interaction_type=LIKE --duplicates first",
		ignored: []string{"platform", "content", "sentiment"},
	},
	{
		name:   "followers",
		header: "id,tweet_date,screen_name,follower\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d,2014-04-29 13:00:00 -0500,star%[1]d,fan%d", 17000+i/5, i),
				fmt.Sprintf("fan%d>star%d@2014-04-29T18:00:00", i, 17000+i/5)
		},
		ids:     ", ids: string",
		flags:   "--columns src=follower,dst=screen_name,time=tweet_date",
		ignored: []string{"id"},
	},
	{
		name:   "friends",
		header: "personID\tfriendID\r\n",
		row:    func(i int) (string, string) { return fmt.Sprintf("%d\t%d\r", i/9, i), fmt.Sprintf("%d>%d", i/9, i) },
		flags:  "--columns src=personID,dst=friendID",
	},
	{
		name:   "ambiguities that hide each other",
		header: "who's it,what,type,ts\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%dL,b'%d',%s,%d", i%200, i%50, []string{"thumbs up", "undo"}[i/200], 1500000000+i/200),
				edgeIf(100 <= i && i < 200, "%d>%d@2017-07-14T02:40:00", i, i%50)
		},
		ids: ", ids: string",
		flags: `--columns "src=who's it,dst=what,time_s=ts" --where 'type=thumbs up' --duplicates newest ` +
			`--id-wrapper '{id}L' --id-wrapper "b'{id}'"`,
	},
	{
		name:   "type that is not an edge type",
		header: "user_id,note_id,type\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d,7,%s", i, []string{"LIKE", "VIEW"}[i%2]), edgeIf(i%2 == 0, "%d>7", i)
		},
		flags: "--columns src=user_id,dst=note_id --where type=LIKE",
	},
	{
		name: "indentation",
		row: func(i int) (string, string) {
			id := strings.Repeat("a", i%20) + fmt.Sprint(i)
			return `"    ` + id + `",7`, id + ">7"
		},
		ids:   ", ids: string",
		flags: "--id-wrapper '    {id}'",
	},
}

func TestFilesAreRefusedUntilEveryColumnIsNamed(t *testing.T) {
	t.Parallel()
	for _, f := range shapedFiles {
		t.Run(f.name, func(t *testing.T) {
			addr := clitest.StartWithSchema(t, fmt.Sprintf("vertices: [{name: user%[1]s}, {name: note%[1]s}]\n"+
				"edges: [{name: like, from: user, to: note%s}]", f.ids, f.options))
			text, want := f.generate()
			file := clitest.WriteTempFile(t, text)
			r := clitest.Run(clitest.ImportArgs(addr, file)...)
			if r.Code == 0 || strings.Contains(r.Stderr, "liana import edges "+file) {
				t.Errorf("got exit code %d, want a refusal without a command:\n%s", r.Code, r.Stderr)
			}

			run := func(ignored []string) clitest.Result {
				flags := append(shellWords(t, f.flags), "--ignore-columns", strings.Join(ignored, ","))
				return clitest.Run(clitest.ImportArgs(addr, file, flags...)...)
			}
			for i, name := range f.ignored {
				run(slices.Delete(slices.Clone(f.ignored), i, i+1)).
					Expect(t, clitest.ExitFailed, fmt.Sprintf("column %q: ", name))
			}
			if got := storedEdges(t, addr, "like"); got != "" {
				t.Fatalf("a refused import wrote %s", got)
			}

			run(f.ignored).Expect(t, 0)
			if got := storedEdges(t, addr, "like"); got != strings.Join(want, " ") {
				t.Errorf("got %s\nwant %s", got, want)
			}

			if f.options != "" {
				exported := clitest.MustRun(t, "export", "edges", "--addr", addr)
				up, down := strings.Count(exported, `"up"`), strings.Count(exported, `"down"`)
				if up != 258 || down != 42 {
					t.Errorf("got %d upvotes and %d downvotes, want 258 and 42", up, down)
				}
			}
		})
	}
}

func TestCounterFileIsRefusedUntilEveryColumnIsNamed(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, "vertices: [{name: video, ids: string, metrics: [{name: views}]}]\n"+
		"edges: [{name: link, from: video, to: video}]")
	text, want := ",标题,地址,作者,得分,播放数,投币数,点赞数\n", counterValues{}
	for i := range 100 {
		text += fmt.Sprintf("%d,视频 %[1]d,v/%[1]d,作者%d,0,%d,%d,%d\n", i, i%80, 90000+i, 500+i, 7000+i)
		want[fmt.Sprintf("video:v/%d,views,", i)] = int64(90000 + i)
	}
	args := []string{"import", "counters", clitest.WriteTempFile(t, text), "--addr", addr, "--vertex-type", "video"}

	clitest.Run(append(args, "--metric", "views")...).Expect(t, clitest.ExitUsage, "vertex_id=NAME,value=NAME")

	args = append(args, "--columns", "vertex_id=地址,metric:views=播放数")
	clitest.Run(args...).Expect(t, clitest.ExitFailed, `column "1": "0", "1", "2", "3", "4", ...`, `column "得分": "0"`)
	wantOutput(t, 0, "created 100", append(args, "--ignore-columns", "1,标题,作者,得分,投币数,点赞数")...)
	want.check(t, "the import", clitest.MustRun(t, "export", "counters", "--addr", addr))

	clitest.Run(append(args, "--columns", "vertex_id=地址,metric:views=播放数,metric:coins=投币数")...).
		Expect(t, clitest.ExitUsage, "once for each")
}

func TestDashDoesNotIgnoreColumnOfStandardInput(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	text := gzipText(t, "1;7;NULL\n2;7;x\n"+strings.Repeat("3;8;x\n", 100_000))
	run := func(flags ...string) clitest.Result {
		flags = append(flags, "--columns", "src,dst,-", "--null", "", "--delimiter", ";")
		args := clitest.ImportArgs(addr, "-", flags...)
		return clitest.RunWith(commands.Config{Stdin: strings.NewReader(text)}, args...)
	}

	run().Expect(t, clitest.ExitFailed, `column "3": "NULL", "x"`)
	run("--where", "3=NULL", "--duplicates", "first").Expect(t, 0)
	if got := storedEdges(t, addr, "like"); got != "1>7" {
		t.Errorf("got %q, want 1>7", got)
	}
}

// The values of a column never excuse it, and no flag but one that names it does.
func TestOnlyItsNameAccountsForColumn(t *testing.T) {
	t.Parallel()
	f, addr := clitest.StartFake(t)
	lateLine := strings.Repeat(`{"src":1,"dst":7,"meta":{"app":1}}`+strings.Repeat(" ", 3000)+"\n", 100)
	for _, c := range []struct{ text, flags, column string }{
		{"src,dst,x\n1,7,0\n2,7,0\n", "", "x"},
		{"x,src,dst\n1,1,7\n2,2,7\n3,3,7\n", "", "x"},
		{"src,dst,x\n1,7,2024-01-01\n2,7,2024-01-02\n", "--columns src=src,dst=dst", "x"},
		{"src,dst,x\n1,7,10.0.0.1\n", "--policy skip --allow-damaged --duplicates first --id-wrapper none", "x"},
		{"src,dst,x\n1,7,0\n", "--ignore-columns *,all,-,3", "x"},
		{"src,dst,x\n1,7,0\n", "--columns src,dst,-", "x"},
		{"src,dst,x\n1,7,0\n", "--columns src=src,dst=dst,label:=x", "x"},
		{"src,dst,x,x.y\n1,7,0,0\n", "--ignore-columns x", "x.y"},
		{"src,dst,liked,device\n1,7,true,web\n2,7,false,app\n", "--where liked=true", "device"},
		{"1,7\n2,7,0\n", "--columns src,dst,- --delimiter , --policy skip", "3"},
		{`{"src":1,"dst":7,"meta":{"app":1,"gone":true}}`, "--ignore-columns meta.app", "meta.gone"},
		{lateLine + `{"src":2,"dst":7,"meta":{"gone":true}}`, "--ignore-columns meta.app", "meta.gone"},
		{lateLine + `{"src":2,"dst":7,"gone":{"at":5}}`, "--ignore-columns meta", "gone"},
	} {
		args := clitest.ImportArgs(addr, clitest.WriteTempFile(t, c.text), strings.Fields(c.flags)...)
		clitest.Run(args...).Expect(t, clitest.ExitFailed, fmt.Sprintf("column %q: ", c.column), "a filter or a label")

		named := clitest.Run(append(args, "--dry-run", "--ignore-columns", c.column)...)
		if strings.Contains(named.Stderr, "nothing was written") {
			t.Errorf("%.80q is refused although %s is named:\n%s", c.text, c.column, named.Stderr)
		}
	}
	if f.Size() != 0 {
		t.Errorf("the refused imports wrote %d edges", f.Size())
	}
}

func TestSampleValuesAreBounded(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	text := "src,dst,text\n"
	for i := range 1000 {
		text += fmt.Sprintf("%d,7,\x1b%[1]d%s\n", i, strings.Repeat("x", 500))
	}

	r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text))...)
	r.Expect(t, clitest.ExitFailed, `column "text": "\x1b0xxx`, `xxx", ...`)
	if len(r.Stderr) > 2000 {
		t.Errorf("got an error of %d bytes:\n%s", len(r.Stderr), r.Stderr)
	}
}

// A row whose value has no label is invalid, but it can still cancel a vote.
func TestLabelValuesInHistory(t *testing.T) {
	t.Parallel()
	n := startLabelNode(t)
	command := "import edges --no-resume --columns src,dst,label,time_s --duplicates newest " +
		clitest.WriteTempFile(t, "1,7,0,1500000001\n1,7,1,1500000000\n2,7,-1,1500000000\n")

	n.RunOn("first", command+" --label up=1,down=1").Expect(t, clitest.ExitUsage, "distinct values")
	n.RunOn("last", command+" --label up=1,down=-1").Expect(t, clitest.ExitFailed, `the value "0" is not listed`)
	n.RunOn("first", command+" --label up=1,down=-1 --where 3!=0").Expect(t, 0)
	want := map[string]string{"user:2 note:7": `1500000000000000 ["down"]`}
	if got := liveEdges(n, "first"); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
