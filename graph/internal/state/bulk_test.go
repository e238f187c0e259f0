package state_test

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// loadStep applies one step of a bulk load of likes to shard 0, and returns why it was rejected.
func (tc *testCluster) loadStep(op codec.UploadOp, part graph.UploadPart) (rejected string) {
	cmd := codec.UploadCommand{Op: op, UploadID: loadID(1), Types: []graph.EdgeType{1}, Part: part}
	return tc.apply(tc.machines[0], true, cmd.Encode())[0].(codec.DeliverResult).Rejected
}

// nextDiscard plans a step of an aborting load, as the shard's leader does.
func (tc *testCluster) nextDiscard(shard uint32, rows int) codec.UploadCommand {
	step, err := tc.machines[shard].Views().Peek().NextDiscard(rows)
	graphtest.Must(tc.t, err)
	return step
}

// abortLoad aborts the load in shard 0 and deletes its rows.
func (tc *testCluster) abortLoad() {
	tc.loadStep(codec.UploadOpAbort, graph.UploadPart{})
	for tc.machines[0].Applied().Load.Phase < graph.UploadAborted {
		tc.apply(tc.machines[0], true, tc.nextDiscard(0, 1).Encode())
	}
}

// onlyPart returns the part that loads one like into a cluster with a single shard.
func (tc *testCluster) onlyPart(user, note uint64) (part graph.UploadPart) {
	b := bulk.NewBuilder(bulk.Config{
		PartBytes: 1 << 10, RunBytes: 1 << 10, TempDir: tc.t.TempDir(), Lists: edgelist.DefaultOptions(),
	})
	defer b.Close()
	graphtest.Must(tc.t,
		b.Add(graphtest.EdgeDef(1), &graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note, Time: 1}))
	_, err := b.Build(tc.owners(), 1, func(p graph.UploadPart, _ float64) error {
		part = p
		return nil
	})
	graphtest.Must(tc.t, err)
	return part
}

// newClusterWithLostPart returns a shard that has the rows of a load's first part, but has lost the
// batch that counts them. The shard has since been recovered.
func newClusterWithLostPart(t *testing.T) *testCluster {
	s := newTestCluster(t, 1)
	s.loadStep(codec.UploadOpBegin, graph.UploadPart{})
	s.loadStep(codec.UploadOpStart, graph.UploadPart{})
	ingest := codec.UploadCommand{Op: codec.UploadOpStage, UploadID: loadID(1), Part: s.onlyPart(1, 2)}
	res, err := graphtest.ApplyCommands(s.machines[0], 1, ingest.Encode())
	if err != nil || res[0].(codec.DeliverResult).Rejected != "" {
		t.Fatalf("ingest: got %+v and error %v", res, err)
	}
	s.machines[0].Close()
	s.open(0)
	s.apply(s.machines[0], false, codec.EncodeRecover(0))
	s.restart(0)
	return s
}

func TestAbortDeletesPartLostInRecovery(t *testing.T) {
	s := newClusterWithLostPart(t)
	s.abortLoad()
	s.loadStep(codec.UploadOpRelease, graph.UploadPart{})
	if n, err := s.machines[0].CountList(graphtest.LikesOfNote(2)); n != 0 || err != nil {
		t.Errorf("got %d likes and error %v after the abort, want none", n, err)
	}
	s.verify()
}

// A commit would make the rows of both inputs visible.
func TestLoadRejectsOtherInputAfterPartLostInRecovery(t *testing.T) {
	s := newClusterWithLostPart(t)
	if s.loadStep(codec.UploadOpStage, s.onlyPart(3, 4)) == "" {
		t.Error("the shard accepted a part of another input")
	}
}

// A bulk load does not read tombstones, so it could bring back deleted edges.
func TestLoadIsRejectedWhileDeletesAreRemembered(t *testing.T) {
	note := graph.Vertex{Type: 2, ID: 2}
	for name, remove := range map[string]func(s *jobCluster){
		"unwritten delete": func(s *jobCluster) { s.write(likeAt(graph.OpDelete, 1, 2, 1), false) },
		"stored delete":    func(s *jobCluster) { s.write(likeAt(graph.OpDelete, 1, 2, 1), true) },
		"clear": func(s *jobCluster) {
			s.startJob(graph.JobRequest{Op: graph.VertexClear, Vertex: note, Clear: incomingLikes}, true)
			s.finishJobs()
		},
		"vertex deletion": func(s *jobCluster) {
			s.startJob(graph.JobRequest{Op: graph.VertexDelete, Vertex: note}, true)
			s.finishJobs()
		},
	} {
		s := newByTimeCluster(t, 1)
		remove(s)
		if got := s.loadStep(codec.UploadOpBegin, graph.UploadPart{}); !strings.Contains(got, "remembers deletes") {
			t.Errorf("%s: got the rejection %q, want one that names the deletes", name, got)
			continue
		}
		// The expired tombstones are still in the store, and another type gets a new one.
		s.clockOffset += 3 * time.Hour.Microseconds()
		s.apply(s.machines[0], false, []byte{codec.CmdExpire})
		s.write(graph.Mutation{Op: graph.OpDelete, Type: s.edgeType("published"), Src: 1, Dst: 2}, false)
		if got := s.loadStep(codec.UploadOpBegin, graph.UploadPart{}); got != "" {
			t.Errorf("%s: the load was rejected after the window: %s", name, got)
		}
	}
}
