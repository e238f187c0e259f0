package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/shard"
)

var errPaused = errors.New("outbox streams are paused for a backup")

// Remote sends commands to the shards that other nodes lead.
type Remote interface {
	// Deliver calls Transport.Deliver on the leader of a shard. After an error, the command may or
	// may not have been applied.
	Deliver(ctx context.Context, to uint32, cmd []byte) ([]byte, error)
}

// A Transport sends internal commands, such as cross-shard updates, repairs and restore steps, to
// the leader of a shard on any node. It implements outbox.Transport and is safe for concurrent use.
type Transport struct {
	replicas *Set
	meta     *graph.Metadata
	barrier  *Barrier
	remote   Remote
	admit    func(deleting bool) error
	wg       sync.WaitGroup
}

// NewTransport returns a Transport. remote is nil if there are no other nodes. The admit callback
// is called before restored rows are written, and must return an error if disk space is too low.
func NewTransport(replicas *Set, barrier *Barrier, remote Remote, admit func(deleting bool) error) *Transport {
	return &Transport{replicas: replicas, meta: replicas.cfg.Meta, barrier: barrier, remote: remote, admit: admit}
}

// Wait waits for the calls to other nodes, which end when their contexts are canceled.
func (t *Transport) Wait() { t.wg.Wait() }

// ObserveOwners implements outbox.Transport.
func (t *Transport) ObserveOwners(o graph.Owners) { t.meta.ObserveOwners(o) }

// ProposeLocal implements outbox.Transport.
func (t *Transport) ProposeLocal(id uint32, cmd []byte) error {
	if t.barrier.remaining() > 0 {
		// Do not delete delivered outbox records while a backup takes its snapshots. The records could
		// otherwise be missing from both the sender's and the receiver's snapshot.
		return errPaused
	}
	r, err := t.replicas.Lookup(id)
	if err == nil {
		_, err = r.Propose(cmd)
	}
	return err
}

// Send implements outbox.Transport. If this node leads the destination shard, the command is built
// together with that shard's next Raft entry. Otherwise it is sent over the shared connection to
// the leader's node.
func (t *Transport) Send(ctx context.Context, to uint32, c outbox.Command) {
	if t.barrier.remaining() > 0 {
		t.wg.Go(func() {
			if err := t.barrier.Wait(ctx); err != nil {
				c.Done(nil, err)
				return
			}
			t.Send(ctx, to, c)
		})
		return
	}

	deferred := &deferredCommand{command: c, barrier: t.barrier}
	group, err := t.replicas.InitializedGroup(to)
	if err == nil {
		err = group.ProposeDeferred(deferred, outbox.MaxDeliveryBytes)
	}

	switch {
	case err == nil:
	case t.remote == nil || !graph.IsWrongReplica(err):
		c.Done(nil, err)
	default:
		t.wg.Go(func() {
			if cmd := deferred.build(false); cmd != nil {
				c.Done(t.callRemote(ctx, to, cmd))
			} else {
				deferred.Done(nil, nil)
			}
		})
	}
}

// deferredCommand adapts an outbox command to shard.Deferred.
type deferredCommand struct {
	command outbox.Command
	barrier *Barrier
	err     error // why a command that was built has not been sent
}

func (c *deferredCommand) Build() []byte { return c.build(true) }
func (c *deferredCommand) Done(result any, err error) {
	if err == nil {
		err = c.err
	}
	c.command.Done(codec.DeliverResults(result), err)
}

// build encodes the command. It returns nil if a backup has paused deliveries since the command was
// submitted. Otherwise the backup could contain a record in the receiving shard's snapshot but not
// in the sending shard's.
func (c *deferredCommand) build(ordered bool) []byte {
	if c.barrier.remaining() > 0 {
		return nil
	}
	cmd := c.command.Build(ordered)
	if cmd != nil && c.barrier.remaining() > 0 { // The backup may have started before Build took the records.
		c.err = errPaused
		return nil
	}
	return cmd
}

