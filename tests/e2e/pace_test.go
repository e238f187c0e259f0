package e2e

import (
	"context"
	"sync"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// keepReading counts the likes of a note through d until stop is called.
func (d *daemon) keepReading(note uint64) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var reader sync.WaitGroup
	reader.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(4 * time.Millisecond) {
			d.countLikes(note)
		}
	})

	return func() {
		cancel()
		reader.Wait()
	}
}

// The readers use a gateway, so no node that has the job or a replica answers them itself.
func TestJobSlowsDownForTheReadersOfAnotherNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const id, likers = 7, 5000
		tc := startThreeNodes(t)
		gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
		tc.waitForStable()
		d := tc.node(0)
		d.addLikers(likers, id)

		// timeScan returns the simulated time in which a job has reached all edges.
		timeScan := func(start func(context.Context) error, end pb.VertexState) time.Duration {
			time.Sleep(5 * time.Second) // The nodes poll each other meanwhile.
			began := time.Now()
			d.retryWrite(start)
			poll.Until(t, "the job has reached all edges", func() bool {
				job := d.job(id)
				return job.GetDone() >= likers || job.GetState() == end
			})
			took := time.Since(began)

			poll.Until(t, "the job has ended", func() bool { return d.job(id).GetState() == end })
			return took
		}

		stop := gateway.keepReading(id)
		busy := timeScan(func(ctx context.Context) error {
			_, err := d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: note(id)})
			return err
		}, pb.VertexState_VERTEX_HIDDEN)
		stop()

		idle := timeScan(func(ctx context.Context) error {
			_, err := d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: note(id)})
			return err
		}, pb.VertexState_VERTEX_ACTIVE)

		if busy < 950*time.Millisecond || idle > 400*time.Millisecond {
			t.Errorf("the scan took %v beside readers and %v without, want about 1s and at most 400ms", busy, idle)
		}
	})
}
