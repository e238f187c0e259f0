package migrate_test

import (
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestSumOfValuesThatCouldWrapIsRefused(t *testing.T) {
	t.Parallel()
	const notes = `
vertices:
  - {name: note, ids: string, metrics: [{name: views, periods: {step: 1d, keep: 7d}}, {name: stamp}]}
`
	const edges = "edges: [{name: published, from: user, to: note}]\n"
	const sum = "{name: received, derived: {sum: views, over: published}, periods: {step: 1d, keep: 7d}}"
	n := clitest.StartNode(t, notes+"  - {name: user}\n"+edges)
	withSum := clitest.WriteTempFile(t, notes+"  - {name: user, metrics: ["+sum+"]}\n"+edges)
	wantRefusal := func(value string) {
		t.Helper()
		clitest.Run("schema", "put", withSum, "--yes", "--addr", n.Addr).
			Expect(t, clitest.ExitFailed, "metric views of", "note:large", value, "10000000000000")
	}

	// The large note has no author yet, but could get one at any time.
	n.Run("counter set note:small stamp 9223372036854775807")
	n.Run("counter set note:small views 5")
	n.Run("edge add user:1 published note:small")
	n.Run("counter set note:large views 9223372036854775807")
	wantRefusal("9223372036854775807")

	// Only a period is too large.
	n.Run("counter set note:large views 0")
	n.Run("counter incr note:large views 20000000000000")
	n.Run("counter set note:large views 0")
	wantRefusal("20000000000000")

	n.Run("counter delete note:large views")
	n.Run("counter set note:large views 10000000000000")
	n.Run("schema put " + withSum)
	n.Run("edge add user:1 published note:large")
	n.Await("counter get user:1 received --linearizable", "10000000000005")
}
