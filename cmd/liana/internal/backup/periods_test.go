package backup_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

const (
	westOffset = -(5*time.Hour + 30*time.Minute)
	westDays   = `periods: {step: 1d, keep: 30d, utc_offset: "-05:30"}`
	hours      = `periods: {step: 1h, keep: 30d}`

	viewsMetric    = `{name: views, ` + westDays + `}`
	receivedMetric = `{name: views_received, derived: {sum: views, over: published}, ` + westDays + `}`
	periodSchema   = `
vertices:
  - {name: note, metrics: [` + viewsMetric + `]}
  - name: user
    metrics:
      - {name: likes_received, derived: {sum: like, over: published}, ` + westDays + `}
      - ` + receivedMetric + `
edges:
  - {name: like, from: user, to: note}
  - {name: published, from: user, to: note}
`
)

func westDay(daysAgo int) time.Time { return clitest.DaysAgo(daysAgo, westOffset) }

// westSince returns the option periods.since, followed by a comma.
func westSince(daysAgo int) string { return "since: '" + westDay(daysAgo).Format(time.RFC3339) + "'," }

// addViews increments the views of a note in the period that starts at the given time, and updates want.
func addViews(n clitest.Endpoint, note int, period time.Time, delta int64, want ...clitest.Series) {
	n.T.Helper()
	n.Run(fmt.Sprintf("counter incr note:%d views %d --time %d", note, delta, period.UnixMicro()))
	for _, series := range want {
		series.Add(period, delta)
	}
}

// addViewsNow is like addViews for the present, which a deletion of the note cannot defeat.
func addViewsNow(n clitest.Endpoint, note int, delta int64, want ...clitest.Series) {
	n.T.Helper()
	now := time.Now()
	addViews(n, note, now, delta)

	day := now.Add(westOffset).Truncate(24 * time.Hour).Add(-westOffset)
	for _, series := range want {
		series.Add(day, delta)
	}
}

func putSchema(t *testing.T, n clitest.Endpoint, text string) {
	t.Helper()
	n.Run("schema put --yes " + clitest.WriteTempFile(t, text))
}

func TestUndoVertexRecoversPeriods(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, periodSchema)
	n.Run("edge add user:1 published note:7")
	n.Run(fmt.Sprint("edge add user:2 like note:7 --time ", westDay(3).UnixMicro()))
	want := clitest.Series{0: 1000}
	n.AddToTotal("note", "7", "views", 1000)
	addViews(n, 7, westDay(20), 20, want)
	location := startBackups(t, n)
	addViews(n, 7, westDay(2), 2, want)
	addViewsNow(n, 7, 1, want)
	addViews(n, 8, westDay(1), 8)
	wantOther := clitest.Series{}
	addViewsNow(n, 9, 9, wantOther)

	for _, note := range []string{"note:7", "note:8", "note:9"} {
		n.Run("vertex delete " + note + " --wait")
	}
	addViewsNow(n, 7, 300, want)
	addViews(n, 7, westDay(2), 77) // The deletion defeats an older event.

	for _, counters := range []uint64{4, 0} {
		if got := runUndo(n, "vertex "+location+" note:7 --yes"); got.Counters != counters || got.Rejected > 0 {
			t.Errorf("got %+v, want %d counters", got, counters)
		}
		n.WantSeries("note", "7", "views", want)
		n.WantSeries("user", "1", "views_received", want)
		n.WantSeries("user", "1", "likes_received", clitest.Series{0: 1, westDay(3).UnixMicro(): 1})
	}

	// A period that returns to 0 has not been deleted by a client.
	addViewsNow(n, 9, 5, wantOther)
	addViewsNow(n, 9, -5, wantOther)
	runUndo(n, "vertex "+location+" note:9 --yes")
	n.WantSeries("note", "9", "views", wantOther)

	// The second deletion removes the receipts, but the first one must not be undone twice.
	first := jobEnd(n, "note:7")
	n.Run("vertex delete note:7 --wait")
	runUndo(n, "vertex "+location+" note:7 --yes --after "+first)
	runUndo(n, "vertex "+location+" note:7 --yes --through "+first)
	n.WantSeries("note", "7", "views", want)

	// A client's delete would have removed the lost periods too.
	addViewsNow(n, 8, 1)
	n.Run("counter delete note:8 views")
	n.Want("undo vertex "+location+" note:8 --yes", "error:.*nothing was recovered")
	n.WantSeries("note", "8", "views", nil)
	n.Want("check", "clean")
}

