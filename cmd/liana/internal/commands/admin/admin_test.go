package commands

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/freeport"
)

func TestSchemaAndStatus(t *testing.T) {
	_, addr := startFake(t)
	if out := mustRun(t, "schema", "get", "--addr", addr); out != graph.DefaultSchema().YAML() {
		t.Errorf("got %q", out)
	}
	if s := runJSON(t, new(lianav1.GetSchemaResponse), "schema", "get", "--addr", addr); s.Version != 1 {
		t.Errorf("got %v", s)
	}
	out := mustRun(t, "status", "--addr", addr)
	for _, text := range []string{"cluster  c1", "0-2047", "unhealthy", "unknown"} {
		if !strings.Contains(out, text) {
			t.Errorf("status lacks %q:\n%s", text, out)
		}
	}
	runJSON(t, new(lianav1.GetStatusResponse), "status", "--addr", addr)
}

func TestStatusReady(t *testing.T) {
	peerAddr := freeport.Addr()
	addr := startEmptyNode(t, func(cfg *node.Config) { cfg.PeerAddr = peerAddr }).addr
	probe := func() int { return liana("status", "--ready", "--addr", addr).code }
	if code := probe(); code != 1 {
		t.Errorf("got the exit code %d for a node without a cluster, want 1", code)
	}

	mustRun(t, "cluster", "init", "--addr", addr)
	mustRun(t, "key", "create", "ops", "--role", "admin", "--addr", addr)
	poll.Until(t, "the probe succeeds without a key", func() bool { return probe() == 0 })

	if liana("status", "--ready", "--addr", peerAddr).code == 0 {
		t.Error("the probe succeeded on the peer port, which does not report readiness")
	}
}

func TestCheckExitCodes(t *testing.T) {
	f, addr := startFake(t)
	f.check = []*lianav1.CheckResponse{{Lists: 1, ListsTotal: 2}, {Lists: 2, Edges: 5, ListsTotal: 2, Done: true}}
	if out := mustRun(t, "check", "--addr", addr); out != "2 lists, 5 edges: clean\n" {
		t.Errorf("got %q", out)
	}
	runJSON(t, new(lianav1.CheckResponse), "check", "--addr", addr)
	if f.wholeCluster {
		t.Error("check without --cluster requested a cluster check")
	}
	mustRun(t, "check", "--addr", addr, "--cluster")
	if !f.wholeCluster {
		t.Error("check --cluster did not request a cluster check")
	}

	f.check = []*lianav1.CheckResponse{
		{Lists: 2, Edges: 5, Faults: 3, Findings: []string{"note:7 like IN: count 4, entries 5"}, Done: true},
	}
	r := liana("check", "--addr", addr)
	r.expect(t, exitFaults)
	if r.stdout != "note:7 like IN: count 4, entries 5\n... and 2 more\n2 lists, 5 edges: 3 faults\n" {
		t.Errorf("got %q", r.stdout)
	}

	f.check = []*lianav1.CheckResponse{
		{Lists: 2, Edges: 5, RepairedFaults: 3, Repaired: []string{"note:7 lacked an edge"}, Done: true},
	}
	out := mustRun(t, "check", "--repair", "--addr", addr)
	if out != "repaired: note:7 lacked an edge\n2 lists, 5 edges: 3 faults, 3 repaired, 0 left\n" {
		t.Errorf("got %q", out)
	}
	f.check = []*lianav1.CheckResponse{{Lists: 1}}
	liana("check", "--addr", addr).expect(t, exitNotChecked, "before the check finished")
}

func (f *fakeServer) ListHotKeys(
	_ context.Context, req *lianav1.ListHotKeysRequest,
) (*lianav1.ListHotKeysResponse, error) {
	note := &lianav1.Vertex{Type: "note", Id: "7"}
	keys := []*lianav1.HotKey{
		{Kind: "row", Vertex: note, Reads: 90},
		{Kind: "window", Vertex: note, Type: "like", Direction: lianav1.Direction_IN, Reads: 8},
		{
			Kind: "chunk", Vertex: &lianav1.Vertex{Type: "user", Id: "1"}, Type: "like",
			Direction: lianav1.Direction_OUT, FirstId: 4096, Reads: 2,
		},
	}
	return &lianav1.ListHotKeysResponse{
		Keys: keys[:min(len(keys), int(req.GetLimit()))], UnreachableNodes: []string{"n9"},
	}, nil
}

func (f *fakeServer) WarmCache(_ context.Context, req *lianav1.WarmCacheRequest) (*lianav1.WarmCacheResponse, error) {
	return &lianav1.WarmCacheResponse{Hot: req.GetTop(), Warm: req.GetTop() - 1}, nil
}

func (f *fakeServer) GetCacheStats(
	context.Context, *lianav1.GetCacheStatsRequest,
) (*lianav1.GetCacheStatsResponse, error) {
	return &lianav1.GetCacheStatsResponse{Nodes: []*lianav1.NodeCacheStats{
		{
			Node: "a",
			Stats: []*lianav1.CacheStat{
				{Tier: "redis", Name: "hits_total", Value: 12345678},
				{Tier: "redis", Name: "misses_total", Reason: "stale", Value: 2},
			},
		},
		{
			Node: "b",
			Stats: []*lianav1.CacheStat{
				{Tier: "redis", Name: "hits_total", Value: 1}, {Tier: "feeder", Name: "lag_seconds", Value: 0.25},
			},
		},
	}}, nil
}

func (f *fakeServer) DropCached(
	_ context.Context, req *lianav1.DropCachedRequest,
) (*lianav1.DropCachedResponse, error) {
	if v := req.GetVertex(); v.GetType() != "note" || v.GetId() != "7" {
		return nil, status.Errorf(codes.InvalidArgument, "%v", v)
	}
	return &lianav1.DropCachedResponse{}, nil
}

func TestCacheCommands(t *testing.T) {
	_, addr := startFake(t)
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
		out := mustRun(t, append([]string{"cache", "--addr", addr}, c.args...)...)
		for _, text := range c.want {
			if !strings.Contains(out, text) {
				t.Errorf("%v lacks %q:\n%s", c.args, text, out)
			}
		}
	}
	if m := runJSON(t, new(lianav1.GetCacheStatsResponse), "cache", "stats", "--addr", addr); len(m.GetNodes()) != 2 {
		t.Errorf("stats as JSON: %v", m)
	}
	liana("cache", "warm", "--addr", addr, "--limit", "1").expect(t, 1, "check that Redis is reachable")
	liana("cache", "invalidate", "--addr", addr, "seven").expect(t, exitUsage, "VERTEX: want type:id")
}
