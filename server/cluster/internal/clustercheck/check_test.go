package clustercheck

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

// scriptedNode returns its responses in order and then repeats the last one.
type scriptedNode struct {
	peer.Checker
	checksums []check.Checksum
	calls     int
}

func (s *scriptedNode) next(n int) int {
	i := min(s.calls, n-1)
	s.calls++
	return i
}

func (s *scriptedNode) Checksum(context.Context, uint32, uint64) (check.Checksum, error) {
	d := s.checksums[s.next(len(s.checksums))]
	if d.Hash == 0 {
		return d, kv.ErrStopped
	}
	return d, nil
}

func newScriptedPass(nodes map[string]*scriptedNode, shards map[uint32][]string) *pass {
	return &pass{
		Topology: Topology{Map: oneShardMap(3), Members: shards, Leaders: map[uint32]string{}},
		node:     func(node string) (peer.Checker, error) { return nodes[node], nil },
	}
}

func oneShardMap(id uint32, nodes ...string) *catalog.Map {
	mp := &catalog.Map{Shards: []catalog.Shard{{ID: id, Last: graph.NumSlots - 1}}}
	for _, node := range nodes {
		mp.Nodes = append(mp.Nodes, catalog.Node{ID: node})
	}
	return mp
}

// oneShardTopology has shard 0 on the given nodes, the first of which leads.
func oneShardTopology(members ...string) Topology {
	return Topology{
		Map:     oneShardMap(0, members...),
		Members: map[uint32][]string{0: members},
		Leaders: map[uint32]string{0: members[0]},
	}
}

// compare runs only the comparison of replicas, and returns the number of shards that it has left unfinished.
func compare(t *testing.T, c *pass) (unfinished uint64) {
	t.Helper()
	if err := c.resume(t.Context()); err != nil {
		t.Fatal(err)
	}

	uncompared, err := c.compareShards(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if uncompared != nil {
		return 1
	}
	return 0
}

var noLog = slog.New(slog.DiscardHandler)

// checkpointRecorder records the shards for which a checksum was requested.
type checkpointRecorder struct {
	Shards
	shards []uint32
}

func (r *checkpointRecorder) Checkpoint(_ context.Context, id uint32, _ uint64) error {
	r.shards = append(r.shards, id)
	return nil
}

// A replica that differs from the majority is corrupt. Without a majority, none is marked corrupt.
func TestReplicasAreComparedAtTheSameEntry(t *testing.T) {
	for name, c := range map[string]struct {
		says            []uint64 // each replica's checksum; 0 makes the request fail
		faults, skipped uint64
		damaged         string
	}{
		"all agree":                      {[]uint64{1, 1, 1}, 0, 0, "[]"},
		"one differs":                    {[]uint64{1, 2, 1}, 1, 1, "[{3 b}]"},
		"one is unavailable":             {[]uint64{1, 0, 1}, 0, 1, "[]"},
		"two replicas differ":            {[]uint64{1, 2}, 2, 1, "[]"},
		"two differ, one is unavailable": {[]uint64{1, 2, 0}, 2, 1, "[]"},
		"all differ":                     {[]uint64{1, 2, 3}, 3, 1, "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes, names := map[string]*scriptedNode{}, []string{"a", "b", "c"}[:len(c.says)]
			for i, hash := range c.says {
				nodes[names[i]] = &scriptedNode{checksums: []check.Checksum{{Applied: 5, Hash: hash}}}
			}
			k := newScriptedPass(nodes, map[uint32][]string{3: names})
			s := &checkpointRecorder{}
			k.shards = s
			skipped := compare(t, k)
			if k.report.Faults != c.faults || skipped != c.skipped || fmt.Sprint(k.corrupt) != c.damaged ||
				len(s.shards) != 1 {
				t.Errorf("unexpected report: %d faults, %d skipped, corrupt replicas %v: %q",
					k.report.Faults, skipped, k.corrupt, k.report.Findings)
			}
		})
	}
}

