package data_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestEdgeListVia(t *testing.T) {
	n := clitest.StartNode(t, "")
	for _, edge := range []string{
		"user:1 follow user:2", "user:1 follow user:3",
		"user:2 published note:1", "user:3 published note:2", "user:2 favorite note:3", "user:4 like note:1",
	} {
		n.Run("edge add " + edge)
	}
	run := func(line string) clitest.Result {
		return clitest.Run(append(strings.Fields("edge list "+line), "--addr", n.Addr, "--linearizable")...)
	}

	vertices := regexp.MustCompile(`(user|note):\d`)
	check := func(line, want string) {
		t.Helper()
		if r := run(line); strings.Join(vertices.FindAllString(r.Stdout, -1), " ") != want {
			t.Errorf("%s: got %+v, want %s", line, r, want)
		}
	}
	check("user:1 published --via follow", "user:3 note:2 user:2 note:1")
	check("user:1 published favorite --via follow --oldest", "user:2 note:1 user:3 note:2 user:2 note:3")
	check("user:2 like --in --via published", "user:4 note:1")
	check("user:3 follow --via follow:in", "user:1 user:3 user:1 user:2")

	run("user:1 published --via follow --via-limit 1").Expect(t, 0, "--via-limit")
	run("user:1 published --via follow --via-limit 1 -o json").Prints(t, 0, `"via_limit_reached":true`)
	for _, line := range []string{"favorite", "--via-limit 1", "--via follow:up", "--via follow --skip 1"} {
		run("user:1 published "+line).Expect(t, clitest.ExitUsage, "via")
	}

	n.Run("vertex hide user:3 --wait")
	check("user:1 published --via follow", "user:2 note:1")
	check("user:3 published", "")
	check("user:3 published --include-hidden", "user:3 note:2")
}
