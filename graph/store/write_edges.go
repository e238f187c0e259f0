package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
)

const (
	// maxCommandBytes is the size at which a request is split into several commands. It keeps each
	// command small enough to share a Raft log entry with others.
	maxCommandBytes = 512 << 10
	// mutationOverheadBytes is the estimated size of an encoded mutation without its properties.
	mutationOverheadBytes = 40
	// maxClockLeadMicros is how far assigned timestamps may run ahead of the wall clock.
	maxClockLeadMicros = int64(time.Second / time.Microsecond)
)

// Mutate applies mutations and returns one result for each, and a consistency token. Mutations with
// the same source vertex apply in order, but the call is not atomic. An error means that nothing
// was changed, because the request was rejected or a mutation was invalid (*graph.InvalidError).
//
// If the wait mode is graph.WaitBoth, Mutate also waits until each inverse edge (the copy stored
// with the destination vertex) is durable. With graph.WaitForward, Mutate returns sooner, and a
// read that presents the token waits for the inverse edges instead.
func (w *Writer) Mutate(ctx context.Context, mutations []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error) {
	schema := w.meta.Schema()
	if err := w.meta.NormalizeMutations(schema, mutations); err != nil {
		return nil, "", err
	}
	p := w.newPendingWrite(schema, w.withTimestamps(mutations), wait)
	onlyDeletes := !slices.ContainsFunc(mutations, func(m graph.Mutation) bool { return m.Op != graph.OpDelete })
	if err := w.admit(ctx, onlyDeletes); err != nil {
		return nil, "", err
	}
	if err := w.checkBacklogs(p.streams, wait); err != nil {
		return nil, "", err
	}
	p.propose(ctx)
	spanCtx, span := calltrace.Start(ctx, "log")
	p.collectResults(spanCtx)
	span.End()
	if wait == graph.WaitBoth {
		spanCtx, span = calltrace.Start(ctx, "inverses")
		p.awaitInverses(spanCtx)
		span.End()
	}
	return p.results, p.token(), nil
}

// withTimestamps assigns a time to each edge that has none. This happens on the leader instead of
// the forwarding node, whose clock could be wrong enough for the leader to reject the time.
func (w *Writer) withTimestamps(mutations []graph.Mutation) []graph.Mutation {
	cloned := false
	for i := range mutations {
		if mutations[i].Op == graph.OpDelete || mutations[i].Time != 0 {
			continue
		}
		if !cloned { // The caller may retry the original mutations on another node.
			mutations, cloned = slices.Clone(mutations), true
		}
		mutations[i].Time, mutations[i].TimeAssigned = w.clock.next(w.meta.NowMicros()), true
	}
	return mutations
}

// edgeClock issues increasing timestamps, so that edges keep their order of arrival.
type edgeClock struct{ last atomic.Int64 }

// next returns now, or the microsecond after the previous timestamp if that is later. If the result would be
// more than maxClockLeadMicros ahead, next assumes that the wall clock was corrected and returns now.
func (c *edgeClock) next(now int64) int64 {
	for {
		last := c.last.Load()
		t := max(now, last+1)
		if t-now > maxClockLeadMicros {
			t = now
		}
		if c.last.CompareAndSwap(last, t) {
			return t
		}
	}
}

// streamID identifies the queue that carries inverse edges from the source vertex's shard to the
// destination vertex's shard.
type streamID struct{ from, to uint32 }

// sender returns the stream's sender, or nil if the stream is unused or this node does not lead its source shard.
func (w *Writer) sender(stream streamID) *outbox.Sender {
	if r := w.replicas.Get(stream.from); r != nil {
		return r.Outbox.Sender(stream.to)
	}
	return nil
}

// checkBacklogs returns graph.ErrBacklogged if any of the outbox streams exceeds
// Config.MaxBacklogBytes or, for a write that waits for its inverse edges, Config.MaxBacklogAge.
func (w *Writer) checkBacklogs(streams []streamID, wait graph.Wait) error {
	checked := map[streamID]bool{}
	for _, stream := range streams {
		if stream.from == stream.to || checked[stream] {
			continue
		}
		checked[stream] = true
		sender := w.sender(stream)
		if sender == nil {
			continue
		}
		if bytes, age := sender.Backlog(); bytes > w.maxBacklogBytes || wait == graph.WaitBoth && age > w.maxBacklogAge {
			return fmt.Errorf("the outbox from shard %d to shard %d is behind by %d bytes and %v: %w",
				stream.from, stream.to, bytes, age, graph.ErrBacklogged)
		}
	}
	return nil
}