// Copies of a corrupt leader must not outvote the healthy voters, and are rebuilt after that leader.
func TestReadReplicasDoNotOutvoteVoters(t *testing.T) {
	names := []string{"x", "y", "a", "b", "c"}
	for want, hashes := range map[string][]uint64{"[{3 a}]": {2, 2, 2, 1, 1}, "[{3 x}]": {2, 2, 1, 1, 1}} {
		nodes := map[string]*scriptedNode{}
		for i, hash := range hashes {
			nodes[names[i]] = &scriptedNode{checksums: []check.Checksum{{Applied: 5, Hash: hash}}}
		}
		k := newScriptedPass(nodes, map[uint32][]string{3: names})
		k.shards, k.Learners = &checkpointRecorder{}, map[uint32][]string{3: names[:2]}
		compare(t, k)
		if got := fmt.Sprint(k.replicasToRebuild()); got != want {
			t.Errorf("checksums %v: rebuilding %s, want %s", hashes, got, want)
		}
	}
}

// Corrupt replicas are rebuilt one node at a time, and only if their shard has a healthy majority.
func TestRepairsLeaveAMajority(t *testing.T) {
	three := map[uint32][]string{1: {"a", "b", "c"}, 2: {"a", "b", "c"}, 3: {"a"}}
	for want, corrupt := range map[string][]replicaLocation{
		"[]":            {{3, "a"}},
		"[{1 a}]":       {{1, "a"}, {1, "a"}, {2, "b"}},
		"[{1 a} {2 a}]": {{1, "a"}, {2, "a"}},
		"[{2 c}]":       {{1, "a"}, {1, "b"}, {2, "c"}},
	} {
		c := &pass{Topology: Topology{Members: three}, corrupt: corrupt}
		if got := fmt.Sprint(c.replicasToRebuild()); got != want {
			t.Errorf("replicasToRebuild(%v) = %s, want %s", corrupt, got, want)
		}
	}
}

// flakyCluster has one node, whose local check returns the errors in order and then succeeds.
type flakyCluster struct {
	Shards
	errs []error
}

type flakyNode struct {
	peer.Checker
	cluster *flakyCluster
}

func (c *flakyCluster) Topology(context.Context) Topology {
	return oneShardTopology("a")
}

func (c *flakyCluster) Checker(string) (peer.Checker, error) { return flakyNode{cluster: c}, nil }

func (n flakyNode) Check(context.Context, func(check.Progress)) (r check.Report, err error) {
	if c := n.cluster; len(c.errs) > 0 {
		err, c.errs = c.errs[0], c.errs[1:]
	}
	return check.Report{Lists: 7}, err
}

func (flakyNode) ObserveEdges(context.Context, uint32, uint64, []check.Entry) (*check.Observation, error) {
	return new(check.Observation), nil
}

func TestCheckRestartsWhenAReplicaMoves(t *testing.T) {
	behind := graph.ErrReplicaBehind
	for name, c := range map[string]struct {
		errs []error
		want error
	}{
		"replica closed during the scan": {[]error{behind}, nil},
		"replica closed before the scan": {[]error{kv.ErrStopped, kv.ErrNotLeader}, nil},
		"node briefly unreachable":       {[]error{graph.ErrUnreachable}, nil},
		"replicas keep moving":           {[]error{behind, behind, behind, behind, behind}, behind},
		"other errors are final":         {[]error{graph.ErrLoading}, graph.ErrLoading},
	} {
		clocktest.Run(t, func(t *testing.T) {
			cluster := &flakyCluster{errs: c.errs}
			report, err := New(cluster, cluster, noLog).Check(t.Context(), false, nil)
			incomplete := err == nil && report.Lists != 7
			if !errors.Is(err, c.want) || incomplete {
				t.Errorf("%s: got %d lists and error %v, want error %v", name, report.Lists, err, c.want)
			}
		})
	}
}

