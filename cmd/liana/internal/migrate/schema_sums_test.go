package migrate_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestSumThatDoesNotFitIsRefusedUntilCorrected(t *testing.T) {
	t.Parallel()
	const (
		notes    = "vertices:\n  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 7d}}]}\n"
		edges    = "edges: [{name: published, from: user, to: note}]\n"
		sum      = "{name: received, derived: {sum: views, over: published}, periods: {step: 1d, keep: 7d}}"
		rankings = "rankings: [{name: ever, metric: received}, {name: week, metric: received, window: 3d}]\n"
	)
	n := clitest.StartNode(t, notes+"  - {name: user}\n"+edges)
	n.Run("counter incr note:1 views 9223372036854775807")
	n.Run("counter incr note:2 views 5")
	n.Run("counter incr note:3 views 7")
	n.Run("edge add user:1 published note:1")
	n.Run("edge add user:1 published note:2")
	n.Run("edge add user:2 published note:3")
	n.Run("schema put " + clitest.WriteTempFile(t, notes+"  - {name: user, metrics: ["+sum+"]}\n"+edges+rankings))

	const refusal = "error:(?s).*user:1 received: the derived counter does not fit"
	const tooLarge = `error:(?s).*the sum of user:1 is too large.*the metrics that it sums\n`
	n.Await("counter get user:1 received", refusal)
	n.Want("counter get user:1 received --since -2d", refusal)
	n.Want("vertex get user:1 user:2 --metric received", refusal)
	n.Want("export counters", refusal)
	n.Want("export vertices --vertex-type user --metric received", refusal)
	n.Want("export counters --vertex user:1", refusal)
	n.Want("export counters --vertex-type user", refusal)
	n.Want("export counters --vertex user:2", "user:2,received,,7,")
	n.Want("export counters --vertex-type note", "note:2,views,,5,")
	n.Want("export vertices --vertex-type user --count published", `1,2\n`)
	n.Want("counter get user:2 received", "received +7 ")
	n.Await("ranking get ever", tooLarge)
	n.Await("ranking get week", tooLarge)
	n.Await("totals", "received +user +does not fit")
	n.Run("check")

	n.Run("counter incr note:1 views -- -9223372036854775800")
	n.Await("counter get user:1 received", "received +12 ")
	n.Await("counter get user:1 received --since -2d", `Z +12\n`)
	n.Await("ranking get ever", `user:1 +12\n`)
	n.Await("ranking get week", `user:1 +12\n`)
	n.Await("totals", `received +user +19\n`)
	n.Run("check")

	changes := n.Want("watch --start oldest --until-caught-up --vertex user:1", `\b12\b`)
	if strings.Contains(changes, "922337") {
		t.Errorf("the watch has reported a sum that has wrapped around:\n%s", changes)
	}
}
