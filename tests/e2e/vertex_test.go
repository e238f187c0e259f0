package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// addLikers adds likes from users 1 through n to the two notes with the IDs note and note+1.
func (d *daemon) addLikers(n int, note uint64) {
	d.t.Helper()
	for from := 1; from <= n; from += 2500 {
		var ms []*pb.Mutation
		for u := from; u < min(from+2500, n+1); u++ {
			for _, dst := range []uint64{note, note + 1} {
				ms = append(ms, &pb.Mutation{
					Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(uint64(u)), DstId: pb.FormatID(dst),
				})
			}
		}
		poll.Until(d.t, "a batch of likes is acknowledged", func() bool {
			resp, err := d.graph.MutateEdges(testCtx(d.t), &pb.MutateEdgesRequest{Mutations: ms})
			if err != nil && (!d.clustered || status.Code(err) != codes.Unavailable) {
				d.t.Fatal(err)
			}
			for _, e := range resp.GetErrors() {
				// A slow machine can delay the inverse edges, and a cluster can change its leaders.
				leaderChanged := d.clustered && (e.Retryable || e.Reason == "OUTCOME_UNKNOWN")
				if e.Reason != "INVERSE_PENDING" && !leaderChanged {
					d.t.Fatal(e)
				}
			}
			return err == nil && len(resp.Errors) == 0
		})
	}
}

// slowJobs returns the flags with which a job is slow enough to be interrupted, even on an idle node.
func slowJobs(t *testing.T) []string {
	return []string{"--config", testenv.WriteFile(t, "jobs.yaml", "storage: {job_edges_per_second: 5000}\n")}
}

// job returns the vertex job of a note. It retries while the shard has no leader.
func (d *daemon) job(note uint64) *pb.VertexJob {
	d.t.Helper()
	req := &pb.GetVertexJobRequest{Vertex: &pb.Vertex{Type: "note", Id: pb.FormatID(note)}}
	var job *pb.VertexJob
	poll.Within(time.Minute).UntilSuccess(d.t, "the status of the job", func() (err error) {
		job, err = d.graph.GetVertexJob(testCtx(d.t), req)
		return err
	})
	return job
}

// wantOneLikeEach fails the test unless users 1 through n each like exactly one note.
func (d *daemon) wantOneLikeEach(n int) {
	d.t.Helper()
	for from := 1; from <= n; from += 5000 {
		req := &pb.BatchCountEdgesRequest{
			Lists:       []*pb.ListKind{{Type: "like", Direction: pb.Direction_OUT}},
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		}
		for u := from; u < min(from+5000, n+1); u++ {
			req.Vertices = req.Vertices.Append(&pb.Vertex{Type: "user", Id: pb.FormatID(uint64(u))})
		}
		resp, err := d.graph.BatchCountEdges(testCtx(d.t), req)
		if err != nil {
			d.t.Fatal(err)
		}
		for i, c := range resp.Counts {
			if c != 1 {
				d.t.Fatalf("user %d has %d likes, want 1", from+i, c)
			}
		}
	}
}

// The process is killed twice while it deletes a popular note. The job must resume and remove the
// like from every user.
func TestVertexDeletionResumesAfterCrashes(t *testing.T) {
	if testscale.Long() { // A simulated node would keep its two million edges in memory, and copy them at each crash.
		testVertexDeletionResumesAfterCrashes(t)
		return
	}
	simulate(t, testVertexDeletionResumesAfterCrashes)
}

