package data_test

import (
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestDateIsInZoneOfMetric(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, `
vertices:
  - name: note
    metrics:
      - {name: views, periods: {step: 1d, keep: 30d, utc_offset: "+08:00"}}
      - {name: plays, periods: {step: 1d, keep: 30d, utc_offset: "-05:00"}}
edges: [{name: cites, from: note, to: note}]
`)
	date := func(daysAgo int) string { return time.Now().AddDate(0, 0, -daysAgo).Format(time.DateOnly) }
	window := " --since " + date(5) + " --until " + date(4)

	for metric, zone := range map[string]string{"views": "+08:00", "plays": "-05:00"} {
		n.Run("counter incr note:7 " + metric + " 1000 --time " + date(6) + "T23:59:59" + zone)
		n.Run("counter incr note:7 " + metric + " 9 --time " + date(5) + "T00:00:00" + zone)
		n.Run("counter incr note:7 " + metric + " 1 --time " + date(5))
		n.Run("counter incr note:7 " + metric + " 100 --time " + date(4) + "T00:00:00" + zone)

		n.Want("counter get note:7 "+metric+window, ` 10\n$`)
		n.Want("vertex get note:7 --sum "+metric+window, ` 10\n$`)
	}
	n.Want("counter get note:7"+window, "error:.*differ in their time zone")
}