// awaitStream waits until the destination shard has acknowledged the stream's records through
// sequence number pos. routesVersion is 0 unless a split moved the write to this stream, in which
// case it is the version of the routing table used.
func (w *Writer) awaitStream(ctx context.Context, stream streamID, pos, routesVersion uint64) error {
	for {
		if sender := w.sender(stream); sender != nil {
			return sender.WaitAcked(ctx, pos, routesVersion)
		}
		if !w.replicas.IsLeader(stream.from) || routesVersion == 0 {
			return fmt.Errorf("this node no longer leads shard %d: %w", stream.from, graph.ErrInversePending)
		}
		// A split has just created the destination shard, and its sender has not started yet. Try again
		// shortly.
		if err := wait.Sleep(ctx, time.Millisecond); err != nil {
			return fmt.Errorf("%w: %w", graph.ErrInversePending, err)
		}
	}
}

// pendingWrite is the state of one Mutate call.
type pendingWrite struct {
	writer    *Writer
	schema    *graph.Schema
	wait      graph.Wait
	mutations []graph.Mutation
	results   []graph.MutationResult
	streams   []streamID // outbox stream of each mutation; recordResult may update it
	batches   []shardBatch
	targets   map[streamID]uint64 // position that each stream must reach to deliver the inverse edges
}

func (w *Writer) newPendingWrite(schema *graph.Schema, mutations []graph.Mutation, wait graph.Wait) *pendingWrite {
	p := &pendingWrite{
		writer: w, schema: schema, mutations: mutations, wait: wait,
		results: make([]graph.MutationResult, len(mutations)), streams: make([]streamID, len(mutations)),
	}
	open := map[uint32]struct{ index, bytes int }{} // last batch of each shard
	for i := range mutations {
		src, dst := p.slots(i)
		from := w.meta.ShardOf(src)
		p.streams[i] = streamID{from, w.meta.ShardOf(dst)}
		last, ok := open[from]
		if !ok || last.bytes > maxCommandBytes {
			last.index, last.bytes = len(p.batches), 0
			p.batches = append(p.batches, shardBatch{shard: from})
		}
		b := &p.batches[last.index]
		b.indexes = append(b.indexes, i)
		last.bytes += mutationOverheadBytes + len(mutations[i].Props)
		if q := mutations[i].Quota; q != nil {
			last.bytes += mutationOverheadBytes + len(q.Name)
		}
		open[from] = last
	}
	return p
}

// slots returns the slots of the forward and the inverse edge of mutation i.
func (p *pendingWrite) slots(i int) (src, dst graph.Slot) {
	m := &p.mutations[i]
	def, _ := p.schema.EdgeTypeByID(m.Type)
	return graph.SlotOf(def.ForwardList(m.Src).Vertex), graph.SlotOf(def.InverseList(m.Dst).Vertex)
}

func (p *pendingWrite) propose(ctx context.Context) {
	for i := range p.batches {
		b := &p.batches[i]
		b.propose(ctx, p.writer.replicas, func() []byte { return codec.EncodeMutate(p.mutations, b.indexes) })
	}
}

// collectResults waits until the source shards have applied the forward edges.
func (p *pendingWrite) collectResults(ctx context.Context) {
	for i := range p.batches {
		b := &p.batches[i]
		res, err := b.wait(ctx, p.writer.replicas)
		if err == nil {
			p.recordResult(b, res.(*codec.MutateResult))
			continue
		}
		outcome := graph.Failed
		if errors.Is(err, kv.ErrOutcomeUnknown) {
			outcome = graph.Unknown
		}
		for _, index := range b.indexes {
			p.results[index] = graph.MutationResult{Outcome: outcome, Err: err}
		}
	}
}

func (p *pendingWrite) recordResult(b *shardBatch, res *codec.MutateResult) {
	for j, i := range b.indexes {
		effect := res.Effects[j]
		if err := p.rejection(b.shard, i, effect); err != nil {
			p.results[i] = graph.MutationResult{Outcome: graph.Failed, Err: err}
			continue
		}
		p.results[i] = graph.MutationResult{Outcome: effect.Outcome, Changed: effect.Outcome == graph.Changed, Created: effect.Created}
		p.streams[i].to = res.InverseShards[j]
	}
	for _, target := range res.Waits {
		if p.targets == nil {
			p.targets = make(map[streamID]uint64, len(res.Waits))
		}
		stream := streamID{b.shard, target.Shard}
		p.targets[stream] = max(p.targets[stream], target.Pos)
	}
}