func testVertexDeletionResumesAfterCrashes(t *testing.T) {
	likers := testscale.RaiseForLong(20_000, 1_000_000)
	const note = 7
	dir := filepath.Join(t.TempDir(), "data")
	d := startDaemon(t, dir, slowJobs(t)...)
	d.addLikers(likers, note)
	start, err := d.graph.DeleteVertex(testCtx(t),
		&pb.DeleteVertexRequest{Vertex: &pb.Vertex{Type: "note", Id: pb.FormatID(note)}})
	if err != nil || start.State != pb.VertexState_VERTEX_DELETING || start.Total != uint64(likers) {
		t.Fatal(start, err)
	}
	lowerBound := uint64(0)
	for kill := range 2 {
		for j := d.job(note); j.State == pb.VertexState_VERTEX_DELETING && j.Done <= lowerBound+1000; j = d.job(note) {
			time.Sleep(5 * time.Millisecond)
		}
		j := d.job(note)
		if j.State != pb.VertexState_VERTEX_DELETING {
			t.Logf("the job had ended before kill %d", kill+1)
		}
		lowerBound = j.Done
		d.signal(syscall.SIGKILL)
		d.wait()
		d = startDaemon(t, dir, slowJobs(t)...)
		if j := d.job(note); j.State == pb.VertexState_VERTEX_DELETING && j.Done < lowerBound/2 {
			t.Errorf("the job's progress fell from %d to %d edges after the kill", lowerBound, j.Done)
		}
	}
	waitForJobEnd(t, d, note)
	if n := d.countLikes(note); n != 0 {
		t.Errorf("got %d likes after the deletion, want 0", n)
	}
	d.wantOneLikeEach(likers)
	d.check()
	d.addLike(1, note) // The ID can be reused.
	if n := d.countLikes(note); n != 1 {
		t.Errorf("the recreated note has %d likes, want 1", n)
	}
}

func waitForJobEnd(t *testing.T, d *daemon, note uint64) {
	t.Helper()
	poll.Within(10*time.Minute).UntilSuccess(t, "the job has finished", func() error {
		if job := d.job(note); job.State != pb.VertexState_VERTEX_ACTIVE {
			return fmt.Errorf("got %v", job)
		}
		return nil
	})
}

// A leader is killed while a note is being hidden. Unhiding the note must bring back its likes and
// its author's derived counter.
func TestHiddenEdgesSurviveTheLossOfALeader(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testHiddenEdgesSurviveTheLossOfALeader)
}

func testHiddenEdgesSurviveTheLossOfALeader(t *testing.T) {
	const note, likers = 7, 3000
	tc := startThreeNodes(t, slowJobs(t)...)
	tc.waitForStable()
	d := tc.node(0)
	d.addLikers(likers, note)
	author := &pb.Vertex{Type: "user", Id: pb.FormatID(99_999)}
	v := &pb.Vertex{Type: "note", Id: pb.FormatID(note)}
	d.retryWrite(func(ctx context.Context) error {
		_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: &pb.Edge{Src: author, Type: "published", Dst: v}})
		return err
	})
	d.retryWrite(func(ctx context.Context) error {
		_, err := d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: v})
		return err
	})
	lost := tc.busiestLeader()
	tc.nodes[lost].kill()
	d = tc.node((lost + 1) % 3)
	waitForState := func(want pb.VertexState) {
		t.Helper()
		poll.Within(time.Minute).UntilSuccess(t, "the job has finished", func() error {
			if job := d.job(note); job.State != want {
				return fmt.Errorf("got %v, want %v", job, want)
			}
			return nil
		})
	}
	likes := func(want int64) {
		t.Helper()
		if n := d.countLikes(note); n != uint64(want) {
			t.Errorf("%d likes, want %d", n, want)
		}
		got := int64(-1)
		for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(20 * time.Millisecond) {
			resp, err := d.counters.Get(testCtx(t),
				&pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: author, Metric: "likes_received"}})
			if status.Code(err) == codes.Unavailable { // The author's shard may still be electing a leader.
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			if got = resp.Counters[0].Value; got == want {
				return
			}
		}
		t.Errorf("the author has received %d likes, want %d", got, want)
	}
	waitForState(pb.VertexState_VERTEX_HIDDEN)
	likes(0)
	tc.restart(lost)
	d.retryWrite(func(ctx context.Context) error {
		_, err := d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: v})
		return err
	})
	waitForState(pb.VertexState_VERTEX_ACTIVE)
	for start := time.Now(); d.countLikes(note) != likers &&
		time.Since(start) < time.Minute; time.Sleep(20 * time.Millisecond) {
	}
	likes(likers)
	tc.waitForStable()
	d.check()
}
