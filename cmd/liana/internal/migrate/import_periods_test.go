package migrate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const (
	eastDays = `periods: {step: 1d, keep: 30d, utc_offset: "+08:00"}`

	periodSchema = `
vertices:
  - {name: note, ids: string, metrics: [{name: views, ` + eastDays + `}, {name: shares}]}
  - name: user
    metrics:
      - {name: views_received, derived: {sum: views, over: published}, ` + eastDays + `}
      - {name: likes_received, derived: {sum: like, over: published}, ` + eastDays + `}
edges:
  - {name: like, from: user, to: note}
  - {name: published, from: user, to: note}
`
)

func eastDay(daysAgo int) time.Time { return clitest.DaysAgo(daysAgo, 8*time.Hour) }

func eastDate(daysAgo int) string { return eastDay(daysAgo).Format(time.DateOnly) }

func TestExportAndImportKeepPeriods(t *testing.T) {
	t.Parallel()
	source := clitest.StartNode(t, periodSchema)
	views := map[string]clitest.Series{"a": {}, "b": {}, "c": {}}
	received, likes := clitest.Series{}, clitest.Series{}
	for id, series := range views {
		source.Run("edge add user:1 published note:" + id)
		for i, daysAgo := range []int{0, 1, 9, 28} {
			day, delta := eastDay(daysAgo), int64(id[0])*int64(i-2)+1
			source.Run(fmt.Sprintf("counter incr note:%s views %d --time %d", id, delta, day.UnixMicro()))
			source.Run(fmt.Sprintf("edge add user:%d like note:%s --time %d", 10+i, id, day.UnixMicro()))
			series.Add(day, delta)
			received.Add(day, delta)
			likes.Add(day, 1)
		}

		source.Run(fmt.Sprintf("counter incr note:%s views 5000 --time %d", id, eastDay(50).UnixMicro()))
		series[0] += 5000
		received[0] += 5000
	}

	edges := filepath.Join(t.TempDir(), "edges.csv")
	source.Run("export edges --file " + edges)
	for format, flags := range map[string]string{"csv": "", "jsonl": "--add old", "parquet": ""} {
		t.Run(format, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "counters."+format)
			source.Run("export counters --file " + file)

			target := clitest.StartNode(t, source.Run("schema get"))
			if format == "csv" {
				target.Run("import edges " + edges)
			}
			line := "import counters " + file + " --batch 4 " + flags
			target.Want(line+" --where value=1", "created 3 . existing 0") // This run ends early.
			target.Want(line, "created 12 . existing 3 . rejected 0")
			target.Want(line, "created 0 . existing 15 . rejected 0")
			target.Run("import edges " + edges)

			for id, series := range views {
				target.WantSeries("note", id, "views", series)
			}
			target.WantSeries("user", "1", "views_received", received)
			target.WantSeries("user", "1", "likes_received", likes)
			target.Want("check", "clean")
		})
	}
}

func TestImportOfPeriodsIntoAnotherSchema(t *testing.T) {
	t.Parallel()
	source := clitest.StartNode(t, periodSchema)
	source.Run(fmt.Sprint("counter incr note:a views 3 --time ", eastDay(20).UnixMicro()))
	source.Run(fmt.Sprint("counter incr note:a views 4 --time ", eastDay(1).UnixMicro()))
	file := filepath.Join(t.TempDir(), "counters.csv")
	source.Run("export counters --file " + file)

	for _, test := range []struct {
		periods string
		code    int
		message string
	}{
		{``, clitest.ExitFailed, "note.views has none"},
		{`periods: {step: 1h, keep: 30d}`, clitest.ExitFailed, "covers 24 hours"},
		{`periods: {step: 1d, keep: 30d}`, clitest.ExitFailed, "utc_offset"},
		{strings.Replace(eastDays, "30d", "10d", 1), 0, "1 row: skipped, because note.views has no periods before"},
		{strings.Replace(eastDays, "30d", "60d", 1), clitest.ExitFailed, "set periods.since"},
		{strings.Replace(eastDays, "30d", "30d, since: 2999-01-01", 1), clitest.ExitFailed, "lower its periods.since"},
	} {
		schema := "vertices: [{name: note, ids: string, metrics: [{name: views, " + test.periods + "}]}]\n" +
			"edges: [{name: cites, from: note, to: note}]"
		target := clitest.StartNode(t, schema)
		clitest.Run("import", "counters", file, "--addr", target.Addr).Expect(t, test.code, test.message)
	}

	// The periods before periods.since are incomplete, so the export must omit them.
	since := strings.ReplaceAll(periodSchema, "30d,", "30d, since: '"+eastDay(5).Format(time.RFC3339)+"',")
	source.Run("schema put --yes " + clitest.WriteTempFile(t, since))
	source.Want("export counters --file "+file, "^2 counters")
	text, err := os.ReadFile(file)
	if want := fmt.Sprintf("note:a,views,,7,,,,%d,\n", eastDay(5).UnixMicro()); !strings.Contains(string(text), want) {
		t.Errorf("got %q and the error %v, want the line %q", text, err, want)
	}
}

