package data_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestUserTextIsPrintedEscaped(t *testing.T) {
	t.Parallel()
	const text = "a\u009b\x7f\u202e"
	n := clitest.StartNode(t, "vertices: [{name: user}, {name: note, ids: string}]\n"+
		"edges: [{name: react, from: user, to: note, labels: one}]")
	n.Run("edge add user:1 react note:" + text + " --label a\u202e --prop " + text + "=" + text)
	exported := clitest.WriteTempFile(t, n.Run("export edges"))

	for _, line := range []string{
		"edge list user:1 react",
		"edge list user:1 react -o json",
		"edge get user:1 react note:" + text,
		"edge get user:1 react note:" + text + " -o json",
		"vertex get note:" + text + " --viewer user:1 --has react --details",
		"watch --start oldest --until-caught-up",
		"watch --start oldest --until-caught-up -o json",
		"export edges --file-format jsonl",
		"import edges --dry-run " + exported,
		"import edges --dry-run -o json " + exported,
	} {
		if out := n.Run(line); strings.ContainsAny(out, text[1:]) || !strings.Contains(out, `\u202e`) {
			t.Errorf("liana %q printed %q", line, out)
		}
	}
}
