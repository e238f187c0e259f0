package e2e

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// simulateDiskEnv is the environment variable that makes a process under test use simulatedDiskFree.
const simulateDiskEnv = "LIANAD_TEST_SIMULATE_DISK"

// simulatedDiskFree returns the free space of a disk that holds only dir, and whose size is set by
// setDiskFree.
func simulatedDiskFree(dir string) (uint64, error) {
	text, err := os.ReadFile(dir + ".capacity")
	if errors.Is(err, fs.ErrNotExist) {
		return 1 << 40, nil
	} else if err != nil {
		return 0, err
	}
	capacity, err := strconv.ParseUint(string(text), 10, 64)
	return capacity - min(capacity, fileBytes(dir, "")), err
}

func setDiskFree(t *testing.T, dir string, free uint64) {
	t.Helper()
	if err := os.WriteFile(dir+".capacity", fmt.Append(nil, fileBytes(dir, "")+free), 0o600); err != nil {
		t.Fatal(err)
	}
}

// fileBytes returns the size of the files under dir that have the suffix. Files may vanish meanwhile.
func fileBytes(dir, suffix string) (total uint64) {
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && strings.HasSuffix(path, suffix) {
			total += uint64(info.Size())
		}
		return nil
	})
	return total
}

const (
	bulkyBatchEdges = 200
	bulkyPropBytes  = 800
)

// idsInShard returns the first n IDs of a vertex type that belong to the given shard of a two-shard cluster.
func idsInShard(typeName string, shard graph.Slot, n int) (ids []uint64) {
	typ, _ := graph.DefaultSchema().VertexType(typeName)
	for id := uint64(1); len(ids) < n; id++ {
		if graph.SlotOf(graph.Vertex{Type: typ, ID: id})/(graph.NumSlots/2) == shard {
			ids = append(ids, id)
		}
	}
	return ids
}

// bulkyNote returns the ID of a note that has one like in each batch of mutateBulky.
func bulkyNote() uint64 { return idsInShard("note", 0, 1)[0] }

// mutateBulky adds or deletes one batch of edges with large, incompressible properties. All batches
// touch the same edge lists in shard 0, with one edge per list. It returns false if the disk is full.
func (d *daemon) mutateBulky(op pb.MutationOp, batch uint64) bool {
	d.t.Helper()
	req := &pb.MutateEdgesRequest{}
	users, notes := idsInShard("user", 0, bulkyBatchEdges), idsInShard("note", 0, bulkyBatchEdges)
	for i := range uint64(bulkyBatchEdges) {
		m := &pb.Mutation{
			Op: op, Type: "like", SrcId: pb.FormatID(users[i]), DstId: pb.FormatID(notes[(i+batch)%bulkyBatchEdges]),
		}
		if op == pb.MutationOp_ADD {
			noise := make([]byte, bulkyPropBytes*3/4)
			rand.Read(noise)
			m.Properties = map[string]string{"p": base64.StdEncoding.EncodeToString(noise)}
		}
		req.Mutations = append(req.Mutations, m)
	}
	resp, err := d.graph.MutateEdges(testCtx(d.t), req)
	failed := resp.GetErrors()
	callRejected := err != nil && reason(err) == "DISK_FULL"
	itemRejected := len(failed) > 0 && failed[0].GetReason() == "DISK_FULL"
	if callRejected || itemRejected {
		return false
	}
	if err != nil || len(failed) > 0 {
		d.t.Fatalf("batch %d: %v %v", batch, err, failed[:min(1, len(failed))])
	}
	return true
}

