package store

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// A Writer proposes client writes to the shards that this node leads.
type Writer struct {
	meta            *graph.Metadata
	replicas        *replica.Set
	barrier         *replica.Barrier
	reader          *Reader
	checkDisk       func(deleting bool) error
	maxBacklogBytes int
	maxBacklogAge   time.Duration
}

// admit blocks while a backup has paused writes. It returns an error if the disk has no space
// for the write.
func (w *Writer) admit(ctx context.Context, deleting bool) error {
	if err := w.barrier.Wait(ctx); err != nil {
		return err
	}
	return w.checkDisk(deleting)
}

// proposeByShard groups n items by the shard that owns their slot, and proposes one command for each group.
func (w *Writer) proposeByShard(
	ctx context.Context, n int, slotOf func(i int) graph.Slot, encode func(indexes []int) []byte,
) []shardBatch {
	batches := groupByShard(w.meta.Owners(), n, slotOf)
	for i := range batches {
		b := &batches[i]
		b.propose(ctx, w.replicas, func() []byte { return encode(b.indexes) })
	}
	return batches
}

func groupByShard(owners graph.Owners, n int, slotOf func(i int) graph.Slot) (batches []shardBatch) {
	if len(owners) == 1 && n > 0 { // Finding a slot would mean hashing a key.
		indexes := make([]int, n)
		for i := range indexes {
			indexes[i] = i
		}
		return []shardBatch{{shard: owners[0].Shard, indexes: indexes}}
	}

	byShard := map[uint32]int{} // index in batches
	for i := range n {
		id := owners.OfSlot(slotOf(i)).Shard
		at, ok := byShard[id]
		if !ok {
			at = len(batches)
			byShard[id] = len(batches)
			batches = append(batches, shardBatch{shard: id, indexes: make([]int, 0, min(n-i, 64))})
		}
		batches[at].indexes = append(batches[at].indexes, i)
	}
	return batches
}

// errNotOwned returns the retryable error for a command that a shard rejected because it does not
// own the slot or has an older schema.
func (w *Writer) errNotOwned(id uint32, slot graph.Slot) error {
	rejected := fmt.Errorf(
		"shard %d rejected a command for slot %d because it does not serve the slot or has an older schema: %w",
		id, slot, kv.ErrNotLeader)
	if r := w.replicas.Get(id); r != nil {
		if v := r.Views.Peek(); v != nil {
			return v.WithOwners(slot, rejected)
		}
	}
	return rejected
}

// shardBatch is the part of a request that is sent to one shard.
type shardBatch struct {
	shard    uint32
	indexes  []int // indexes of the batch's items in the request, in ascending order
	group    *shard.Shard
	command  []byte
	proposal *shard.Proposal
	err      error
}

// propose submits the command without waiting, so that the shards of a request work at the same time. It calls encode
// only if this node runs the shard. The method wait reports any error.
func (b *shardBatch) propose(ctx context.Context, replicas *replica.Set, encode func() []byte) {
	group, err := replicas.InitializedGroup(b.shard)
	if err != nil {
		b.err = err
		return
	}

	// The guard makes the shard reject the command if the names in the request have changed their meaning by the
	// time that it is applied. Only a check in log order can rule that out.
	b.group = group
	b.command = codec.Guard(graph.SchemaVersionFrom(ctx), encode())
	b.proposal, b.err = group.Submit(ctx, b.command, shard.Client)
}

// wait returns the result of the command, or the error from proposing or applying it. It proposes a
// postponed command again.
func (b *shardBatch) wait(ctx context.Context, replicas *replica.Set) (any, error) {
	if b.err != nil {
		return nil, replicas.WithLeaderHint(b.shard, b.err)
	}

	// A postponed command had no effect. The commands before it had used up the work budget of its log entry.
	res, err := b.proposal.Wait(ctx)
	for res == (codec.Postponed{}) {
		res, err = b.group.Propose(ctx, b.command)
	}
	if err != nil {
		return nil, replicas.WithLeaderHint(b.shard, err)
	}

	if _, rejected := res.(codec.GuardRejected); rejected {
		return nil, graph.ErrSchemaChanged
	}
	return res, nil
}
