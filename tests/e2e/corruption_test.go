package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// bigLike returns a like with a large property, so that a few of them fill an SSTable block.
func bigLike(src, dst uint64) *pb.Edge {
	e := like(src, dst)
	e.Properties = map[string]string{"text": incompressibleText(src)}
	return e
}

// incompressibleText returns 800 pseudorandom letters that depend only on src.
func incompressibleText(src uint64) string {
	rng, b := rand.New(rand.NewSource(int64(src))), make([]byte, 800)
	for i := range b {
		b[i] = byte('a' + rng.Intn(26))
	}
	return string(b)
}

// withStores opens the stores of a stopped node and calls do.
func (n *clusterNode) withStores(do func(state, log *pebblekv.Store)) {
	t := n.cluster.t
	t.Helper()
	dd, err := datadir.Open(n.dir, datadir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer dd.Close()
	state, err := pebblekv.Open(dd.StatePath(), pebblekv.Options{Profile: pebblekv.State, Merger: graph.Merger()})
	if err != nil {
		t.Fatal(err)
	}
	log, err := pebblekv.Open(dd.LogPath(), pebblekv.Options{Profile: pebblekv.Log})
	if err != nil {
		t.Fatal(err)
	}
	do(state, log)
	if err := errors.Join(log.Close(), state.Close()); err != nil {
		t.Fatal(err)
	}
}

// stop shuts the node down gracefully.
func (n *clusterNode) stop() {
	d := n.markDown()
	d.signal(syscall.SIGTERM)
	d.wait()
}

// corruptShardMetadata overwrites the first row that a shard's state machine loads.
func corruptShardMetadata(t *testing.T, state kv.Store, shard uint32) {
	t.Helper()
	key := append(binary.BigEndian.AppendUint32([]byte{0xff, 0xf0}, shard), 'm')
	b := state.NewBatch()
	if _, err := state.Get(nil, key); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.Set(key, []byte("bad")), b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
}

// corruptOutList overwrites the list of a user's likes.
func corruptOutList(t *testing.T, state kv.Store, user uint64) {
	t.Helper()
	prefix := binary.BigEndian.AppendUint16(nil, uint16(graph.SlotOf(graph.Vertex{Type: 1, ID: user})))
	prefix = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(prefix, 1), user)
	it, err := state.NewIter(kv.PrefixSpan(prefix))
	if err != nil {
		t.Fatal(err)
	}
	b := state.NewBatch()
	for ok := it.First(); ok; ok = it.Next() {
		if k := it.Key(); len(k) >= 16 && k[12] == 0x10 {
			err = errors.Join(err, b.Set(k, []byte("bad")))
		}
	}
	if n := b.Count(); n == 0 {
		t.Fatal("the user has no edge list")
	}
	if err := errors.Join(err, it.Close(), b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
}

// truncateRaftLog deletes the newer half of a shard's Raft log.
func truncateRaftLog(t *testing.T, log kv.Store, shard uint32) {
	t.Helper()
	it, err := log.NewIter(kv.PrefixSpan(binary.BigEndian.AppendUint32([]byte{1}, shard)))
	if err != nil {
		t.Fatal(err)
	}
	var keys [][]byte
	for ok := it.First(); ok; ok = it.Next() {
		keys = append(keys, bytes.Clone(it.Key()))
	}
	b := log.NewBatch()
	for _, k := range keys[len(keys)/2:] {
		if err := b.Delete(k); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(it.Close(), b.Commit(kv.Sync), b.Close()); err != nil || len(keys) < 2 {
		t.Fatalf("%d entries, %v", len(keys), err)
	}
}

// corruptTable finds text in an SSTable and flips one of its bits.
func corruptTable(t *testing.T, dir, text string) {
	t.Helper()
	tables, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range tables {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if at := bytes.Index(b, []byte(text[100:140])); at >= 0 {
			b[at] ^= 1
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("none of the %d tables contains the text", len(tables))
}

// Four replicas on a stopped node are each corrupted in a different way. The node must start, serve
// correct results and rebuild them from other nodes automatically.
func TestCorruptReplicasAreRebuilt(t *testing.T) {
	tc := startThreeNodes(t)
	const likes = 400
	tc.addAll(likes, func(i uint64) *pb.Edge { return bigLike(i+1, i%20+1) })
	const victim = 1
	n := tc.nodes[victim]
	before := replicasOn(tc.overview(), tc.id(victim))
	n.stop()
	firstOf := func(shard uint32) uint64 {
		src := uint64(1)
		for shardOf(src) != shard {
			src++
		}
		return src
	}
	n.withStores(func(state, log *pebblekv.Store) {
		corruptShardMetadata(t, state, 1)
		truncateRaftLog(t, log, 2)
		corruptOutList(t, state, firstOf(3))
		if err := state.Compact(kv.Span{}); err != nil {
			t.Fatal(err)
		}
	})
	corruptTable(t, filepath.Join(n.dir, "state"), incompressibleText(firstOf(0)))
	// Simulate a snapshot transfer that the shutdown interrupted.
	left := filepath.Join(n.dir, "state.incoming", "half")
	if err := os.MkdirAll(left, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(left, "000001.sst"), []byte("half a table"), 0o600); err != nil {
		t.Fatal(err)
	}

	node := launchWith(t, tc.proxy.env(n.name), testenv.StartArgs(n.dir, "--peer-addr", n.peer)...)
	a := tc.await("a warning about corruption", func(a *pb.GetClusterResponse) bool {
		return hasWarning(a, "is corrupt and will be rebuilt")
	})
	t.Logf("warnings: %q", a.GetWarnings())
	n.mu.Lock()
	n.d, n.up = node.daemon(), true
	n.mu.Unlock()
	// These reads hit the remaining corruption and must still succeed.
	for i := range uint64(likes) {
		r, err := n.d.graph.HasEdge(testCtx(t),
			&pb.HasEdgeRequest{Src: like(i+1, 1).Src, Type: "like", Dst: like(1, i%20+1).Dst})
		if err != nil || !r.GetExists() {
			t.Fatalf("edge %d: %v, %v", i, r.GetExists(), err)
		}
	}
	// The warnings come from the last reconciliation round, so they can lag behind the replicas.
	tc.await("all replicas are rebuilt and no warnings remain", func(a *pb.GetClusterResponse) bool {
		after := replicasOn(a, tc.id(victim))
		return clustertest.IsStable(a) && len(a.GetWarnings()) == 0 &&
			after[0] != before[0] && after[1] != before[1] && after[2] != before[2] && after[3] != before[3]
	})
	if _, err := os.Stat(left); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the partial snapshot was not removed: %v", err)
	}
	tc.verifyConsistent()
	if text := n.d.stderr.String(); strings.Contains(text, "panic") {
		t.Error("the node logged a panic")
	}
	checkNodeRebuild(t, tc, victim)
}

// checkNodeRebuild corrupts a node's whole store and follows the recovery steps that the node
// prints when it exits.
func checkNodeRebuild(t *testing.T, tc *testCluster, victim int) {
	t.Helper()
	n, lost := tc.nodes[victim], tc.id(victim)
	n.stop()
	manifests, err := filepath.Glob(filepath.Join(n.dir, "state", "MANIFEST-*"))
	if err != nil || len(manifests) == 0 {
		t.Fatalf("manifests %q, %v", manifests, err)
	}
	for _, path := range manifests {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		b[len(b)/2] ^= 0xff
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	launchWith(t, tc.proxy.env(n.name), testenv.StartArgs(n.dir, "--peer-addr", n.peer)...).
		wantExit(exitFailed, "the data of this node cannot be used any more", "remove-node "+lost)
	if err := os.RemoveAll(n.dir); err != nil {
		t.Fatal(err)
	}
	n.start("--join", tc.nodes[0].peer, "--peer-addr", n.peer)
	tc.retryWhileRejected("the lost node is removed", func() error {
		_, err := tc.node(0).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
		return err
	})
	tc.await("the node is replaced", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, lost) && nodeState(a, lost) == "removed" && clustertest.IsStable(a)
	})
	tc.verifyConsistent()
}

// replicasOn returns the IDs of a node's replicas by shard.
func replicasOn(a *pb.GetClusterResponse, node string) map[uint32]string {
	out := map[uint32]string{}
	for _, s := range a.GetShards() {
		for _, r := range s.GetReplicas() {
			if r.GetNode() == node && !s.GetCatalog() {
				out[s.GetId()] = r.GetReplica()
			}
		}
	}
	return out
}

// shardOf returns the shard of a user in a cluster with its four initial shards.
func shardOf(user uint64) uint32 { return shardOfVertex(1, user) }

func shardOfNote(note uint64) uint32 { return shardOfVertex(2, note) }

func shardOfVertex(t graph.VertexType, id uint64) uint32 {
	return uint32(graph.SlotOf(graph.Vertex{Type: t, ID: id})) / (graph.NumSlots / 4)
}
