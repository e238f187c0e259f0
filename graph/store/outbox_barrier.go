package store

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// After a shard fails to respond, the barrier pauses for barrierBackoffFactor times as long as that step
// took. This limits the time lost, because each step blocks all jobs on the node.
const barrierBackoffFactor = 9

// outboxBarrier waits for the outboxes of all shards in numbered rounds. A round finishes when every outbox
// record that existed at its start has been applied by its receiver and deleted by its sender. It also
// waits for the purge of dropped types, whose rows may mention any vertex.
//
// A round reads the position of every shard, and then polls each shard until it has no records up to
// that position. A split does not disturb a round, because queued records stay with the shard that
// queued them and keep their positions. All jobs on a node share the rounds.
type outboxBarrier struct {
	meta    *graph.Metadata
	execute func(ctx context.Context, shard uint32, cmd []byte) (codec.DeliverResult, error)
	now     func() time.Time

	started, finished, wanted int                    // numbers of rounds
	pending                   []codec.StreamPosition // shards that the current round still waits for
	pausedUntil               time.Time
	edgeTime                  int64 // the next round advances the clock of every shard to this time
}

// request asks for n rounds that have not started yet, and returns the number of the last one.
func (d *outboxBarrier) request(n int) int {
	d.wanted = max(d.wanted, d.started+n)
	return d.started + n
}

// announce makes the next round ensure that all shards assign only times after edgeTime.
func (d *outboxBarrier) announce(edgeTime int64) { d.edgeTime = max(d.edgeTime, edgeTime) }

// advance starts or continues a round if one is wanted. It does not wait for deliveries.
func (d *outboxBarrier) advance(ctx context.Context) {
	start := d.now()
	if d.finished == d.wanted || start.Before(d.pausedUntil) {
		return
	}
	failedToStart := false
	if d.started == d.finished {
		failedToStart = !d.startRound(ctx)
	}
	// A shard that responds causes no pause. Otherwise one slow response would delay every job's end.
	if failedToStart || d.poll(ctx) != nil {
		now := d.now()
		d.pausedUntil = now.Add(barrierBackoffFactor * now.Sub(start))
	} else if len(d.pending) == 0 {
		d.finished++
	}
}

// startRound reads the positions of all shards. It fails if a shard does not respond, or if a split
// has created a shard that this node did not know of.
func (d *outboxBarrier) startRound(ctx context.Context) bool {
	d.pending = nil
	for _, desc := range d.meta.Owners() {
		res, err := d.query(ctx, desc.Shard, 0)
		if err != nil {
			return false
		}
		d.meta.ObserveOwners(res.Owners)
		if own := res.Owners.OfShard(desc.Shard); own == nil || own.First != desc.First || own.Last != desc.Last {
			return false
		}
		d.pending = append(d.pending, codec.StreamPosition{Shard: desc.Shard, Position: res.Cursor})
	}
	d.started++
	d.edgeTime = 0
	return true
}

// poll removes shards from d.pending, up to the first one that has not delivered its outbox yet.
func (d *outboxBarrier) poll(ctx context.Context) error {
	for ; len(d.pending) > 0; d.pending = d.pending[1:] {
		res, err := d.query(ctx, d.pending[0].Shard, d.pending[0].Position)
		if err != nil {
			return err
		}
		if res.Rejected != "" {
			return nil
		}
	}
	return nil
}

func (d *outboxBarrier) query(ctx context.Context, shard uint32, pos graph.Position) (codec.DeliverResult, error) {
	ctx, cancel := context.WithTimeout(ctx, jobStepTimeout)
	defer cancel()
	return d.execute(ctx, shard, codec.Barrier{Position: pos, EdgeTime: d.edgeTime}.Encode())
}
