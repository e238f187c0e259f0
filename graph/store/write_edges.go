package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

const (
	// maxCommandBytes is the size at which a request is split into several commands. It keeps each
	// command small enough to share a Raft log entry with others.
	maxCommandBytes = 512 << 10
	// minContinuation is the lowest limit on the mutations of a command that continues an earlier one.
	minContinuation = 256
	// mutationOverheadBytes is the estimated size of an encoded mutation without its properties.
	mutationOverheadBytes = 40
)

// Mutate applies mutations and returns one result for each, and a consistency token. Mutations with
// the same source vertex apply in order, but the call is not atomic. An error means that nothing
// was changed, because the request was rejected or a mutation was invalid (*graph.InvalidError).
// If the mutations are Single, each result has a token instead.
//
// If the wait mode is graph.WaitBoth, Mutate also waits until each inverse edge (the copy stored
// with the destination vertex) is durable. With graph.WaitForward, Mutate returns sooner, and a
// read that presents the token waits for the inverse edges instead.
func (w *Writer) Mutate(
	ctx context.Context, mutations []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	// A router has validated the mutations too, but it may be on another node, with another schema and clock.
	schema := w.meta.Schema()
	if err := w.meta.NormalizeMutations(schema, mutations); err != nil {
		return nil, nil, err
	}
	if err := w.checkEdgeTimes(schema, mutations); err != nil {
		return nil, nil, err
	}
	if err := w.checkEdgeExpiries(schema, mutations); err != nil {
		return nil, nil, err
	}

	c := w.newMutateCall(schema, mutations, wait)

	// Backpressure applies before anything is proposed, so that its error holds for the whole call. Deletes are
	// admitted even if the disk is nearly full, because they are how users free space.
	onlyDeletes := !slices.ContainsFunc(mutations, func(m graph.Mutation) bool { return m.Op != graph.OpDelete })
	if err := w.admit(ctx, onlyDeletes); err != nil {
		return nil, nil, err
	}
	if err := w.checkBacklogs(c.inverses, wait); err != nil {
		return nil, nil, err
	}

	// The age of a call is measured on this node's clock, which a state machine must not read. The command therefore
	// states whether the call is too old. That is decided after admit, which may have waited for a backup.
	now := time.Now()
	for i := range c.mutations {
		c.mutations[i].ID.CheckAge(now)
	}

	// The outbox can send an inverse edge as soon as its command is applied, so counts must be requested first.
	c.requestCounts()
	defer c.closeCountRequests()
	c.propose(ctx)

	spanCtx, span := calltrace.Start(ctx, "log")
	c.collectResults(spanCtx)
	span.End()

	// Forward edges may have changed by now, so a failure to confirm an inverse edge goes into its result.
	if wait == graph.WaitBoth {
		spanCtx, span = calltrace.Start(ctx, "inverses")
		c.awaitInverses(spanCtx)
		span.End()
	}

	if !mutations[0].Single {
		return c.results, c.token(new(callToken), 0, len(mutations)), nil
	}

	// Single mutations come from unrelated callers, whose reads must not have to wait for each other's writes.
	tokens := make([]callToken, len(mutations))
	for i := range c.results {
		if r := &c.results[i]; r.Outcome != graph.Failed && r.Outcome != graph.Unknown {
			r.Token = c.token(&tokens[i], i, i+1)
			r.Count = c.count(ctx, i)
		}
	}
	return c.results, nil, nil
}

// mutateCall is the state of one Mutate call.
type mutateCall struct {
	writer    *Writer
	schema    *graph.Schema
	owners    graph.Owners // read once, so that all mutations of a source vertex go to one shard
	wait      graph.Wait
	mutations []graph.Mutation
	results   []graph.MutationResult
	inverses  []inverseEdge // one for each mutation
	batches   []shardBatch  // the mutations of each shard that have no result yet

	// single provides the backing arrays of the slices above if there is only one mutation. That
	// saves four allocations.
	single struct {
		result  [1]graph.MutationResult
		inverse [1]inverseEdge
		batch   [1]shardBatch
		index   [1]int
	}
}

