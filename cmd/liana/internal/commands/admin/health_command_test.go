package admin_test

import (
	"cmp"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestStatusExitCodes(t *testing.T) {
	for state, code := range map[string]int{"healthy": 0, "degraded": 3, "unhealthy": 1, "unknown": 1, "": 1} {
		f, addr := clitest.StartFake(t)
		f.Record("health", &lianav1.Health{State: state, Problems: []*lianav1.HealthProblem{
			{Condition: "replica_failed", Node: "bbbb-2", Message: "shard 2: corrupt page"},
		}})
		want := regexp.MustCompile(`(?s)health +` + cmp.Or(state,
			"unknown") + `\n.*replica_failed +bbbb +shard 2: corrupt page`)
		for _, command := range []string{"status", "cluster status"} {
			args := append(strings.Fields(command), "--addr", addr)
			if r := clitest.Run(args...); r.Code != code || !want.MatchString(r.Stdout) {
				t.Errorf("%s in state %q: exit code %d, want %d\n%s", command, state, r.Code, code, r.Stdout)
			}
			clitest.Run(append(args, "-o", "json")...).Expect(t, code)
		}
	}
}

func TestCheckWithUnverifiedItemsIsNotClean(t *testing.T) {
	f, addr := clitest.StartFake(t)
	f.CheckResponses = []*lianav1.CheckResponse{{Lists: 2, Edges: 5, Skipped: 3, Done: true}}
	r := clitest.Run("check", "--addr", addr)
	r.Expect(t, clitest.ExitNotChecked, "liana check --cluster")
	if !strings.HasSuffix(r.Stdout, "5 edges: incomplete\n") {
		t.Errorf("got %q", r.Stdout)
	}
}
