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
func (b *outboxBarrier) request(n int) int {
	b.wanted = max(b.wanted, b.started+n)
	return b.started + n
}

// announce makes the next round ensure that all shards assign only times after edgeTime.
func (b *outboxBarrier) announce(edgeTime int64) { b.edgeTime = max(b.edgeTime, edgeTime) }

// advance starts or continues a round if one is wanted. It does not wait for deliveries.
func (b *outboxBarrier) advance(ctx context.Context) {
	start := b.now()
	if b.finished == b.wanted || start.Before(b.pausedUntil) {
		return
	}
	failedToStart := b.started == b.finished && !b.startRound(ctx)
	// A shard that responds causes no pause. Otherwise one slow response would delay every job's end.
	if failedToStart || b.poll(ctx) != nil {
		now := b.now()
		b.pausedUntil = now.Add(barrierBackoffFactor * now.Sub(start))
	} else if len(b.pending) == 0 {
		b.finished++
	}
}

// startRound reads the positions of all shards. It fails if a shard does not respond, or if a split
// has created a shard that this node did not know of.
func (b *outboxBarrier) startRound(ctx context.Context) bool {
	b.pending = nil
	for _, desc := range b.meta.Owners() {
		res, err := b.query(ctx, desc.Shard, 0)
		if err != nil {
			return false
		}
		b.meta.ObserveOwners(res.Owners)
		if own := res.Owners.OfShard(desc.Shard); own == nil || own.First != desc.First || own.Last != desc.Last {
			return false
		}
		b.pending = append(b.pending, codec.StreamPosition{Shard: desc.Shard, Position: res.Cursor})
	}
	b.started++
	b.edgeTime = 0
	return true
}

// poll removes shards from b.pending, up to the first one that has not delivered its outbox yet.
func (b *outboxBarrier) poll(ctx context.Context) error {
	for ; len(b.pending) > 0; b.pending = b.pending[1:] {
		res, err := b.query(ctx, b.pending[0].Shard, b.pending[0].Position)
		if err != nil {
			return err
		}
		if res.Rejected != "" {
			return nil
		}
	}
	return nil
}

func (b *outboxBarrier) query(ctx context.Context, shard uint32, pos graph.Position) (codec.DeliverResult, error) {
	ctx, cancel := context.WithTimeout(ctx, jobStepTimeout)
	defer cancel()
	return b.execute(ctx, shard, codec.Barrier{Position: pos, EdgeTime: b.edgeTime}.Encode())
}