// newMutateCall groups the mutations by shard.
func (w *Writer) newMutateCall(schema *graph.Schema, mutations []graph.Mutation, wait graph.Wait) *mutateCall {
	c := &mutateCall{writer: w, schema: schema, owners: w.meta.Owners(), wait: wait, mutations: mutations}
	if len(mutations) == 1 {
		s := &c.single
		c.results = s.result[:]
		c.inverses = s.inverse[:]
		c.batches = s.batch[:]
		s.batch[0] = shardBatch{shard: c.route(0), indexes: s.index[:]}
		return c
	}

	c.results = make([]graph.MutationResult, len(mutations))
	c.inverses = make([]inverseEdge, len(mutations))

	shards := min(len(w.meta.Owners()), len(mutations))
	c.batches = make([]shardBatch, 0, shards)
	byShard := make(map[uint32]int, shards) // index in c.batches
	for i := range mutations {
		from := c.route(i)
		at, ok := byShard[from]
		if !ok {
			at = len(c.batches)
			byShard[from] = at
			c.batches = append(c.batches,
				shardBatch{shard: from, indexes: make([]int, 0, len(mutations)*3/2/max(shards, 1))})
		}
		c.batches[at].indexes = append(c.batches[at].indexes, i)
	}

	return c
}

// route records the shards of mutation i and returns the shard of its source vertex.
func (c *mutateCall) route(i int) uint32 {
	src, dst := c.slots(i)
	c.inverses[i] = inverseEdge{from: c.owners.OfSlot(src).Shard, to: c.owners.OfSlot(dst).Shard}
	return c.inverses[i].from
}

// slots returns the slots of the forward and the inverse edge of mutation i.
func (c *mutateCall) slots(i int) (src, dst graph.Slot) {
	m := &c.mutations[i]
	def, _ := c.schema.EdgeTypeByID(m.Type)
	return graph.SlotOf(def.ForwardList(m.Src).Vertex), graph.SlotOf(def.InverseList(m.Dst).Vertex)
}

// propose submits the first command of each shard. A shard may apply only the start of a command, so the
// next one must wait for its result. Otherwise the mutations of a source vertex could apply out of order.
func (c *mutateCall) propose(ctx context.Context) {
	for i := range c.batches {
		c.proposeNext(ctx, &c.batches[i], graph.MaxBatch)
	}
}

// proposeNext submits up to limit of b's remaining mutations as one command.
func (c *mutateCall) proposeNext(ctx context.Context, b *shardBatch, limit int) {
	n := 0
	for size := 0; n < min(limit, len(b.indexes)) && size <= maxCommandBytes; n++ {
		m := &c.mutations[b.indexes[n]]
		size += mutationOverheadBytes + len(m.Props)
		if m.Quota != nil {
			size += mutationOverheadBytes + len(m.Quota.Name) + len(m.Quota.TimeZone)
		}
	}
	b.propose(ctx, c.writer.replicas, func() []byte { return codec.EncodeMutate(c.mutations, b.indexes[:n]) })
}

// collectResults proposes the remaining commands, and waits until the source shards have applied the forward edges.
func (c *mutateCall) collectResults(ctx context.Context) {
	for len(c.batches) > 0 {
		for i := range c.batches {
			c.advance(ctx, &c.batches[i])
		}
		c.batches = slices.DeleteFunc(c.batches, func(b shardBatch) bool { return len(b.indexes) == 0 })
	}
}

// advance waits for b's command, removes the mutations that have a result, and proposes the next command. If a
// command fails, all remaining mutations get its error, so that a retry keeps their order.
func (c *mutateCall) advance(ctx context.Context, b *shardBatch) {
	res, err := b.wait(ctx, c.writer.replicas)
	if err != nil {
		outcome := graph.Failed
		if errors.Is(err, kv.ErrOutcomeUnknown) {
			outcome = graph.Unknown
		}
		for _, index := range b.indexes {
			c.results[index] = graph.MutationResult{Outcome: outcome, Err: err}
		}
		b.indexes = nil
		return
	}

	effects := res.([]codec.MutationEffect)
	c.recordResult(b, effects)
	b.indexes = b.indexes[len(effects):]
	if len(b.indexes) > 0 {
		// The limit keeps a batch of costly mutations from being written to the Raft log many times over.
		c.proposeNext(ctx, b, max(minContinuation, 2*len(effects)))
	}
}