func (t *Transport) callRemote(ctx context.Context, to uint32, cmd []byte) ([]codec.DeliverResult, error) {
	resp, err := t.remote.Deliver(ctx, to, cmd)
	if err != nil {
		return nil, err
	}
	return codec.DecodeDeliverResults(resp)
}

// Execute sends a command to the leader of a shard and waits for its result.
func (t *Transport) Execute(ctx context.Context, to uint32, cmd []byte) (codec.DeliverResult, error) {
	if err := t.barrier.Wait(ctx); err != nil {
		return codec.DeliverResult{}, err
	}
	var results []codec.DeliverResult
	p, err := t.propose(to, cmd)
	if err == nil {
		var result any
		result, err = p.Wait(ctx)
		results = codec.DeliverResults(result)
	} else if t.remote != nil && graph.IsWrongReplica(err) {
		results, err = t.callRemote(ctx, to, cmd)
	}
	if err != nil {
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		return codec.DeliverResult{}, err
	}
	return results[0], nil
}

// Deliver applies a command from another node to a shard that this node leads, and returns the
// encoded result. It rejects malformed commands before they enter the log.
func (t *Transport) Deliver(ctx context.Context, to uint32, message []byte) ([]byte, error) {
	cmd, counts, err := codec.SplitCountRequests(message)
	if err := errors.Join(err, validateID(to), state.CheckRemoteCommand(cmd)); err != nil {
		// Use %v instead of %w, so that a malformed command is not mistaken for corruption of this node's data.
		return nil, fmt.Errorf("rejected an invalid delivery to shard %d: %v", to, err)
	}

	p, err := t.proposeInOrder(ctx, to, cmd)
	if err != nil {
		return nil, t.replicas.WithLeaderHint(to, err)
	}
	res, err := p.Wait(ctx)
	if err != nil {
		return nil, t.replicas.WithLeaderHint(to, err)
	}

	results := codec.DeliverResults(res)
	if r := t.replicas.Get(to); r != nil && cmd[0] == codec.CmdDeliver {
		addCounts(r.Views, cmd, counts, results)
		addChanges(r.Views, cmd, results)
	}
	return codec.EncodeDeliverResults(results...), nil
}

// maxChanges limits DeliverResult.Changes. A larger delivery is usually from a batch, whose consistency
// token has no room for the positions.
const maxChanges = 256

// addChanges sets the Changes of the results of cmd, an applied CmdDeliver. It includes the records that an
// earlier delivery applied. It omits slots that a split has moved, because the new owner may never reach the
// positions that this shard reports for them.
func addChanges(views *view.Publisher, cmd []byte, results []codec.DeliverResult) {
	_ = codec.ForEachDelivery(cmd[1:], func(d *codec.Delivery) error { // The command has been validated.
		res := &results[0]
		results = results[1:]
		for _, row := range d.Rows {
			for r := codec.ReadRow(row); len(res.Changes) < maxChanges && r.Next(); {
				slot := graph.SlotOf(r.Rec.List.Vertex)
				if pos, v := views.LastChange(slot), views.Peek(); v != nil && v.Serves(slot) {
					res.Changes = append(res.Changes, graph.SlotPosition{Slot: slot, Position: pos})
				}
			}
		}
		return nil
	})
}

// addCounts answers the count requests for cmd, an applied CmdDeliver. It omits a list that it cannot count,
// for example because a split has moved it. The writer then reads the count, and gets the error if it persists.
func addCounts(views *view.Publisher, cmd []byte, requests []codec.StreamPosition, results []codec.DeliverResult) {
	if len(requests) == 0 {
		return
	}

	v, err := views.Acquire()
	if err != nil {
		return
	}
	defer v.Release()

	_ = codec.ForEachDelivery(cmd[1:], func(d *codec.Delivery) error { // The command has been validated.
		res := &results[0]
		results = results[1:]
		for _, row := range d.Rows {
			for r := codec.ReadRow(row); res.Rejected == "" && r.Next(); {
				requested := slices.Contains(requests, codec.StreamPosition{Shard: d.From, Position: r.Rec.Position})
				if !requested || !v.Serves(graph.SlotOf(r.Rec.List.Vertex)) {
					continue
				}

				length, err := v.Count(r.Rec.List)
				if err == nil && v.Validate() == nil {
					res.AddCount(r.Rec.Position, length)
				}
			}
		}

		return nil
	})
}

