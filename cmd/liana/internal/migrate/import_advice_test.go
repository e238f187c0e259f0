package migrate_test

import (
	"fmt"
	"maps"
	"regexp"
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
		{ofNotes, views, clitest.ExitFailed,
			[]string{"vertex_id=note_id,value=views --duplicates sum", `line 2: "503"`}, "key="},
		{ofNotes + " --header", views, clitest.ExitFailed, []string{"vertex_id=note_id,value=views"}, "key="},
		{ofNotes + " --columns key=note_id,value=views", views, clitest.ExitUsage, []string{byVertex}, "key="},
		{edges, "post-id,user\n1,5\n", clitest.ExitFailed, []string{"src=user,dst=post-id", `line 2: "1", "5"`},
			"time="},
		{edges, "post-id,user,at\n1,5,2024-01-01\n", clitest.ExitFailed, []string{"src=user,dst=post-id,time=at"}, ""},
		{edges, `{"who":1,"what":{"id":5}}`, clitest.ExitFailed, []string{"src=who,dst=what.id", `"5", "1"`}, ""},
		{edges, "user_id,post_id\nann,5\n", clitest.ExitFailed, []string{"still fails", "ids: string"}, "--columns"},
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

// offeredCommand returns the first command in a refusal that has all the given texts, or "".
func offeredCommand(stderr string, texts ...string) string {
	for line := range strings.Lines(stderr) {
		command, found := strings.CutPrefix(line, "  liana ")
		command = strings.TrimSuffix(command, "\n")
		if found && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(command, text) }) {
			return command
		}
	}
	return ""
}

// shapedFile has the shape of a file that someone has published.
type shapedFile struct {
	name, header string
	// row returns line i, and what it should import in the notation of storedEdges, or "".
	row func(i int) (line, want string)
	// ids and options are added to the vertex types and to the edge type.
	ids, options string
	// meaning lists the texts by which the user recognizes the right command, and adaptation is what they add to it.
	meaning    []string
	adaptation string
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
		meaning: []string{"src=uid,dst=item_id,time=real_time", "--where like=1"},
	},
	{
		name:   "ratings with typed names",
		header: "user_id:token\titem_id:token\trating:float\ttimestamp:float\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d\t%d\t%d\t880000000", i%40, i, 1+i%5),
				edgeIf(i%5 >= 3, "%d>%d@1997-11-20T04:26:40", i%40, i)
		},
		meaning:    []string{"--where rating:float=5"},
		adaptation: " --where rating:float=4",
	},
	{
		name: "votes without a header",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d,%d,%d", 1-i%7/6*2, i/10, 1000+i), fmt.Sprintf("%d>%d", 1000+i, i/10)
		},
		options: ", labels: one",
		meaning: []string{"--columns label,dst,src", "--label up=1,down=-1"},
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
		meaning: []string{"--where interaction_type=LIKE", "--duplicates first"},
	},
	{
		name:   "followers",
		header: "id,tweet_date,screen_name,follower\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d,2014-04-29 13:00:00 -0500,star%[1]d,fan%d", 17000+i/5, i),
				fmt.Sprintf("fan%d>star%d@2014-04-29T18:00:00", i, 17000+i/5)
		},
		ids:     ", ids: string",
		meaning: []string{"src=follower,dst=screen_name"},
	},
	{
		name:    "friends",
		header:  "personID\tfriendID\r\n",
		row:     func(i int) (string, string) { return fmt.Sprintf("%d\t%d\r", i/9, i), fmt.Sprintf("%d>%d", i/9, i) },
		meaning: []string{"src=personID,dst=friendID"},
	},
	{
		name:   "ambiguities that hide each other",
		header: "who's it,what,type,ts\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%dL,b'%d',%s,%d", i%200, i%50, []string{"thumbs up", "undo"}[i/200], 1500000000+i/200),
				edgeIf(100 <= i && i < 200, "%d>%d@2017-07-14T02:40:00", i, i%50)
		},
		ids:     ", ids: string",
		meaning: []string{"dst=what", "type=thumbs up", "--duplicates newest"},
	},
	{
		name:   "type that is not an edge type",
		header: "user_id,note_id,type\n",
		row: func(i int) (string, string) {
			return fmt.Sprintf("%d,7,%s", i, []string{"LIKE", "VIEW"}[i%2]), edgeIf(i%2 == 0, "%d>7", i)
		},
		meaning: []string{"--where type=LIKE"},
	},
	{
		name: "indentation",
		row: func(i int) (string, string) {
			id := strings.Repeat("a", i%20) + fmt.Sprint(i)
			return "    " + id + ",7", id + ">7"
		},
		ids:     ", ids: string",
		meaning: []string{"--id-wrapper '    {id}'"},
	},
}