func (c *mutateCall) recordResult(b *shardBatch, effects []codec.MutationEffect) {
	for j, effect := range effects {
		i := b.indexes[j]
		if effect.Outcome == graph.RejectedExpired {
			c.results[i] = graph.MutationResult{Outcome: graph.Unknown, Err: graph.ErrCallExpired}
			continue
		}
		if err := c.rejection(b.shard, i, effect); err != nil {
			c.results[i] = graph.MutationResult{Outcome: graph.Failed, Quota: effect.Quota, Err: err}
			continue
		}

		c.results[i] = graph.MutationResult{
			Outcome:       effect.Outcome,
			Changed:       effect.Outcome == graph.Changed,
			Created:       effect.Created,
			PreviousLabel: effect.PreviousLabel,
			Quota:         effect.Quota,
		}
		c.inverses[i].to = effect.Inverse.Shard
		c.inverses[i].pos = effect.Inverse.Position
	}
}

// rejection returns the error for mutation i, or nil if the shard accepted it.
func (c *mutateCall) rejection(shard uint32, i int, effect codec.MutationEffect) error {
	m := &c.mutations[i]
	switch effect.Outcome {
	case graph.RejectedDeleting:
		return graph.ErrDeleting
	case graph.RejectedHidden:
		return graph.ErrHidden
	case graph.RejectedBusy:
		return fmt.Errorf("a running clear of the list would delete the edge: %w", graph.ErrVertexBusy)
	case graph.RejectedLoading:
		return graph.ErrLoading
	case graph.RejectedIDReused:
		return graph.ErrRequestIDReused
	case graph.RejectedIDTooOld:
		return graph.ErrIDTooOld
	case graph.RejectedQuota:
		return m.Quota.Exceeded(effect.Quota)
	case graph.RejectedDegree:
		def, _ := c.schema.EdgeTypeByID(m.Type)
		return &graph.LimitError{Name: def.Name, Limit: effect.Detail}
	case graph.RejectedCondition:
		return conditionError(c.schema, m, effect.Detail)
	case graph.RejectedLabels:
		return graph.ErrLabelLimit
	case graph.RejectedNewLabel:
		return unknownLabelError(c.schema, m, effect.Detail)
	case graph.RejectedTooOld:
		def, _ := c.schema.EdgeTypeByID(m.Type)
		return def.TooOldError()
	case graph.RejectedFutureTime:
		return graph.TimeRangeError("time", m.Time)
	case graph.RejectedPastExpiry:
		return graph.Invalidf("expire_at", "a future time in microseconds", "the time is in the past")
	case graph.RejectedEarlyExpiry:
		return graph.Invalidf("expire_at", "a time after the edge's time",
			"the updated edge would expire before its own time; update the time and the expiry together")
	case graph.RejectedTooLarge:
		return graph.Invalidf("properties", fmt.Sprintf("at most %d bytes encoded", graph.MaxProps),
			"the updated edge would be too large; its properties and labels count together, so shorten either")
	case graph.Failed:
		src, _ := c.slots(i)
		return c.writer.errNotOwned(shard, src)
	}
	return nil
}

// unknownLabelError returns the error for label i of m, which the schema does not allow.
func unknownLabelError(schema *graph.Schema, m *graph.Mutation, i int64) error {
	labels := edgelist.ParseAttributes(m.Props).Labels
	var label string
	if i < int64(len(labels)) { // The shard may have returned the result of an earlier write with m's ID.
		label = labels[i]
	}
	def, _ := schema.EdgeTypeByID(m.Type)
	return def.UnknownLabelError("labels", label)
}