// recoveredCluster has one node with one shard, which has had an incident. Each check adds another one.
type recoveredCluster struct {
	Shards
	report   check.Report
	incident uint64
	verified uint64
}

type recoveredNode struct {
	peer.Checker
	cluster *recoveredCluster
}

func (c *recoveredCluster) Topology(context.Context) Topology {
	return oneShardTopology("a")
}

func (c *recoveredCluster) Checker(string) (peer.Checker, error) {
	return recoveredNode{cluster: c}, nil
}

func (c *recoveredCluster) Schema() *graph.Schema { return nil }

func (c *recoveredCluster) FinishRepair(
	_ context.Context, _ *check.Comparison, shards map[uint32]*check.Observation,
) error {
	c.verified = shards[0].Recoveries.Incident
	return nil
}

// observeIncident returns the observation of a shard that needs a check, unless incident is 0.
func observeIncident(incident uint64) *check.Observation {
	obs := &check.Observation{Recoveries: check.Recoveries{Incident: incident}}
	for incident != 0 && !obs.NeedsCheck() {
		obs.Recoveries.Stage++
	}
	return obs
}

func (n recoveredNode) Check(context.Context, func(check.Progress)) (check.Report, error) {
	n.cluster.incident++
	return n.cluster.report, nil
}

func (n recoveredNode) ObserveEdges(context.Context, uint32, uint64, []check.Entry) (*check.Observation, error) {
	return observeIncident(n.cluster.incident), nil
}

func TestOnlyACompleteCleanCheckEndsEarlierIncidents(t *testing.T) {
	for _, c := range []struct {
		report check.Report
		want   uint64
	}{{check.Report{}, 7}, {check.Report{Faults: 1}, 0}, {check.Report{Skipped: 1}, 0}} {
		cluster := &recoveredCluster{report: c.report, incident: 7}
		_, err := New(cluster, cluster, noLog).Check(t.Context(), false, nil)
		if err != nil || cluster.verified != c.want {
			t.Errorf("%+v: verified incident %d with error %v, want %d", c.report, cluster.verified, err, c.want)
		}
	}
}

// A replica can be rebuilt only from a healthy majority.
func TestListIsClearedOnlyWithoutAHealthyMajority(t *testing.T) {
	everywhere, onTwo, onOne := graph.ListKey{Type: 1}, graph.ListKey{Type: 2}, graph.ListKey{Type: 3}
	c := &pass{Topology: Topology{
		Map:     &catalog.Map{Shards: []catalog.Shard{{Last: graph.NumSlots - 1}}},
		Members: map[uint32][]string{0: {"a", "b", "c"}},
	}}
	c.report.Repairs.Lists = []graph.ListKey{everywhere, onTwo, onOne, everywhere, onTwo, everywhere}
	if got, want := c.listsToClear(), []graph.ListKey{everywhere, onTwo}; !slices.Equal(got, want) {
		t.Errorf("listsToClear() = %v, want %v", got, want)
	}
}

// clusterWithDownNode adds the unreachable node "down" to a flakyCluster.
type clusterWithDownNode struct {
	flakyCluster
	members []string
}

func (c *clusterWithDownNode) Topology(context.Context) Topology {
	t := oneShardTopology(c.members...)
	t.Map = oneShardMap(0, "a", "down")
	t.Unreachable = []string{"down"}
	return t
}

func TestCheckNeedsOnlyTheNodesWithData(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		cluster := &clusterWithDownNode{members: []string{"a"}}
		report, err := New(cluster, cluster, noLog).Check(t.Context(), false, nil)
		if err != nil || report.Lists != 7 {
			t.Errorf("got %d lists and error %v, want the 7 lists of the reachable node", report.Lists, err)
		}
		cluster.members = []string{"a", "down"}
		_, err = New(cluster, cluster, noLog).Check(t.Context(), false, nil)
		if !errors.Is(err, graph.ErrUnreachable) {
			t.Errorf("got %v with a replica on the unreachable node, want %v", err, graph.ErrUnreachable)
		}
	})
}
