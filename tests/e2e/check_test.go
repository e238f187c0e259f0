package e2e

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// runCheck runs a consistency check and returns its final report.
func (d *daemon) runCheck(ctx context.Context, req *pb.CheckRequest) (*pb.CheckResponse, error) {
	stream, err := d.admin.Check(ctx, req)
	if err != nil {
		return nil, err
	}
	for {
		r, err := stream.Recv()
		if err == io.EOF {
			return nil, io.ErrUnexpectedEOF
		}
		if err != nil || r.GetDone() {
			return r, err
		}
	}
}

// runFullCheck repeats a cluster-wide check until one skips nothing, and returns its report.
func (tc *testCluster) runFullCheck() *pb.CheckResponse {
	tc.t.Helper()
	var r *pb.CheckResponse
	var err error
	// The attempts share one deadline, because a canceled check starts over. Long tests write a million lists.
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
		r, err = tc.node(0).runCheck(ctx, &pb.CheckRequest{Cluster: true})
		if err == nil && r.GetSkipped() == 0 {
			return r
		}
	}
	tc.t.Fatalf("no check completed: %v, %v", r, err)
	return nil
}

// verifyConsistent fails the test unless all replicas agree, every list is valid and every edge has
// its inverse.
func (tc *testCluster) verifyConsistent() {
	tc.t.Helper()
	r := tc.runFullCheck()
	if r.GetFaults() > 0 {
		tc.t.Errorf("%d faults: %q", r.GetFaults(), r.GetFindings())
	}
	tc.t.Logf("verified %d lists and %d edges across all replicas", r.GetLists(), r.GetEdges())
}

// deleteList stops the node and deletes an edge list from its replica only.
func (n *clusterNode) deleteList(v graph.Vertex, dir graph.Direction) { n.overwriteList(v, dir, nil) }

// overwriteList stops the node and replaces the rows of an edge list. A nil value deletes them.
func (n *clusterNode) overwriteList(v graph.Vertex, dir graph.Direction, with []byte) {
	n.cluster.t.Helper()
	n.stop()
	if n.overwriteStoredList(v, dir, with) == 0 {
		n.cluster.t.Fatalf("vertex %v: changed no rows", v)
	}
}

// overwriteStoredList is like overwriteList for a node that has stopped. It returns the number of rows.
func (n *clusterNode) overwriteStoredList(v graph.Vertex, dir graph.Direction, with []byte) int {
	n.cluster.t.Helper()
	return n.editStoredList(v, dir, func(b kv.Batch, key []byte) error {
		if with == nil {
			return b.Delete(key)
		}
		return b.Set(key, with)
	})
}

// openStoredState opens the state store of a stopped node.
func (n *clusterNode) openStoredState() (_ kv.Store, closeStore func()) {
	t := n.cluster.t
	t.Helper()
	dd, err := datadir.Open(n.dir, datadir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	store, err := pebblekv.Open(dd.StatePath(), pebblekv.Options{Profile: pebblekv.State, Merger: graph.Merger()})
	if err != nil {
		t.Fatal(errors.Join(err, dd.Close()))
	}

	return store, func() {
		if err := errors.Join(store.Close(), dd.Close()); err != nil {
			t.Error(err)
		}
	}
}

// editStoredList calls edit with each row of a vertex's lists in one direction, and returns the number of rows.
func (n *clusterNode) editStoredList(v graph.Vertex, dir graph.Direction, edit func(kv.Batch, []byte) error) int {
	t := n.cluster.t
	t.Helper()
	store, closeStore := n.openStoredState()
	defer closeStore()

	prefix := binary.BigEndian.AppendUint16(nil, uint16(graph.SlotOf(v)))
	prefix = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(prefix, uint16(v.Type)), v.ID)
	it, err := store.NewIter(kv.PrefixSpan(prefix))
	if err != nil {
		t.Fatal(err)
	}
	b, lost := store.NewBatch(), 0
	for ok := it.First(); ok; ok = it.Next() {
		if k := it.Key(); len(k) >= 16 && k[12] == 0x10 && k[15] == byte(dir) {
			lost++
			if err := edit(b, k); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := errors.Join(it.Close(), b.Commit(kv.Sync)); err != nil {
		t.Fatal(err)
	}
	return lost
}

func expectFindings(t *testing.T, r *pb.CheckResponse, wantTexts ...string) {
	t.Helper()
	for _, s := range wantTexts {
		if !strings.Contains(strings.Join(r.GetFindings(), "\n"), s) {
			t.Errorf("none of the %d findings contains %q: %q", r.GetFaults(), s, r.GetFindings())
		}
	}
}

// The check finds a list that is missing from one replica.
func TestClusterCheckComparesReplicas(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testClusterCheckComparesReplicas)
}

func testClusterCheckComparesReplicas(t *testing.T) {
	tc := startThreeNodes(t)
	for i := range uint64(60) {
		tc.node(0).addLike(i+1, i%7+1)
	}
	tc.verifyConsistent()
	tc.nodes[1].deleteList(graph.Vertex{Type: 2, ID: 3}, graph.In)
	tc.restart(1)
	tc.waitForStable()
	r := tc.runFullCheck()
	expectFindings(t, r, "differs from other replicas", "-> note:3: the inverse edge is missing",
		"total of incoming like edges")
	tc.repairUnderLoad()
}

// The check compares a forward edge with its inverse even if no node holds both.
func TestClusterCheckFindsMissingInverseOnAnotherNode(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testClusterCheckFindsMissingInverseOnAnotherNode)
}

