package admin_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/freeport"
)

func TestSchemaAndStatus(t *testing.T) {
	_, addr := clitest.StartFake(t)
	if out := clitest.MustRun(t, "schema", "get", "--addr", addr); out != graph.DefaultSchema().YAML() {
		t.Errorf("got %q", out)
	}
	if s := clitest.RunJSON(t, new(lianav1.GetSchemaResponse), "schema", "get", "--addr", addr); s.Version != 1 {
		t.Errorf("got %v", s)
	}
	out := clitest.MustRun(t, "status", "--addr", addr)
	for _, text := range []string{"cluster  c1", "0-2047", "unhealthy", "unknown"} {
		if !strings.Contains(out, text) {
			t.Errorf("status lacks %q:\n%s", text, out)
		}
	}
	clitest.RunJSON(t, new(lianav1.GetStatusResponse), "status", "--addr", addr)
}

func TestStatusReady(t *testing.T) {
	peerAddr := freeport.Addr()
	addr := clitest.StartEmptyNode(t, func(cfg *node.Config) { cfg.PeerAddr = peerAddr }).Addr
	probe := func() int { return clitest.Run("status", "--ready", "--addr", addr).Code }
	if code := probe(); code != 1 {
		t.Errorf("got the exit code %d for a node without a cluster, want 1", code)
	}

	clitest.MustRun(t, "cluster", "init", "--addr", addr)
	clitest.MustRun(t, "key", "create", "ops", "--role", "admin", "--addr", addr)
	clitest.Poll.Until(t, "the probe succeeds without a key", func() bool { return probe() == 0 })

	if clitest.Run("status", "--ready", "--addr", peerAddr).Code == 0 {
		t.Error("the probe succeeded on the peer port, which does not report readiness")
	}
}

func TestCheckExitCodes(t *testing.T) {
	f, addr := clitest.StartFake(t)
	f.CheckResponses = []*lianav1.CheckResponse{{Lists: 1, ListsTotal: 2},
		{Lists: 2, Edges: 5, ListsTotal: 2, Done: true}}
	if out := clitest.MustRun(t, "check", "--addr", addr); out != "2 lists, 5 edges: clean\n" {
		t.Errorf("got %q", out)
	}
	clitest.RunJSON(t, new(lianav1.CheckResponse), "check", "--addr", addr)
	if f.WholeCluster {
		t.Error("check without --cluster requested a cluster check")
	}
	clitest.MustRun(t, "check", "--addr", addr, "--cluster")
	if !f.WholeCluster {
		t.Error("check --cluster did not request a cluster check")
	}

	f.CheckResponses = []*lianav1.CheckResponse{
		{Lists: 2, Edges: 5, Faults: 3, Findings: []string{"note:7 like IN: count 4, entries 5"}, Done: true},
	}
	r := clitest.Run("check", "--addr", addr)
	r.Expect(t, clitest.ExitFaults)
	if r.Stdout != "note:7 like IN: count 4, entries 5\n... and 2 more\n2 lists, 5 edges: 3 faults\n" {
		t.Errorf("got %q", r.Stdout)
	}

	f.CheckResponses = []*lianav1.CheckResponse{
		{Lists: 2, Edges: 5, RepairedFaults: 3, Repaired: []string{"note:7 lacked an edge"}, Done: true},
	}
	out := clitest.MustRun(t, "check", "--repair", "--addr", addr)
	if out != "repaired: note:7 lacked an edge\n2 lists, 5 edges: 3 faults, 3 repaired, 0 left\n" {
		t.Errorf("got %q", out)
	}
	f.CheckResponses = []*lianav1.CheckResponse{{Lists: 1}}
	clitest.Run("check", "--addr", addr).Expect(t, clitest.ExitNotChecked, "before the check finished")
}

func TestCacheCommands(t *testing.T) {
	_, addr := clitest.StartFake(t)
	for _, c := range []struct {
		args []string
		want []string
	}{
		{
			[]string{"hot"},
			[]string{
				"90     note:7  row", "8      note:7  window of like in",
				"2      user:1  chunk of like out from id 4096", "node n9 is unreachable",
			},
		},
		{[]string{"hot", "--limit", "1"}, []string{"note:7  row"}},
		{[]string{"warm", "--limit", "30"}, []string{"29 of the 30 hottest entries are in Redis"}},
		{
			[]string{"stats"},
			[]string{
				"TIER    METRIC", "redis   hits           12345678  1", "redis   misses: stale  2         -",
				"feeder  lag_seconds    -         0.25",
			},
		},
		{[]string{"invalidate", "note:7"}, []string{"invalidated"}},
	} {
		out := clitest.MustRun(t, append([]string{"cache", "--addr", addr}, c.args...)...)
		for _, text := range c.want {
			if !strings.Contains(out, text) {
				t.Errorf("%v lacks %q:\n%s", c.args, text, out)
			}
		}
	}
	if m := clitest.RunJSON(t, new(lianav1.GetCacheStatsResponse), "cache", "stats",
		"--addr", addr); len(m.GetNodes()) != 2 {
		t.Errorf("stats as JSON: %v", m)
	}
	clitest.Run("cache", "warm", "--addr", addr, "--limit", "1").Expect(t, 1, "check that Redis is reachable")
	clitest.Run("cache", "invalidate", "--addr", addr, "seven").Expect(t, clitest.ExitUsage, "VERTEX: want type:id")
}