func TestUndoVertexReportsDiscardedPeriods(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, periodSchema)
	location := startBackups(t, n)
	addViews(n, 7, westDay(20), 20)
	addViews(n, 7, westDay(2), 2)
	n.Run("vertex delete note:7 --wait")
	first := jobEnd(n, "note:7")
	putSchema(t, n, strings.ReplaceAll(periodSchema, "30d", "10d"))

	n.Want("undo vertex "+location+" note:7 --yes", `skipped +1 of a period that the metric no longer keeps`)
	n.WantSeries("note", "7", "views", clitest.Series{0: 22, westDay(2).UnixMicro(): 2})
	n.Want("undo drop "+location+" note.views --yes", "error:.*cannot recover periods")

	// A day must not return as an hour, even if the schema vouches for that hour.
	n.Run("vertex delete note:7 --wait")
	putSchema(t, n, strings.ReplaceAll(periodSchema, "step: 1d", "step: 1h"))
	putSchema(t, n, strings.ReplaceAll(periodSchema, "step: 1d, keep: 30d,", "step: 1h, keep: 30d, "+westSince(25)))
	n.Want("undo vertex "+location+" note:7 --yes --after "+first, `skipped +3 of a period`) // Of both deletions.
	n.WantSeries("note", "7", "views", clitest.Series{0: 22})
}

func TestUndoDropRecoversPeriods(t *testing.T) {
	t.Parallel()
	const clicks = `{name: clicks, ` + westDays + `}`
	since := "30d, " + westSince(25)
	full := strings.ReplaceAll(strings.Replace(periodSchema, viewsMetric, clicks+", "+viewsMetric, 1), "30d,", since)
	dropped := strings.NewReplacer(viewsMetric, "{name: clicks}", "      - "+receivedMetric+"\n", "").
		Replace(periodSchema)

	for _, addedAgain := range []bool{false, true} {
		n := clitest.StartNode(t, full)
		n.Run("edge add user:1 published note:7")
		want := clitest.Series{0: 1000}
		n.AddToTotal("note", "7", "views", 1000)
		addViews(n, 7, westDay(20), 20, want)
		location := startBackups(t, n)
		addViews(n, 7, westDay(1), 1, want)
		putSchema(t, n, dropped)

		undoDrop := func(flag string) clitest.Result {
			return clitest.Run("undo", "drop", location, "note.views", flag, "--addr", n.Addr)
		}
		if addedAgain {
			putSchema(t, n, strings.ReplaceAll(periodSchema, westDays, hours))
			r := undoDrop("--yes")
			r.Expect(t, clitest.ExitFailed, "note.views has other periods than before the drop")

			_, since, _ := strings.Cut(r.Stderr, "set its periods.since to ")
			since, _, _ = strings.Cut(since, " ")
			withSince := strings.Replace(hours, "}", ", since: '"+since+"'}", 1)
			putSchema(t, n, strings.ReplaceAll(periodSchema, westDays, withSince))
			undoDrop("--dry-run").Prints(t, 0, "0 edges and 1 counter", "2 of a period that the metric no longer keeps")
			continue
		}

		undoDrop("--dry-run").Prints(t, 0, "0 edges and 3 counters")
		for range 2 {
			undoDrop("--yes").Expect(t, 0, "undo cannot reverse", "discards periods of metric note.clicks")
			n.WantSeries("note", "7", "views", want)
			n.WantSeries("user", "1", "views_received", want)
		}
		n.Want(fmt.Sprint("counter get note:7 views --since ", westDay(27).UnixMicro()), "error:.*no complete periods")
		n.Want("check", "clean")
	}
}

// startNodeInPast starts a node whose clock is behind. restart starts it again with the right time.
func startNodeInPast(t *testing.T, behind time.Duration) (n clitest.Endpoint, restart func() clitest.Endpoint) {
	system := clock.System()
	first, cfg := clitest.StartInProcess(t, func(c *node.Config) {
		c.Shards = 4
		c.Schema = testenv.WriteFile(t, "schema.yaml", periodSchema)
		c.Host.Clock = func() (time.Time, time.Duration) {
			wall, monotonic := system()
			return wall.Add(-behind), monotonic
		}
	})

	return clitest.Endpoint{T: t, Addr: first.Info().GRPCAddr}, func() clitest.Endpoint {
		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		return clitest.StartNodeWith(t, func(c *node.Config) {
			*c = cfg
			c.Host.Clock = nil
		}).Endpoint
	}
}

