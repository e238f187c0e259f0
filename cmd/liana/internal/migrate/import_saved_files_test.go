package migrate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// These tests have files as people and spreadsheets save them.

const savedFilesSchema = `vertices:
  - {name: user}
  - {name: account, ids: string}
  - {name: page, ids: string, metrics: [{name: views}]}
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 90d, utc_offset: "+08:00"}}]}
edges:
  - {name: like, from: user, to: note}
  - {name: star, from: account, to: note}
  - {name: visit, from: user, to: note, ttl: 3650d}
  - {name: rating, from: user, to: note, labels: one, allowed_labels: [0.5, 1, 1.5]}`

const (
	importLikes = "import edges FILE --edge-type like --from user --to note "
	importStars = "import edges FILE --edge-type star --from account --to note "
	importPages = "import counters FILE --vertex-type page --metric views --columns vertex_id=page,value=views "
	importDays  = "import counters FILE --vertex-type note --metric views --columns vertex_id=note,day=day,value=views "
)

// savedFiles is a node with savedFilesSchema.
type savedFiles struct {
	t    *testing.T
	addr string
}

func startSavedFiles(t *testing.T) savedFiles {
	t.Parallel()
	return savedFiles{t, clitest.StartWithSchema(t, savedFilesSchema)}
}

// run runs a command, in which FILE is a file with the given text. A tilde stands for a space within an argument.
func (s savedFiles) run(command, text string) clitest.Result {
	args := strings.Fields(strings.Replace(command, "FILE", clitest.WriteTempFile(s.t, text), 1))
	for i, arg := range args {
		args[i] = strings.ReplaceAll(arg, "~", " ")
	}
	return clitest.Run(append(args, "--addr", s.addr)...)
}

// want checks that a command prints a number as a word of its own.
func (s savedFiles) want(command, want string) {
	s.t.Helper()
	if got := s.run(command, ""); !slices.Contains(strings.Fields(got.Stdout), want) {
		s.t.Errorf("%s: got %q and the error %q, want %q", command, got.Stdout, got.Stderr, want)
	}
}

// refuses checks that an import and its dry run fail with the given texts, and that the cluster stays as it was.
func (s savedFiles) refuses(command, text string, stderr ...string) {
	s.t.Helper()
	export := func() string { return s.run("export edges", "").Stdout + s.run("export counters", "").Stdout }
	before := export()

	got := s.run(command, text)
	if got.Code == 0 || got.Code == clitest.ExitPartial {
		s.t.Fatalf("%s: got the exit code %d, want a failure: %s", command, got.Code, got.Stdout)
	}
	got.Expect(s.t, got.Code, stderr...)

	if s.run(command+" --dry-run", text).Code == 0 {
		s.t.Errorf("%s: the dry run has succeeded", command)
	}
	if after := export(); after != before {
		s.t.Errorf("%s: the failed import has changed the data from\n%s\nto\n%s", command, before, after)
	}
}

func TestFileIsCheckedBeforeTheFirstWrite(t *testing.T) {
	s := startSavedFiles(t)
	var likes strings.Builder
	for user := range 3000 {
		fmt.Fprintf(&likes, "%d,1\n", user)
	}

	for _, flags := range []string{"", "--mode bulk --yes"} {
		s.refuses(importLikes+flags, likes.String()+"x,1\n1,y\n",
			"nothing was written", "line 3001: src", "line 3002: dst")
	}
	s.run(importLikes+"--policy skip", likes.String()+"x,1\n").Prints(t, clitest.ExitPartial, "created 3000")
}