// conditionError returns an ErrConditionFailed that describes condition i of m.
func conditionError(schema *graph.Schema, m *graph.Mutation, i int64) error {
	if i == int64(len(m.Conditions)) && m.UnchangedFrom != 0 {
		return fmt.Errorf("unchanged_since: the edge has changed, or the token is too old: %w",
			graph.ErrConditionFailed)
	}
	if i >= int64(len(m.Conditions)) { // The shard may have returned the result of an earlier write with m's ID.
		return graph.ErrConditionFailed
	}

	c := m.Conditions[i]
	written, _ := schema.EdgeTypeByID(m.Type)
	def, _ := schema.EdgeTypeByID(c.Type)

	article := "an"
	direction := " from the source to the destination"
	if c.Absent {
		article = "no"
	}
	if written.Symmetric || def.Symmetric { // The endpoints of a symmetric write may have been swapped.
		direction = ""
	} else if c.Reverse {
		direction = " from the destination to the source"
	}

	return fmt.Errorf("conditions[%d] requires %s edge of type %q%s: %w",
		i, article, def.Name, direction, graph.ErrConditionFailed)
}

// callToken is a token with room for the two slots of one mutation.
type callToken struct {
	token graph.Token
	seen  [2]graph.SlotPosition
}

// token returns a consistency token that covers both directions of the mutations from start to end. If this
// node does not know the position at which the destination's shard applied an inverse edge, the token
// lists that edge as pending, so that a read waits for its delivery. The result uses the memory of buf.
func (c *mutateCall) token(buf *callToken, start, end int) *graph.Token {
	replicas := c.writer.replicas
	t := &buf.token
	t.Seen = buf.seen[:0]
	t.Undelivered = c.hasUndelivered(start, end)

	for i := start; i < end && !t.Overflow; i++ {
		outcome := c.results[i].Outcome
		e := c.inverses[i]
		if outcome == graph.Failed || outcome == graph.Unknown {
			continue
		}

		// The slot's last change is at or after the mutation, because the local replica has applied it.
		src, dst := c.slots(i)
		t.Observe(src, replicas.LastChange(e.from, src))

		// A position for the inverse edge is better than a pending entry, because caches can check a position.
		delivered := c.wait == graph.WaitBoth && outcome != graph.InversePending
		deliveredHere := delivered && replicas.IsLeader(e.to)
		if e.from == e.to || deliveredHere {
			t.Observe(dst, replicas.LastChange(e.to, dst))
		} else if e.appliedAt > 0 {
			t.Observe(dst, e.appliedAt)
		} else if e.pos > 0 {
			t.AddPending(graph.PendingInverse{Src: e.from, Position: e.pos, Dst: dst})
		} else if c.results[i].Changed {
			// The mutation is a retry, and a split has separated the two lists since the first attempt. The
			// position of the inverse edge is not known here.
			t.Overflow = true
		}
	}

	return t
}

// hasUndelivered reports whether a mutation from start to end is acknowledged before its inverse edge is confirmed.
func (c *mutateCall) hasUndelivered(start, end int) bool {
	for i := start; i < end; i++ {
		notAwaited := c.wait != graph.WaitBoth && c.inverses[i].pos > 0
		if notAwaited || c.results[i].Outcome == graph.InversePending {
			return true
		}
	}
	return false
}

// count returns the count that mutation i asks for. It returns nil if the inverse edge is pending, or if
// another node leads the destination's shard and no delivery has
// returned the count. The caller of Mutate must then read the count itself.
func (c *mutateCall) count(ctx context.Context, i int) *uint64 {
	m := &c.mutations[i]
	r := &c.results[i]
	e := &c.inverses[i]
	if !m.ReturnCount || r.Err != nil || len(r.Token.Pending) > 0 {
		return nil
	}

	if e.count != nil && e.appliedAt > 0 {
		if length, ok := e.count.Count(e.pos); ok {
			return new(length)
		}
	}

	if !c.writer.replicas.IsLeader(e.to) {
		return nil
	}

	def, _ := c.schema.EdgeTypeByID(m.Type)
	qs := []graph.Lookup{{Kind: graph.LookupCount, List: def.InverseList(m.Dst)}}
	results := [1]graph.LookupResult{}
	opts := graph.ReadOptions{Token: r.Token}
	if _, err := c.writer.reader.Lookup(ctx, opts, qs, graph.AllTime(), results[:]); err != nil {
		return nil
	}
	return new(uint64(results[0].Value))
}