func TestWritesResumeAfterDeletingFromAFullDisk(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const reserve, batches = 256 << 20, 75
	dir := filepath.Join(t.TempDir(), "data")
	// The stop below flushes all edges. With the race detector on a busy machine, that can exceed the default timeout.
	cfg := testenv.WriteFile(t, "liana.yaml",
		fmt.Sprintf("stop_timeout: 1m\ndisk:\n  reserve_bytes: %d\nstorage:\n  change_log_bytes: 33554432\n", reserve))
	start := func() *daemon {
		return launchWith(t, []string{simulateDiskEnv + "=1"},
			testenv.StartArgs(dir, "--shards", "1", "--config", cfg)...).daemon()
	}
	d := start()
	for batch := range uint64(batches) {
		d.mutateBulky(pb.MutationOp_ADD, batch)
	}
	// The state store has no write-ahead log, so it takes no disk space until a restart flushes it.
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	d = start()
	// The Raft log, the edges and the change log take at least 12 MB each, and the other files
	// take several more. Writes resume only if all three shrink.
	capacity := reserve + reserve/16 + 14<<20
	if err := os.WriteFile(dir+".capacity", fmt.Append(nil, capacity), 0o600); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "DISK_FULL", func() bool {
		_, err := d.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1<<40, 1<<40)})
		return err != nil && reason(err) == "DISK_FULL"
	})
	for batch := range uint64(batches) {
		poll.Until(t, "deletes are accepted", func() bool { return d.mutateBulky(pb.MutationOp_DELETE, batch) })
	}
	poll.Until(t, "writes resume", func() bool { return d.mutateBulky(pb.MutationOp_ADD, 0) })
	if n := d.countLikes(bulkyNote()); n != 1 {
		t.Errorf("the note has %d likes, want 1", n)
	}
}

func TestTablesShrinkAfterABulkDelete(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const batches, changeLog = 75, 1 << 20
	dir := filepath.Join(t.TempDir(), "data")
	cfg := testenv.WriteFile(t, "liana.yaml",
		fmt.Sprintf("memory: 256MiB\nstorage:\n  change_log_bytes: %d\n", changeLog))
	d := startDaemon(t, dir, "--shards", "2", "--config", cfg)
	for batch := range uint64(batches) {
		d.mutateBulky(pb.MutationOp_ADD, batch)
	}
	// Shard 1 takes a snapshot that contains all edges, and then stays idle.
	d.addLike(idsInShard("user", 1, 1)[0], idsInShard("note", 1, 1)[0])
	for batch := range uint64(batches) {
		if batch%5 != 0 {
			d.mutateBulky(pb.MutationOp_DELETE, batch)
		}
	}
	// The remaining lists are still trees, so each direction stores an edge by ID and by time.
	const live = 4*batches/5*bulkyBatchEdges*bulkyPropBytes + changeLog
	tables := func() uint64 { return fileBytes(filepath.Join(dir, "state"), ".sst") }
	t.Logf("after the deletes: %d bytes of tables, %d live", tables(), live)
	poll.Until(t, "the tables shrink", func() bool { return tables() > 0 && tables() <= live*4/3 })
	if n := d.countLikes(bulkyNote()); n != batches/5 {
		t.Errorf("the note has %d likes, want %d", n, batches/5)
	}
}

func TestLowDiskNodeGivesUpItsLeaderships(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testLowDiskNodeGivesUpItsLeaderships)
}

func testLowDiskNodeGivesUpItsLeaderships(t *testing.T) {
	t.Setenv(simulateDiskEnv, "1")
	tc := startThreeNodes(t)
	low := tc.busiestLeader()
	id := tc.id(low)
	// leads reports whether one of the given nodes leads a shard. A shard without a leader matches "".
	leads := func(nodes ...string) bool {
		return slices.ContainsFunc(tc.overview().GetShards(), func(s *pb.ClusterShard) bool {
			return s.GetId() < graph.MaxShards && slices.Contains(nodes, s.GetLeader())
		})
	}
	setDiskFree(t, tc.nodes[low].dir, 400<<20)
	poll.Until(t, "the node leads no shard", func() bool { return !leads(id, "") })
	// The writes span several rounds of the balancer and go through every node.
	for i, deadline := uint64(1), time.Now().Add(3*time.Second); i < 50 || time.Now().Before(deadline); i++ {
		_, err := tc.node(int(i%3)).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(i, i)})
		if back := leads(id); err != nil || back {
			t.Fatalf("write %d: error %v, the node leads again: %t", i, err, back)
		}
		time.Sleep(20 * time.Millisecond)
	}
	setDiskFree(t, tc.nodes[low].dir, 1<<40)
	poll.Until(t, "the node leads again", func() bool { return leads(id) })
}