func TestSumIsWrittenWholeOrNotAtAll(t *testing.T) {
	s := startSavedFiles(t)
	const command = importPages + "--ignore-columns day --duplicates sum --add old "
	file := func(second string) string { return "page,day,views\n/a,1,800\n" + second + "\n/a,3,900\n" }

	for _, policy := range []string{"stop", "skip"} {
		for _, bad := range []string{`/a,2,"1,234"`, "/a,2,1,234", "undefined,2,1234"} {
			s.refuses(command+"--policy "+policy, file(bad), "nothing was written", "line 3", "all of its rows")
		}
	}

	s.run(command+"--where page!=undefined", file("/a,2,1234\nundefined,2,5")).Expect(t, 0)
	s.want("counter get page:/a views", "2934")
}

func TestEncodingIsDecidedOnce(t *testing.T) {
	s := startSavedFiles(t)

	// In GBK, the first two names are also valid UTF-8.
	const twoNames, thirdName = "\xd0\xa1\xc7\xbf,1\r\n\xd2\xb6\xc6\xbd,1\r\n", "\xd5\xc5\xc8\xfd"
	const file = "account,note\r\n" + twoNames + thirdName + ",1\r\n"
	for _, flags := range []string{"", "--policy skip"} {
		s.refuses(importStars+flags, file, "not valid UTF-8", `gb18030 (Chinese, including GBK): "张三"`)
	}
	s.refuses(importStars, "account,note,\n"+thirdName+",1,\n", "not valid UTF-8")
	s.refuses(importStars+"--columns src=用户,dst=笔记", "\xd3\xc3\xbb\xa7,\xb1\xca\xbc\xc7\r\nann,2\r\n",
		"not valid UTF-8")
	s.refuses(importStars+"--ignore-columns by", "account,note,by\n\xd0\xa1\xc7\xbf,1,"+thirdName+"\n",
		"not valid UTF-8")

	s.run(importStars+"--encoding gb18030", file).Prints(t, 0, "created 3")
	s.run("edge list note:1 star --in", "").Prints(t, 0, "小强", "叶平", "张三")

	// The encoding does not matter if all values that are used are ASCII.
	s.run(importStars+"--ignore-columns by", "account,note,by\nann,2,"+thirdName+"\n").Prints(t, 0, "created 1")
	s.run(importStars+"--encoding utf-8 --policy skip", "account,note\né,3\n\xe9,3\n").
		Prints(t, clitest.ExitPartial, "created 1")
}

func TestWhatASpreadsheetAddsStopsTheImport(t *testing.T) {
	s := startSavedFiles(t)
	const totals = "page,views\nTotal,175\n/b,100\n/c,50\n/d,25\n"
	s.refuses(importPages, totals, "row of totals", "--where 'page!=Total'")
	s.refuses(importPages, "page,views\n/b,100\n/c,50\nAll pages,150\n", "row of totals", "--where 'page!=All pages'")
	s.refuses(importPages, "page,views\n/b,100\n/c,50\n,150\n", "row of totals", "--where 'page!='")
	s.refuses(importPages, "page,views\n/a,10\n/b,25\nBlog Total,35\n/c,4\n", "--where 'page!=Blog Total'")
	s.refuses(importPages+"--policy skip", "page,views\n/a,10\nSumme,58\nStand: 9.1.2027,\n", "--where 'page!=Summe'")
	s.refuses(importPages, "page;views\n/a;12.000\n/b;1 234\n", `"12.000" has thousands`, `"1 234" has thousands`)
	s.refuses(importDays+"--time-zone +08:00", "note,day,views\n3,46390,5\n", "format the column as dates")
	s.refuses(importStars, "account,note\nann,1\nbob,1\n合计,2\n", "row of totals")
	s.refuses(importDays+"--time-zone +08:00", "note,day,views\n3,"+daysAgoInChina(1)+",5\nTotal,,5\n", "row of totals")
	s.refuses("import counters FILE --vertex-type note --metric views --columns vertex_id=note,value=views",
		"note,views\n3,100\n4,50\nTotal,150\n", "--where 'note!=Total'")

	s.run(importPages+"--where page!=Total", totals).Prints(t, 0, "created 3")
	s.run(importPages, "page,views\n/1,1\n/2,2\n/3,3\n").Prints(t, 0, "created 3")
	s.run(importStars+"--allow-damaged", "account,note\ntotal,1\n").Prints(t, 0, "created 1")

	const rounded = "user,note\n1,1311640123456780000\n2,1311640987654320000\n"
	s.refuses(importLikes, rounded, "kept only 15 digits")
	s.refuses(importLikes+"--policy skip", rounded, "kept only 15 digits")
	s.refuses(importLikes, rounded+"3,1311641555123456789\n", "kept only 15 digits")
	s.run(importLikes, rounded+"3,1311641555123456789\n4,1311641555123456790\n").Prints(t, 0, "created 4")
}

