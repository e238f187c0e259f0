package migrate_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestExportsWaitForUnfinishedValues(t *testing.T) {
	t.Parallel()
	c := startSyncCluster(t)

	abort := c.beginLoad()
	c.run("export vertices --vertex-type note --metric views")
	c.run("export counters --vertex-type note")
	for _, line := range []string{"export vertices --vertex-type note --count liked_by", "export counters"} {
		process := c.start(strings.Fields(line)...)
		c.awaitLog(process, `a bulk load of the edge type "like"`)
		process.kill()
	}
	abort()

	c.useKarma()
	for i, line := range []string{"export vertices --vertex-type user --metric karma", "export counters"} {
		weight := 3 + i
		c.run("schema put --yes " + karmaSchema(t, fmt.Sprint("up: ", weight)))
		rows := strings.ReplaceAll(c.run(line), ",,,,,\n", "\n")
		if got := strings.Count(rows, fmt.Sprint(",", 2*weight, "\n")); got != karmaUsers {
			t.Errorf("liana %s: %d of %d users have their final karma", line, got, karmaUsers)
		}
	}
}