// The step changes three hours before the end of the test, so that some of the new periods are complete.
func TestRestoreToTimeReplaysPeriods(t *testing.T) {
	t.Parallel()
	n, restart := startNodeInPast(t, 3*time.Hour)
	const notes = 8
	views := make([]clitest.Series, notes)
	for note := range views {
		views[note] = clitest.Series{}
		n.Run(fmt.Sprint("edge add user:1 published note:", note))
		n.Run(fmt.Sprintf("edge add user:2 like note:%d --time %d", note, westDay(4).UnixMicro()))
		addViews(n, note, westDay(20), 20, views[note])
		addViews(n, note, westDay(2), 2, views[note])
	}
	location := t.TempDir()
	n.Run("backup create " + location)

	for note := range views {
		addViews(n, note, westDay(2), int64(note), views[note])
		addViews(n, note, westDay(1), 100, views[note])
	}
	addViews(n, 0, westDay(20), -20, views[0])
	n.AddToTotal("note", "1", "views", 5000-views[1][0])
	views[1][0] = 5000
	n.Run("counter delete note:2 views")
	views[2] = clitest.Series{}
	n.Run("vertex delete note:3 --wait")
	views[3] = clitest.Series{}
	addViews(n, 3, westDay(5), 5) // The deletion defeats an older event.
	n.Run("edge delete user:1 published note:4")
	n.Run("edge delete user:2 like note:5")
	n.Run(fmt.Sprint("edge add user:2 like note:6 --upsert --time ", westDay(6).UnixMicro()))
	beforeChange := commitTime(t, n.Dial())

	dailyViews := make([]clitest.Series, notes)
	for note := range views {
		dailyViews[note] = maps.Clone(views[note])
		if note != 3 {
			addViews(n, note, westDay(1), 7, views[note])
		}
		views[note] = clitest.Series{0: views[note][0]} // The change of the step discards the periods.
	}
	putSchema(t, n, strings.ReplaceAll(periodSchema, westDays, hours))

	n = restart()
	hour := time.Now().Truncate(time.Hour)
	for note := range views {
		addViews(n, note, hour.Add(-time.Hour), 11, views[note])
		addViews(n, note, hour, int64(note), views[note])
	}
	afterChange := commitTime(t, n.Dial())
	addViews(n, 0, hour, 1_000_000) // No restore may include this.
	startArchiver(t, n.Addr, location)
	awaitArchived(t, location, commitTime(t, n.Dial()))

	check := func(at int64, views []clitest.Series, likes clitest.Series) clitest.Endpoint {
		restored := clitest.RestoreNewNode(t, location+" --to-time "+cli.FormatTime(at))
		received := clitest.Series{}
		for note, series := range views {
			restored.WantSeries("note", fmt.Sprint(note), "views", series)
			for period, value := range series {
				if hasAuthor := note != 3 && note != 4; hasAuthor {
					received[period] += value
				}
			}
		}

		restored.WantSeries("user", "1", "views_received", received)
		restored.WantSeries("user", "1", "likes_received", likes)
		restored.Want("check", "clean")
		return restored
	}
	likes := func(periodOf func(daysAgo int) time.Time) clitest.Series {
		return clitest.Series{0: 5, periodOf(4).UnixMicro(): 4, periodOf(6).UnixMicro(): 1}
	}

	check(beforeChange, dailyViews, likes(westDay))
	restored := check(afterChange, views, likes(func(daysAgo int) time.Time {
		return westDay(daysAgo).Truncate(time.Hour)
	}))
	restored.Want("counter get note:0 views --since -24h", "error:.*no complete periods")

	// No day has been replayed into an hour.
	allHours := "periods: {" + westSince(25) + " step: 1h, keep: 30d}"
	putSchema(t, restored, strings.ReplaceAll(periodSchema, westDays, allHours))
	restored.WantSeries("note", "0", "views", views[0])

	// An erasure that is repeated after the restore leaves nothing behind.
	restored.Run("vertex delete note:0 --wait")
	restored.Want("export counters --vertex note:0", `^vertex,.*\n$`)
}

// The drop also removes the zone, whose offsets are in no zone database.
func TestUndoDropRecoversTheZoneOfPeriods(t *testing.T) {
	t.Parallel()
	shortDay := clitest.DaysAgo(5, 0)
	const others = "edges: [{name: cites, from: note, to: note}]\n"
	n := clitest.StartNode(t, others+`
time_zones: [{name: Atlantis, offsets: 2000-01-01T00:00+00:00 `+shortDay.Format(time.DateOnly)+`T03:00+01:00}]
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 30d, time_zone: Atlantis}}]}]`)

	addViews(n, 7, shortDay.Add(23*time.Hour-time.Second), 20)
	location := startBackups(t, n)
	addViews(n, 7, shortDay.Add(23*time.Hour), 1)
	putSchema(t, n, others+"vertices: [{name: note}]")

	n.Run("undo drop " + location + " note.views --yes")
	n.Want("counter get note:7 views --by-period --since "+shortDay.Format(time.DateOnly),
		`00Z +\S+T00:00:00\+01:00 +20\n.*\+01:00 +1\n`)
}