func TestEmptySpaceIsNotData(t *testing.T) {
	s := startSavedFiles(t)
	for i, c := range []struct{ file, flags string }{
		{file: "user,note,\n1,N,\n2,N,\n"},
		{file: "user,note,\n1,N\n2,N\n"},
		{file: "user,note\n1,N,\n2,N,\n"},
		{file: "1,N,\n2,N,\n"},
		{file: ",user,,note\n,1,,N\n,2,,N\n"},
		{file: "user, note\n1, N\n2, \"N\" \n"},
		{file: "user,note\n1,N\n  \n , \n2,N\n"},
		{"user,note,status\n1,N,active\n2,N,active \n3,N,canceled \n4,N,\"canceled \"\n", "--where status!=canceled"},
	} {
		note := fmt.Sprint(100 + i)
		s.run(importLikes+c.flags, strings.ReplaceAll(c.file, "N", note)).Prints(t, 0, "read 2 = created 2")
		s.want("edge count note:"+note+" like --in", "2")
	}

	// An export keeps the spaces of its IDs.
	s.run("edge add account:ann~ star note:9", "").Expect(t, 0)
	s.run("import edges FILE", s.run("export edges --edge-type star", "").Stdout).Prints(t, 0, "existing 1")
}

func TestTitleAboveTheHeader(t *testing.T) {
	s := startSavedFiles(t)
	const file = "Likes in March,\n,\nuser,note\n1,9\n2,9\n"
	for _, flags := range []string{"", "--columns src=user,dst=note", "--policy skip"} {
		s.refuses(importLikes+flags, file, "line 3 looks like the header", "--skip-lines 2")
	}
	s.refuses(importStars+"--policy skip", "Stars of 2026\naccount,note\nann,9\n", "--skip-lines 1")

	s.run(importLikes+"--skip-lines 2", file).Prints(t, 0, "read 2 = created 2")
}

func TestDatesInFiles(t *testing.T) {
	s := startSavedFiles(t)
	s.run(importLikes, "user,note,time\n1,10,2026-3-4 9:05\n1,11,2026年3月4日 9:05\n").Expect(t, 0)

	const monthFirst = "user,note,time\n1,12,3/4/2026 9:05\n"
	s.refuses(importLikes, monthFirst, "--time-format")
	s.run(importLikes+"--time-format %m/%d/%Y~%H:%M", monthFirst).Expect(t, 0)
	for _, note := range []string{"10", "11", "12"} {
		s.run("edge list note:"+note+" like --in", "").Prints(t, 0, "2026-03-04T09:05:00Z")
	}

	// The zone decides when these edges expire.
	const importVisits = "import edges FILE --edge-type visit --from user --to note "
	visits := "user,note,time\n1,1," + daysAgoInChina(2) + " 12:00\n"
	s.refuses(importVisits, visits, "the ttl of visit depends on it", "--time-zone")
	s.run(importVisits+"--time-zone UTC", visits).Prints(t, 0, "created 1")
	s.refuses("import counters FILE", "key,value,expire_at\nk,1,2999-01-01\n", "the expiry depends on it")
}