// rejection returns the error for mutation i, or nil if the shard accepted it.
func (p *pendingWrite) rejection(shard uint32, i int, effect codec.MutationEffect) error {
	switch m := &p.mutations[i]; effect.Outcome {
	case graph.RejectedDeleting:
		return graph.ErrDeleting
	case graph.RejectedHidden:
		return graph.ErrHidden
	case graph.RejectedIDReused:
		return graph.ErrRequestIDReused
	case graph.RejectedIDTooOld:
		return graph.ErrIDTooOld
	case graph.RejectedQuota:
		return &graph.LimitError{Name: m.Quota.Name, Limit: m.Quota.Limit, ResetAt: effect.Detail}
	case graph.RejectedDegree:
		def, _ := p.schema.EdgeTypeByID(m.Type)
		return &graph.LimitError{Name: def.Name, Limit: effect.Detail}
	case graph.Failed:
		src, _ := p.slots(i)
		return p.writer.errNotOwned(shard, src)
	}
	return nil
}

// awaitInverses waits until the destination shards have applied the inverse edges. If waiting for a
// shard fails, the affected mutations are marked InversePending. It waits even for a mutation that
// changed nothing, which may be the retry of one whose inverse edge is still in flight. If a
// destination shard splits, it waits for the new owner instead.
func (p *pendingWrite) awaitInverses(ctx context.Context) {
	versions := map[uint32]uint64{} // routing table version, keyed by source shard
	for targets := p.targets; len(targets) > 0; {
		// Keep newer routing table versions separate until the next iteration of the outer loop. The other
		// streams in targets were chosen with the old table, so they must still be checked for a split.
		next, nextVersions := map[streamID]uint64{}, map[uint32]uint64{}
		for stream, pos := range targets {
			err := p.writer.awaitStream(ctx, stream, pos, versions[stream.from])
			if errors.Is(err, outbox.ErrRerouted) {
				if version := p.reroute(stream, pos, next); nextVersions[stream.from] == 0 {
					nextVersions[stream.from] = version // Keep the oldest version seen in this round.
				}
			} else if err != nil {
				p.markInversesPending(stream, err)
			}
		}
		targets, versions = next, nextVersions
	}
}

func (p *pendingWrite) markInversesPending(stream streamID, err error) {
	for i := range p.results {
		if r := &p.results[i]; p.streams[i] == stream && r.Err == nil {
			r.Outcome, r.Err = graph.InversePending, err
		}
	}
}

// reroute handles a split of the old stream's destination shard. It adds the replacement streams to
// the next map, and returns the version of the routing table that it used.
func (p *pendingWrite) reroute(old streamID, pos uint64, next map[streamID]uint64) uint64 {
	r := p.writer.replicas.Get(old.from)
	if r == nil {
		next[old] = pos // The next round finds no sender and reports the error.
		return math.MaxUint64
	}
	routes := r.Views.Routes()
	for i := range p.results {
		if p.streams[i] != old || p.results[i].Err != nil {
			continue
		}
		_, dst := p.slots(i)
		stream := streamID{old.from, routes.OfSlot(dst).Shard}
		p.streams[i] = stream
		next[stream] = max(next[stream], pos)
		p.targets[stream] = max(p.targets[stream], pos)
	}
	return routes.Version
}

// token returns a consistency token that covers both directions of each edge. If this node does not
// know the sequence number at which the destination's shard applied an inverse edge, the token
// lists that edge as pending, so that a read waits for its delivery.
func (p *pendingWrite) token() string {
	replicas := p.writer.replicas
	t := graph.Token{Timeline: p.writer.meta.Timeline()}
	t.Undelivered = p.wait != graph.WaitBoth && len(p.targets) > 0 ||
		slices.ContainsFunc(p.results, func(r graph.MutationResult) bool { return r.Outcome == graph.InversePending })
	for i := 0; i < len(p.mutations) && !t.Overflow; i++ {
		outcome, stream := p.results[i].Outcome, p.streams[i]
		if outcome == graph.Failed || outcome == graph.Unknown {
			continue
		}
		src, dst := p.slots(i)
		t.Observe(src, replicas.LastChange(stream.from, src))
		if stream.from == stream.to || p.wait == graph.WaitBoth && outcome != graph.InversePending && replicas.IsLeader(stream.to) {
			t.Observe(dst, replicas.LastChange(stream.to, dst))
		} else if pos := p.targets[stream]; pos > 0 {
			t.AddPending(graph.PendingInverse{Src: stream.from, Pos: pos, Dst: dst})
		}
	}
	return t.Encode()
}
