package migrate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestStoppedImportCountsTheBatchesInFlight(t *testing.T) {
	t.Parallel()
	var rows strings.Builder
	rows.WriteString("src,dst,time\n")
	for user := 1; user <= 200; user++ {
		fmt.Fprintf(&rows, "%d,7,2021-01-01\n", user)
	}

	for _, test := range []struct {
		name, setup, flags string
		code               int
		stopped            string
		remedy             string
		remedyCode         int
		resumed            string
	}{
		{
			name:       "hidden vertex",
			setup:      "vertex hide user:3 --wait",
			code:       clitest.ExitFailed,
			stopped:    "read 80 = created 79 + existing 0 + rejected 1",
			remedy:     " --policy skip",
			remedyCode: clitest.ExitPartial,
			resumed:    "read 200 = created 120 + existing 79 + rejected 1",
		},
		{
			name:    "overwrite",
			setup:   "edge add user:3 like note:7 --time 2020-01-01",
			flags:   " --duplicates last",
			code:    clitest.ExitUsage,
			stopped: "read 80 = created 79 + existing 1 + rejected 0",
			remedy:  " --yes",
			resumed: "read 200 = created 120 + existing 80 + rejected 0",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			n := clitest.StartNode(t, "")
			n.Run(test.setup)
			line := "import edges --edge-type like --from user --to note --batch 10 --in-flight 8 --addr " + n.Addr +
				" " + clitest.WriteTempFile(t, rows.String()) + test.flags

			clitest.RunVerbatim(commands.Config{}, strings.Fields(line)...).Prints(t, test.code, test.stopped)
			clitest.RunVerbatim(commands.Config{}, strings.Fields(line+test.remedy)...).
				Prints(t, test.remedyCode, test.resumed)
		})
	}
}
