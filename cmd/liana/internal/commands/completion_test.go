package commands_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const completionSchema = `
vertices:
  - {name: member, metrics: [{name: visits}]}
  - {name: song, metrics: [{name: plays}, {name: skips}]}
edges:
  - {name: star, from: member, to: song, inverse: starred_by}
  - {name: block, from: member, to: member}
rankings:
  - {name: charts, metric: plays}
`

// checkCompletion sends the request of a shell in which the user has typed line.
func checkCompletion(t *testing.T, addr, line, want string, directive cobra.ShellCompDirective) {
	t.Helper()
	args := append([]string{cobra.ShellCompNoDescRequestCmd, "--addr", addr}, strings.Split(line, " ")...)
	r := clitest.RunVerbatim(commands.Config{}, args...)

	want = strings.TrimSpace(fmt.Sprintf("%s :%d", want, directive))
	if got := strings.Join(strings.Fields(r.Stdout), " "); r.Code != 0 || got != want {
		t.Errorf("%q: got %q and the exit code %d, want %q", line, got, r.Code, want)
	}
}

func TestCompletionOffersNamesOfSchema(t *testing.T) {
	addr := clitest.StartNode(t, completionSchema).Addr

	for line, want := range map[string]string{
		"edge add member:1 ":                   "block star",
		"edge add member:1 star song:1 ":       "",
		"edge add member:1":                    "",
		"edge list song:1 st":                  "star starred_by",
		"query traverse member:1 star star b":  "block",
		"undo deletes /backups st":             "star",
		"counter incr song:1 ":                 "plays skips",
		"counter incr song:1 plays ":           "",
		"counter get song:1 plays s":           "skips",
		"ranking get ":                         "charts",
		"key create ":                          "",
		"watch --edge-type ":                   "block star",
		"watch --edge-type star,b":             "star,block",
		"watch --vertex-type=s":                "song",
		"vertex get member:1 --metric ":        "visits",
		"vertex get song:1 --count starr":      "starred_by",
		"import edges likes.csv --from ":       "member song",
		"import counters plays.csv --metric ":  "plays skips visits",
		"status -o ":                           "table json",
		"edge count song:1 star --in -o json ": "",
	} {
		checkCompletion(t, addr, line, want, cobra.ShellCompDirectiveNoFileComp)
	}

	for line, want := range map[string]string{
		"edge add ":                              "member: song:",
		"edge has member:1 star song:1 s":        "song:",
		"query intersect member:1 star song:1 s": "song: star starred_by",
		"vertex get song:1 --viewer m":           "member:",
	} {
		checkCompletion(t, addr, line, want, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveNoSpace)
	}

	for _, line := range []string{"schema put ", "backup create ", "deploy init ", "export edges --file "} {
		checkCompletion(t, addr, line, "", cobra.ShellCompDirectiveDefault)
	}
}

func TestCompletionWithoutSchemaOffersNothing(t *testing.T) {
	checkCompletion(t, "no port", "edge add member:1 ", "", cobra.ShellCompDirectiveNoFileComp)
}
