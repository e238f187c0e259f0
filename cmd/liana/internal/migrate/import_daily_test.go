package migrate_test

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// These are the steps of "Import daily views" in docs/import.md.
func TestDailyViewsAreImportedAsTheGuideSays(t *testing.T) {
	t.Parallel()
	schema := func(periods string) string {
		return "vertices: [{name: user}, {name: note, metrics: [{name: views" + periods + "}]}]\n" +
			"edges: [{name: like, from: user, to: note}]"
	}
	n := clitest.StartNode(t, schema(""))

	first := eastDate(2)
	periods := ", periods: {step: 1d, keep: 90d, utc_offset: '+08:00', since: " + first + "}"
	n.Run("schema put --yes " + clitest.WriteTempFile(t, schema(periods)))

	// Today has a row too, because it becomes an earlier day if the test runs past midnight.
	rows := fmt.Sprintf("note_id,stat_date,views\n1,%s,10\n1,%s,20\n1,%s,30\n", first, eastDate(1), eastDate(0))
	command := "import counters " + clitest.WriteTempFile(t, rows) + " --vertex-type note --metric views "
	n.Run(command + "--columns vertex_id=note_id,day=stat_date,value=views --time-zone +08:00")
	n.Run(command + "--columns vertex_id=note_id,value=views --ignore-columns stat_date --duplicates sum " +
		"--periods-since " + first)

	n.Want("counter get note:1 views", "views +60 ")
	n.Want("counter get note:1 views --since -30d", "error:")
}