// proposeInOrder is like propose, but first lets the deliveries arrive that cmd has overtaken.
func (t *Transport) proposeInOrder(ctx context.Context, to uint32, cmd []byte) (*shard.Proposal, error) {
	r := t.replicas.Get(to)
	if r == nil || cmd[0] != codec.CmdDeliver || !r.Views.IsLeader() {
		return t.propose(to, cmd)
	}
	ranges := deliveryRanges(cmd)
	r.arrivals.awaitPredecessors(ctx, r.Views, ranges)
	defer r.arrivals.advance(ranges)
	return t.propose(to, cmd)
}

// propose submits a command to the local replica, unless the replica cannot accept it yet.
func (t *Transport) propose(to uint32, cmd []byte) (*shard.Proposal, error) {
	r, err := t.replicas.Lookup(to)
	switch {
	case err != nil:
	case cmd[0] == codec.CmdDeliver:
		err = checkSchemaVersion(r, cmd)
	case cmd[0] == codec.CmdBarrier && r.Views.IsLeader():
		_, _ = r.Propose(r.Outbox.Trim().Encode()) // This only saves the wait for the periodic trim.
	case codec.IsUploadPart(cmd):
		err = t.admit(false) // A restore or bulk load must not fill the disk.
	}
	if err != nil {
		return nil, err
	}
	if _, err := t.replicas.InitializedGroup(to); err != nil {
		return nil, err
	}
	return r.Propose(cmd)
}

// checkSchemaVersion rejects cmd, a batch of deliveries from other shards, if every delivery needs
// a newer schema than r has. The sender retries until the receiving shard's leader has applied that
// schema.
func checkSchemaVersion(r *Replica, cmd []byte) error {
	required, err := codec.DeliveryVersion(cmd[1:])
	if err != nil {
		return err
	}
	if !r.Views.IsLeader() { // Only the leader checks; a follower's schema may be stale.
		return nil
	}
	v, err := r.Views.Acquire()
	if err != nil {
		return err
	}
	defer v.Release()
	if v.Schema == nil || v.Schema.Version < required {
		return fmt.Errorf("shard %d does not have version %d of the schema yet", r.ID, required)
	}
	return nil
}

// OutboxEnds queries the other shards for the outbox records that they have queued for shard id. It
// returns the position of each sender's last such record. ok is false if a queried shard
// does not respond or has not yet learned that slot belongs to shard id.
func (t *Transport) OutboxEnds(ctx context.Context, id uint32, slot graph.Slot) (ends []codec.StreamPosition, ok bool) {
	// The responses must cover all slots. Otherwise a split has created a shard that was not queried.
	var covered [graph.NumSlots]bool
	cover := func(desc *graph.ShardDescriptor) {
		for s := int(desc.First); s <= int(desc.Last); s++ {
			covered[s] = true
		}
	}

	for _, desc := range t.meta.Owners() {
		if desc.Shard == id {
			cover(&desc)
			continue
		}

		res, err := t.Execute(ctx, desc.Shard, codec.EncodeStreamEnd(slot))
		if err != nil {
			return nil, false
		}

		t.meta.ObserveOwners(res.Owners)
		current := res.Owners.OfShard(desc.Shard)
		if current == nil || res.Owners.OfSlot(slot).Shard != id {
			return nil, false
		}

		cover(current)
		if res.Cursor > 0 {
			ends = append(ends, codec.StreamPosition{Shard: desc.Shard, Position: res.Cursor})
		}
	}

	return ends, !slices.Contains(covered[:], false)
}