// The first attempt has only the types. The second is a command from its error, which a shell has split.
func TestFilesTakeTwoAttempts(t *testing.T) {
	t.Parallel()
	for _, f := range shapedFiles {
		t.Run(f.name, func(t *testing.T) {
			addr := clitest.StartWithSchema(t, fmt.Sprintf("vertices: [{name: user%[1]s}, {name: note%[1]s}]\n"+
				"edges: [{name: like, from: user, to: note%s}]", f.ids, f.options))
			text, want := f.generate()
			refused := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text))...)
			refused.Expect(t, clitest.ExitFailed, "nothing was written")

			for _, unwanted := range []string{"--header=false", "lpad"} {
				if offeredCommand(refused.Stderr, unwanted) != "" {
					t.Errorf("unwanted %q in:\n%s", unwanted, refused.Stderr)
				}
			}

			// Every command can succeed, and not only the right one.
			for line := range strings.Lines(refused.Stderr) {
				if command := offeredCommand(line); command != "" {
					clitest.RunVerbatim(commands.Config{}, shellWords(t, command+" --dry-run")...).Expect(t, 0)
				}
			}
			if got := storedEdges(t, addr, "like"); got != "" {
				t.Fatalf("the first attempt wrote %s", got)
			}

			command := offeredCommand(refused.Stderr, f.meaning...)
			if command == "" {
				t.Fatalf("no command has %q:\n%s", f.meaning, refused.Stderr)
			}
			clitest.RunVerbatim(commands.Config{}, shellWords(t, command+f.adaptation)...).Expect(t, 0)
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

func TestCounterFileTakesTwoAttempts(t *testing.T) {
	t.Parallel()
	addr := clitest.StartWithSchema(t, "vertices: [{name: video, ids: string, metrics: [{name: views}]}]\n"+
		"edges: [{name: link, from: video, to: video}]")
	text, want := ",标题,地址,作者,得分,播放数,投币数,点赞数\n", counterValues{}
	for i := range 100 {
		text += fmt.Sprintf("%d,视频 %[1]d,v/%[1]d,作者%d,0,%d,%d,%d\n", i, i%80, 90000+i, 500+i, 7000+i)
		want[fmt.Sprintf("video:v/%d,views,", i)] = int64(90000 + i)
	}
	args := []string{"import", "counters", clitest.WriteTempFile(t, text), "--addr", addr, "--vertex-type", "video"}

	refused := clitest.Run(append(args, "--metric", "views")...)
	command := offeredCommand(refused.Stderr, "vertex_id=地址,value=播放数")
	if command == "" {
		t.Fatalf("the right command is missing:\n%s", refused.Stderr)
	}
	clitest.RunVerbatim(commands.Config{}, shellWords(t, command)...).Expect(t, 0)
	want.check(t, command, clitest.MustRun(t, "export", "counters", "--addr", addr))

	wantOutput(t, 0, "existing 100", append(args, "--columns", "vertex_id=地址,metric:views=播放数")...)
	clitest.Run(append(args, "--columns", "vertex_id=地址,metric:views=播放数,metric:coins=投币数")...).
		Expect(t, clitest.ExitUsage, "once for each")
}

func TestOfferedCommandKeepsFlagsAndReadsStandardInput(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	text := gzipText(t, "1;7;NULL\n2;7;x\n"+strings.Repeat("3;8;x\n", 100_000))
	refused := clitest.RunWith(commands.Config{Stdin: strings.NewReader(text)},
		clitest.ImportArgs(addr, "-", "--columns", "src,dst,-", "--null", "", "--delimiter", ";")...)

	command := offeredCommand(refused.Stderr, "--where 3=NULL")
	if command == "" {
		t.Fatalf("the right command is missing:\n%s", refused.Stderr)
	}
	clitest.RunVerbatim(commands.Config{Stdin: strings.NewReader(text)}, shellWords(t, command)...).Expect(t, 0)
	if got := storedEdges(t, addr, "like"); got != "1>7" {
		t.Errorf("got %q, want 1>7", got)
	}
}

func TestConditionDoesNotChangeOtherAmbiguities(t *testing.T) {
	t.Parallel()
	_, addr := clitest.StartFake(t)
	text := "src,dst,liked,city,device\n"
	for i := range 200 { // Few cities remain among the likes, and only one device.
		text += fmt.Sprintf("%d,7,%t,%d,%s\n", i, i%50 == 0, 1+i%100, []string{"web", "app"}[i%2])
	}

	ambiguousColumns := func(flags ...string) string {
		r := clitest.Run(clitest.ImportArgs(addr, clitest.WriteTempFile(t, text), flags...)...)
		return strings.Join(regexp.MustCompile(`column "\w+":`).FindAllString(r.Stderr, -1), " ")
	}
	before, after := ambiguousColumns(), ambiguousColumns("--where", "liked=true")
	if before != `column "liked": column "device":` || after != `column "device":` {
		t.Errorf("got ambiguities about %s without the condition, and about %s with it", before, after)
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
