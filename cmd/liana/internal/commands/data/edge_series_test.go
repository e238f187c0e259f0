package data_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestEdgeCountByPeriod(t *testing.T) {
	n := clitest.StartNode(t, "")
	n.Run("edge add user:1 like note:7 --time 2024-03-31T00:00:00+01:00")
	n.Run("edge add user:2 like note:7 --time 2024-03-31T23:59:59+02:00")
	n.Run("edge add user:3 like note:7 --time 2024-04-01T00:00:00+02:00")
	run := func(flags string) clitest.Result {
		args := strings.Fields("edge count note:7 liked_by " + flags)
		return clitest.Run(append(args, "--addr", n.Addr, "--linearizable")...)
	}

	for flags, want := range map[string]string{
		"--time-zone Europe/Berlin --since 2024-03-31 --until 2024-04-02": `
			2024-03-31T00:00:00+01:00 2024-04-01T00:00:00+02:00 2
			2024-04-01T00:00:00+02:00 2024-04-02T00:00:00+02:00 1`,
		"--time-zone -03:30 --step month --since 2024-03 --until 2024-04": `
			2024-03-01T00:00:00-03:30 2024-04-01T00:00:00-03:30 3`,
		"--step week --week-start Sunday --since 2024-03-31 --until 2024-04-07": `
			2024-03-31T00:00:00Z 2024-04-07T00:00:00Z 2`,
	} {
		r := run("--by-period " + flags)
		if strings.Join(strings.Fields(r.Stdout), " ") != strings.Join(strings.Fields("SINCE UNTIL COUNT"+want), " ") {
			t.Errorf("%s: got %+v, want %s", flags, r, want)
		}
	}

	for flags, want := range map[string]string{
		"--step week":                                "requires --by-period",
		"--by-period":                                "requires --since",
		"--by-period --since -1d --by-label":         "by-label",
		"--by-period --since -1d --step year":        "hour, day, week or month",
		"--by-period --since -1d --time-zone Berlin": "Europe/Berlin",
	} {
		run(flags).Expect(t, clitest.ExitUsage, want)
	}

	run("--by-period --since -50d --step hour").Expect(t, clitest.ExitFailed, "at most 1000 periods")
	run("--by-period --step month --since 2024-03-02 --until 2024-04").
		Expect(t, clitest.ExitFailed, "2024-03-01T00:00:00Z or 2024-04-01T00:00:00Z")
}