func testClusterCheckFindsMissingInverseOnAnotherNode(t *testing.T) {
	// The damaged list must be the only copy, so that no comparison of replicas finds the fault.
	tc := startClusterWithReplication(t, 3, 1, "--read-replicas=0")
	for i := range uint64(200) {
		tc.node(0).addLike(i+1, i%11+1)
	}
	spread := func() bool {
		overview := tc.tryOverview()
		for _, n := range overview.GetNodes() {
			if n.GetReplicas() == 0 {
				return false
			}
		}
		return clustertest.IsStable(overview)
	}
	slowPoll.UntilSuccess(t, "the shards are spread over all nodes", func() error {
		if !spread() {
			return fmt.Errorf("cluster status: %v", tc.tryOverview())
		}
		return nil
	})
	tc.verifyConsistent()
	victim := tc.leaderOfVertex(graph.Vertex{Type: 2, ID: 3})
	tc.nodes[victim].deleteList(graph.Vertex{Type: 2, ID: 3}, graph.In)
	tc.restart(victim)
	tc.waitForStable()
	r := tc.runFullCheck()
	expectFindings(t, r, "-> note:3: the inverse edge is missing", "destination in shard")
	tc.repairUnderLoad()
}

// repairUnderLoad repairs the cluster during writes. The repair must fix everything and lose none
// of the writes.
func (tc *testCluster) repairUnderLoad() {
	t := tc.t
	t.Helper()
	var stop atomic.Bool
	var writer sync.WaitGroup
	likes := uint64(0)
	writer.Go(func() {
		for ctx := testCtx(t); likes == 0 || !stop.Load(); likes++ {
			for ctx.Err() == nil {
				time.Sleep(5 * time.Millisecond)
				_, err := tc.node(0).graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(10_000+likes, 500)})
				if err == nil {
					break
				}
			}
		}
	})
	r, err := tc.node(0).runCheck(testCtx(t), &pb.CheckRequest{Repair: true})
	stop.Store(true)
	writer.Wait()
	if err != nil {
		t.Fatal(err)
	}
	if r.GetRepairedFaults() == 0 || r.GetFaults() > 0 {
		t.Errorf("%d repaired, %d left: %q, %q", r.GetRepairedFaults(), r.GetFaults(), r.GetRepaired(), r.GetFindings())
	}
	tc.waitForStable()
	tc.verifyConsistent()
	if got := tc.node(0).countLikes(500); got != likes || likes == 0 {
		t.Errorf("got %d likes, want the %d acknowledged during the repair", got, likes)
	}
}

func TestScrubRepairsCorruption(t *testing.T) { simulate(t, testScrubRepairsCorruption) }

func testScrubRepairsCorruption(t *testing.T) {
	conf := testenv.WriteFile(t, "scrub.yaml", "cluster: {scrub_interval: 1s}\n")
	tc := startClusterWithReplication(t, 1, 1, "--config", conf)
	for i := range uint64(30) {
		tc.node(0).addLike(i+1, i%3+1)
	}
	tc.nodes[0].deleteList(graph.Vertex{Type: 2, ID: 3}, graph.In)
	tc.restart(0)
	// There is no other replica.
	tc.nodes[0].overwriteList(graph.Vertex{Type: 2, ID: 2}, graph.In, []byte("not a list"))
	tc.restart(0)
	count := func(note uint64) string {
		r, err := tc.node(0).graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{
			Vertex: &pb.Vertex{Type: "note", Id: pb.FormatID(note)}, Type: "like", Direction: pb.Direction_IN,
		})
		return fmt.Sprint(r.GetCount(), err)
	}
	slowPoll.UntilSuccess(t, "notes 2 and 3 have 10 likes each", func() error {
		if two, three := count(2), count(3); two != "10 <nil>" || three != "10 <nil>" {
			return fmt.Errorf("got %s and %s", two, three)
		}
		return nil
	})
	status, err := tc.node(0).admin.GetStatus(testCtx(t), &pb.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range status.GetShards() {
		if s.GetFault() != "" {
			t.Errorf("after the repair: %s", s.GetFault())
		}
	}
	tc.waitForStable()
	tc.verifyConsistent()
}

// leaderOfVertex returns the index of the node that leads the vertex's shard.
func (tc *testCluster) leaderOfVertex(v graph.Vertex) int {
	tc.t.Helper()
	overview := tc.overview()
	for _, s := range overview.GetShards() {
		if slot := uint32(graph.SlotOf(v)); s.GetCatalog() || slot < s.GetFirstSlot() || slot > s.GetLastSlot() {
			continue
		}
		for i := range tc.nodes {
			if tc.id(i) == s.GetLeader() {
				return i
			}
		}
	}
	tc.t.Fatalf("the shard of %v has no leader", v)
	return 0
}
