package commands

import (
	"cmp"
	"regexp"
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestStatusExitCodes(t *testing.T) {
	for state, code := range map[string]int{"healthy": 0, "degraded": 3, "unhealthy": 1, "unknown": 1, "": 1} {
		f, addr := startFake(t)
		f.record("health", &lianav1.Health{State: state, Problems: []*lianav1.HealthProblem{
			{Condition: "replica_failed", Node: "bbbb-2", Message: "shard 2: corrupt page"},
		}})
		want := regexp.MustCompile(`(?s)health +` + cmp.Or(state,
			"unknown") + `\n.*replica_failed +bbbb +shard 2: corrupt page`)
		for _, command := range []string{"status", "cluster status"} {
			args := append(strings.Fields(command), "--addr", addr)
			if r := liana(args...); r.code != code || !want.MatchString(r.stdout) {
				t.Errorf("%s in state %q: exit code %d, want %d\n%s", command, state, r.code, code, r.stdout)
			}
			liana(append(args, "-o", "json")...).expect(t, code)
		}
	}
}

// health returns the report that the test has set, or a healthy one.
func (f *fakeServer) health() *lianav1.Health {
	f.mu.Lock()
	defer f.mu.Unlock()
	h, _ := f.last["health"].(*lianav1.Health)
	return cmp.Or(h, &lianav1.Health{State: "healthy"})
}

func TestCheckWithUnverifiedItemsIsNotClean(t *testing.T) {
	f, addr := startFake(t)
	f.check = []*lianav1.CheckResponse{{Lists: 2, Edges: 5, Skipped: 3, Done: true}}
	r := liana("check", "--addr", addr)
	r.expect(t, exitNotChecked, "liana check --cluster")
	if !strings.HasSuffix(r.stdout, "5 edges: incomplete\n") {
		t.Errorf("got %q", r.stdout)
	}
}
