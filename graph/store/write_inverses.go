package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/kv/wait"
)

// inverseEdge locates the outbox record that carries a mutation from the source vertex's shard to
// the destination vertex's shard.
type inverseEdge struct {
	from, to uint32
	pos      graph.Position // position that the stream must reach, or 0 if there is nothing to wait for
	// If the receiver has reported it, appliedAt is the position of the destination's slot with the record.
	appliedAt graph.Position
	count     *outbox.CountRequest // set if the delivery should return the length of the destination's list
}

// requestCounts makes the deliveries to other nodes return the counts that the mutations ask for.
func (c *mutateCall) requestCounts() {
	for i := range c.mutations {
		m := &c.mutations[i]
		e := &c.inverses[i]
		if !m.ReturnCount || c.writer.replicas.IsLeader(e.to) {
			continue
		}
		r := c.writer.replicas.Get(e.from)
		if r == nil {
			continue
		}
		if stream := r.Outbox.Stream(e.to); stream != nil {
			def, _ := c.schema.EdgeTypeByID(m.Type)
			e.count = stream.RequestCount(def.InverseList(m.Dst))
		}
	}
}

func (c *mutateCall) closeCountRequests() {
	for _, e := range c.inverses {
		if e.count != nil {
			e.count.Close()
		}
	}
}

// checkBacklogs returns graph.ErrBacklogged if any of the edges' outbox streams exceeds
// Config.MaxBacklogBytes or, for a write that waits for its inverse edges, Config.MaxBacklogAge.
func (w *Writer) checkBacklogs(inverses []inverseEdge, wait graph.Wait) error {
	now := time.Now()
	for _, e := range inverses {
		r := w.replicas.Get(e.from)
		if r == nil {
			continue
		}

		stream := r.Outbox.Stream(e.to)
		if stream == nil {
			continue
		}

		bytes, age := stream.Backlog(now)
		tooOld := wait == graph.WaitBoth && age > w.maxBacklogAge
		if bytes > w.maxBacklogBytes || tooOld {
			return fmt.Errorf("the outbox from shard %d to shard %d is behind by %d bytes and %v: %w",
				e.from, e.to, bytes, age, graph.ErrBacklogged)
		}
	}

	return nil
}

// awaitInverses waits until the destination shards have applied the inverse edges. If waiting for a
// shard fails, the affected mutations are marked InversePending. It waits even for a mutation that
// changed nothing, which may be the retry of one whose inverse edge is still in flight.
func (c *mutateCall) awaitInverses(ctx context.Context) {
	for i := range c.inverses {
		if c.inverses[i].pos == 0 {
			continue
		}

		// An update that found no edge has no inverse edge that could be pending.
		if err := c.awaitInverse(ctx, i); err != nil && c.results[i].Outcome != graph.Missing {
			c.results[i].Outcome = graph.InversePending
			c.results[i].Err = err
		}
	}
}

// awaitInverse waits for the inverse edge of mutation i. If the destination shard splits, it waits
// for the new owner instead.
func (c *mutateCall) awaitInverse(ctx context.Context, i int) error {
	e := &c.inverses[i]
	_, dst := c.slots(i)
	routesVersion := uint64(0) // version of the routing table that chose e.to after a split

	for r := c.writer.replicas.Get(e.from); r != nil; {
		if stream := r.Outbox.Stream(e.to); stream != nil {
			err := stream.WaitAcked(ctx, e.pos, routesVersion)
			if err == nil {
				e.appliedAt = stream.AppliedAt(e.pos, dst)
			}
			if !errors.Is(err, outbox.ErrRerouted) {
				return err
			}

			routes := r.Views.Routes()
			e.to = routes.OfSlot(dst).Shard
			routesVersion = routes.Version
			continue
		}

		if routesVersion == 0 || !r.Views.IsLeader() {
			break
		}
		// A split has just created the destination shard, and its stream has not started yet.
		if err := wait.Sleep(ctx, time.Millisecond); err != nil {
			return fmt.Errorf("%w: %w", graph.ErrInversePending, err)
		}
	}

	return outbox.LeaderChanged(e.from)
}