// As microseconds, some times from 1970 to 1973 have the same digits as a date such as 20240607080910.
func TestMicrosecondsThatResembleDates(t *testing.T) {
	s := startSavedFiles(t)
	s.run("import edges FILE", "src,type,dst,time,properties\nuser:1,like,note:1,20240607080910,\n").Expect(t, 0)
	s.run("edge list note:1 like --in", "").Prints(t, 0, "1970-08-23T")

	s.run(importLikes+"--allow-1970", "user,note,time\n1,2,20240607080910\n").Expect(t, 0)
	s.run("edge list note:2 like --in", "").Prints(t, 0, "1970-08-23T")

	s.run(importLikes, "user,note,time\n1,3,63010101000000\n1,4,20240607080910\n").Expect(t, 0)
	s.run("edge list note:3 like --in", "").Prints(t, 0, "1971-12-31T")
	s.run("edge list note:4 like --in", "").Prints(t, 0, "2024-06-07T08:09:10Z")
}

func daysAgoInChina(days int) string {
	return time.Now().UTC().Add(8*time.Hour).AddDate(0, 0, -days).Format(time.DateOnly)
}

func TestDaysAndTheirTotal(t *testing.T) {
	s := startSavedFiles(t)
	const command = importDays + "--time-zone +08:00 "
	first, second, expired := daysAgoInChina(5), daysAgoInChina(4), daysAgoInChina(200)
	wantViews := func(note, total, sinceSecond string) {
		t.Helper()
		s.want("counter get note:"+note+" views", total)
		s.want("counter get note:"+note+" views --since "+second, sinceSecond)
	}

	days := fmt.Sprintf("note,day,views\n1,%s,100\n2,%s,5\n1,%s,200\n1,%s,7\n",
		first, strings.ReplaceAll(second, "-", ""), second, expired)
	for range 2 {
		s.run(command, days).Expect(t, 0)
		wantViews("1", "307", "200")
		wantViews("2", "5", "5")
	}

	// A file with one more day must not replace the total.
	next := "note,day,views\n1," + daysAgoInChina(3) + ",30\n"
	s.refuses(command+"--yes", next, "already 307", "--totals keep")
	s.refuses(command+"--add next", next, "--totals sum")
	for range 2 {
		s.run(command+"--add next --totals sum", next).Expect(t, 0)
		wantViews("1", "337", "230")
	}
	s.run(command+"--totals keep", "note,day,views\n2,"+daysAgoInChina(3)+",1\n").Expect(t, 0)
	wantViews("2", "5", "6")

	// In China, 16:00 in UTC is midnight.
	log := fmt.Sprintf("note,day,views\n3,%[1]s 00:00:00,1\n3,%[1]s 15:59:59,1\n3,%[1]s 16:00:00,1\n", first)
	s.refuses(importDays+"--duplicates sum", log, "its period depends on it")
	s.run(importDays+"--duplicates sum --time-zone UTC", log).Expect(t, 0)
	wantViews("3", "3", "1")
	s.refuses(importDays+"--time-zone UTC", "note,day,views\n4,"+first+",1\n", "utc_offset")
}

func TestOtherTextFilesHaveByteOrderMarks(t *testing.T) {
	s := startSavedFiles(t)
	utf16 := func(ascii string) string { return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }

	lists := []string{"\ufeffuser:11\r\nuser:12\r\n", utf16("user:21\r\nuser:22\r\n"), "user:31 \n user:32\n"}
	for i, list := range lists {
		s.run("vertex hide --vertices-file FILE", list).Expect(t, 0)
		s.run("vertex hidden", "").Prints(t, 0, fmt.Sprintf("user:%d1", i+1), fmt.Sprintf("user:%d2", i+1))
	}
	s.run("vertex hide --vertices-file FILE", "account:\xd5\xc5\n").
		Expect(t, clitest.ExitUsage, "save the file as UTF-8")

	s.run("schema put FILE --dry-run", utf16(savedFilesSchema)).Prints(t, 0, "unchanged")
	s.run("edge add user:1 rating note:1 --label 0.5", "").Expect(t, 0)
}
