package migrate_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

func TestRemediesForTotalsWithoutDays(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, periodSchema)
	n.Run(fmt.Sprint("counter incr note:a views 3 --time ", eastDay(2).UnixMicro()))
	importTotal := func(metric string) string {
		return "import counters --add old " + clitest.WriteTempFile(t, "vertex,metric,value\nnote:a,"+metric+",5000\n")
	}
	withOldViews := strings.Replace(periodSchema, "{name: shares}", "{name: shares}, {name: old_views}", 1)
	putSince := func(since string) string {
		schema := strings.Replace(withOldViews, "30d,", "30d, since: '"+since+"',", 1)
		return "schema put " + clitest.WriteTempFile(t, schema)
	}
	window := "counter get note:a views --since -5d"

	refusal := n.Want(importTotal("views"), "error:.*second metric.*schema put --yes.*earlier windows")
	since := regexp.MustCompile(`periods.since of the metric to (\S+)`).FindStringSubmatch(refusal)
	if since == nil {
		t.Fatalf("got %q, want a time for periods.since", refusal)
	}

	// A second metric costs no window.
	n.Run("schema put " + clitest.WriteTempFile(t, withOldViews))
	n.Want(importTotal("old_views"), "created 1")
	n.Want(window, `\+08:00 +3\n`)

	// A later since does, as the question says.
	raise := putSince(since[1])
	n.Want(raise, "error:.*it refuses the windows of metric note.views that start before "+regexp.QuoteMeta(since[1]))
	n.Run(raise + " --yes")
	n.Want(importTotal("views"), "created 1")
	n.Want("counter get note:a views", "views +5003 ")
	n.Want(window, "error:.*no complete periods")

	// It discards no period.
	n.Run(putSince(eastDate(10)) + " --yes")
	n.Want(window, `\+08:00 +3\n`)
}

func TestPeriodsSinceNeedsTheDaysFirst(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(cfg *node.Config) {
		cfg.Schema = testenv.WriteFile(t, "schema.yaml", periodSchema)
	})
	totals := "import counters --periods-since " + eastDate(40) + " " +
		clitest.WriteTempFile(t, "vertex,metric,value\nnote:a,views,5000\n")
	days := "import counters --totals keep --time-zone +08:00 " +
		"--columns vertex=vertex,metric=metric,day=day,value=value " +
		clitest.WriteTempFile(t, "vertex,metric,day,value\nnote:a,views,"+eastDate(3)+",20\n")

	// What the application counts today is no sign of an import.
	n.Run("counter incr note:b views 1")
	for _, flags := range []string{"", " --policy skip", " --add old --totals sum"} {
		n.Want(totals+flags, "error:.*note.views has no earlier periods.*import the days first")
	}
	n.Want(totals+" --add old", "error:.*could count twice")
	n.Want("counter get note:a views", "views +0 ")

	// Some of the days are not enough, unless the user knows that the others were empty.
	n.Run(days)
	n.Want(totals, `error:.*no value in \d+ of its \d+ earlier periods.*--allow-empty-periods`)
	n.Want(totals+" --allow-empty-periods", "created 1")

	// The current period has a value too, so the import also succeeds if that period has just ended.
	for age := range 33 {
		n.Run(fmt.Sprint("counter incr note:b views 1 --time ", eastDay(age).UnixMicro()))
	}
	n.Want(totals, "existing 1")
	n.Want("counter get note:a views --since -5d", `\+08:00 +20\n`)

	// Only an admin can search the periods.
	_, admin := n.CreateKey("ops --role admin")
	_, writer := n.CreateKey("app --role write" + admin)
	n.Want(totals+writer, "error:.*admin role")
	n.Want(totals+writer+" --allow-empty-periods", "existing 1")
}
