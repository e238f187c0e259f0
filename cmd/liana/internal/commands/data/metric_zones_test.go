package data_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// The schema gives Berlin other offsets than any zone database has, with summer time since four days ago. Every command
// must use those.
func TestCommandsUseTheStoredZone(t *testing.T) {
	t.Parallel()

	// It is about noon in the zone, so no day ends during the test.
	winter := time.FixedZone("", (11-time.Now().UTC().Hour())*3600+1800)
	_, seconds := time.Now().In(winter).Zone()
	summer := time.FixedZone("", seconds+3600)

	now := time.Now().In(summer)
	date := func(daysAgo int) string { return now.AddDate(0, 0, -daysAgo).Format(time.DateOnly) }
	midnight := func(daysAgo int) string {
		if daysAgo >= 4 {
			return date(daysAgo) + "T00:00:00" + now.In(winter).Format("-07:00")
		}
		return date(daysAgo) + "T00:00:00" + now.Format("-07:00")
	}
	row := func(since, until, value int) string {
		return fmt.Sprintf(`%s +%s +%d\n`, regexp.QuoteMeta(midnight(since)), regexp.QuoteMeta(midnight(until)), value)
	}

	schema := fmt.Sprintf(`
time_zones: [{name: Europe/Berlin, offsets: 2000-01-01T00:00%s %sT03:00%s}]
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 30d, time_zone: Europe/Berlin}}]}]
rankings: [{name: top, metric: views, window: yesterday}]
edges: [{name: cites, from: note, to: note}]
`, now.In(winter).Format("-07:00"), date(4), now.Format("-07:00"))
	n := clitest.StartNode(t, schema)

	days := fmt.Sprintf("note,date,n\n7,%s,5000\n7,%s,100\n7,%s,20\n", date(7), date(4), date(3))
	importDays := "import counters " + clitest.WriteTempFile(t, days) +
		" --vertex-type note --metric views --columns vertex_id=note,day=date,value=n"
	n.Want(importDays+" --dry-run", "in the period "+regexp.QuoteMeta(midnight(3)))
	n.Want(importDays+" --time-zone Europe/Berlin --totals keep", "created 3")
	n.Run("counter incr note:7 views 3 --time " + date(1))

	checkViews := func(n clitest.Endpoint) {
		t.Helper()
		n.Want("counter get note:7 views --since -7d", row(6, -1, 123))
		n.Want("counter get note:7 views --since -1w --until now", row(6, -1, 123))
		n.Want("counter get note:7 views --since "+date(4)+" --until "+date(3), row(4, 3, 100))
		n.Want("counter get note:7 views --since "+date(5)+" --by-period",
			row(5, 4, 0)+".*"+row(4, 3, 100)+".*"+row(3, 2, 20))
	}
	checkViews(n)

	clitest.Run("vertex", "get", "note:7", "--sum", "views", "--since", date(3), "--addr", n.Addr).
		Expect(t, 0, midnight(3)+" until "+midnight(-1))
	n.Want("counter get note:7 views --since "+date(4)+" --until -3d",
		"error:.*"+regexp.QuoteMeta(midnight(3)+" or "+midnight(2)))
	n.Await("ranking get top", `note:7 +3\n`)
	clitest.Run("ranking", "get", "top", "--addr", n.Addr).Expect(t, 0, midnight(1)+" and ends at "+midnight(0))

	// A cluster with the exported schema accepts the short day of the export.
	file := filepath.Join(t.TempDir(), "counters.csv")
	n.Run("export counters --file " + file)
	copied := clitest.StartNode(t, n.Run("schema get"))
	copied.Run("import counters " + file)
	checkViews(copied)
}