func TestImportFileOfDailyViews(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, periodSchema)
	run := func(rows, flags string) clitest.Result {
		file := clitest.WriteTempFile(t, "note,date,n\n"+rows)
		return clitest.Run(strings.Fields("import counters " + file + " --vertex-type note --metric views --addr " +
			n.Addr + " " + flags)...)
	}
	const days = "--columns vertex_id=note,day=date,value=n --time-zone Asia/Shanghai --totals keep "
	rows := fmt.Sprintf("a,%s,100\na,%s,20\na,%s,3\nb,%[3]s,0\n", eastDate(40), eastDate(7), eastDate(1))

	run(rows, "--columns vertex_id=note,day=date,value=n --time-zone UTC").
		Expect(t, clitest.ExitFailed, "--time-zone", "utc_offset")
	run("a,1798761600,1\n", days).Expect(t, clitest.ExitFailed, "1970")
	run("a,,1\n", days).Expect(t, clitest.ExitFailed, "day:")
	run("a,"+eastDate(-2)+",1\n", days).Expect(t, clitest.ExitFailed, "future")
	run(rows+rows, days).Expect(t, clitest.ExitFailed, "--duplicates sum")
	run(rows, days+"--dry-run").Prints(t, 0, "skipped", "note:a views in the period")
	n.WantSeries("note", "a", "views", nil)

	want := clitest.Series{eastDay(7).UnixMicro(): 20, eastDay(1).UnixMicro(): 3}
	for _, counts := range []string{"created 2 + existing 1", "created 0 + existing 3"} {
		r := run(rows, days)
		r.Prints(t, 0, counts)
		r.Expect(t, 0, "1 row: skipped")
		n.WantSeries("note", "a", "views", want)
	}

	// The sum of all days is the total, which must not count as the views of today.
	run(rows, "--columns vertex_id=note,value=n --ignore-columns date --duplicates sum --allow-empty-periods "+
		"--periods-since "+eastDate(40)).Expect(t, 0)
	want[0] = 123
	n.WantSeries("note", "a", "views", want)

	want[eastDay(7).UnixMicro()] += 40
	want[eastDay(1).UnixMicro()] += 6
	for range 2 {
		run(rows+rows, days+"--duplicates sum --add more").Expect(t, 0)
		n.WantSeries("note", "a", "views", want)
	}
}

func TestMigrateTableOfDailyViews(t *testing.T) {
	t.Parallel()
	for scheme, start := range databases {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			s.exec("root", "shop",
				"CREATE TABLE daily (id INT PRIMARY KEY, note INT NOT NULL, stat_date DATE NOT NULL, n INT)",
				fmt.Sprintf("INSERT INTO daily VALUES (1, 7, '%s', 100), (2, 7, '%s', 20), (3, 7, '%s', 3), "+
					"(4, 8, '%[3]s', NULL)", eastDate(40), eastDate(7), eastDate(1)))

			n := clitest.StartNode(t, periodSchema)
			source := settings{
				"urls": s.url(s.account(), "shop"), "table": "daily", "vertex_type": "note",
				"columns": "day=stat_date,vertex_id=note,metric:views=n", "time_zone": "+08:00",
			}
			progress := filepath.Join(t.TempDir(), "progress")
			runImport := func(source settings) clitest.Result {
				return clitest.Run(migrateArgs(t, "import", source, n.Addr, "--progress-file", progress)...)
			}
			verify := func() clitest.Result {
				return clitest.Run(migrateArgs(t, "verify", source, n.Addr, "--full")...)
			}

			runImport(source.without("time_zone")).Expect(t, clitest.ExitFailed, "has no time zone")
			runImport(source.with(settings{"time_zone": "UTC"})).Expect(t, clitest.ExitFailed, "utc_offset")

			want := clitest.Series{eastDay(7).UnixMicro(): 20, eastDay(1).UnixMicro(): 3}
			for _, counts := range []string{"created 2 + existing 1", "created 0 + existing 3"} {
				runImport(source).Prints(t, 0, counts)
				n.WantSeries("note", "7", "views", want)
			}
			verify().Prints(t, 0, "3 counters", "no differences")

			s.exec("root", "shop", "UPDATE daily SET n = 15 WHERE id = 2")
			verify().Prints(t, 1, "note:7 views in the period "+eastDate(7)+"T00:00:00+08:00")
			runImport(source).Prints(t, 0, "created 0 + overwritten 1 + existing 2")
			want[eastDay(7).UnixMicro()] = 15
			n.WantSeries("note", "7", "views", want)

			s.exec("root", "shop", "INSERT INTO daily VALUES (5, 7, '"+eastDate(1)+"', 1)")
			runImport(source).Expect(t, clitest.ExitFailed, "rows 3 and 5 have the same note and day")
		})
	}
}
