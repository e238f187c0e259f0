package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// commandBytes bounds a mutate command, so that a large call becomes several
// and shares log entries with others.
const commandBytes = 512 << 10

// Mutate applies mutations. Those of one source vertex act in their order; the
// call is not a transaction. An error means that nothing was changed: a
// mistake in one of them (*InvalidError with the path "mutations[i].…") or a
// refusal of all. What became of each is in the results otherwise.
//
// With WaitBoth the call returns once every inverse is durable too, and
// its token covers both ends (CACHE T1, T2).
func (g *Store) Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error) {
	s := g.Schema()
	if err := g.NormalizeMutations(s, ms); err != nil {
		return nil, "", err
	}
	w := newWrite(g, s, g.stamped(ms), wait)
	if err := g.admit(ctx, w); err != nil {
		return nil, "", err
	}
	w.propose(ctx)
	inner, step := calltrace.Start(ctx, "log")
	w.collect(inner)
	step.End()
	if wait == graph.WaitBoth {
		inner, step = calltrace.Start(ctx, "inverses")
		w.awaitInverses(inner)
		step.End()
	}
	return w.results, w.token(), nil
}

// write is one Mutate call on its way.
type write struct {
	g       *Store
	schema  *graph.Schema
	ms      []graph.Mutation
	wait    graph.Wait
	results []graph.MutationResult
	from    []uint32 // shard of each mutation's fact
	to      []uint32 // shard of its inverse; as the source shard said, once it has
	parts   []part
	// waits[from][to] is the position that the inverses have to reach.
	waits map[[2]uint32]uint64
}

// part is one command: what of a batch goes to one shard, by its indexes, in order.
type part struct {
	shard uint32
	pick  []int
	p     *shard.Proposal
	err   error
}

// propose hands the part's command to its shard.
func (p *part) propose(ctx context.Context, g *Store, command func() []byte) {
	s, err := g.running(p.shard)
	if err == nil {
		p.p, err = s.Submit(ctx, command(), shard.Client)
	}
	p.err = g.moved(p.shard, err)
}

// wait returns the shard's answer, or sets err.
func (p *part) wait(ctx context.Context, g *Store) (res any) {
	if p.err == nil {
		res, p.err = p.p.Wait(ctx)
		p.err = g.moved(p.shard, p.err)
	}
	return res
}

func newWrite(g *Store, s *graph.Schema, ms []graph.Mutation, wait graph.Wait) *write {
	w := &write{
		g: g, schema: s, ms: ms, wait: wait,
		results: make([]graph.MutationResult, len(ms)), from: make([]uint32, len(ms)), to: make([]uint32, len(ms)),
	}
	open := map[uint32]int{} // 1 + index of the part that takes more
	size := map[uint32]int{}
	for i := range ms {
		def, _ := s.EdgeTypeByID(ms[i].Type)
		from := g.ShardOf(graph.SlotOf(def.ForwardList(ms[i].Src).Vertex))
		w.from[i], w.to[i] = from, g.ShardOf(graph.SlotOf(def.InverseList(ms[i].Dst).Vertex))
		if open[from] == 0 || size[from] > commandBytes {
			w.parts = append(w.parts, part{shard: from})
			open[from], size[from] = len(w.parts), 0
		}
		p := &w.parts[open[from]-1]
		p.pick = append(p.pick, i)
		size[from] += 40 + len(ms[i].Props)
	}
	return w
}

// admit refuses a write before anything of it is proposed (RULES B2).
func (g *Store) admit(ctx context.Context, w *write) error {
	deleting := !slices.ContainsFunc(w.ms, func(m graph.Mutation) bool { return m.Op != graph.OpDelete })
	if err := g.admitted(ctx, deleting); err != nil {
		return err
	}
	asked := map[[2]uint32]bool{}
	for i := range w.ms {
		from, to := w.from[i], w.to[i]
		if from == to || asked[[2]uint32{from, to}] {
			continue
		}
		asked[[2]uint32{from, to}] = true
		snd := g.sender(from, to)
		if snd == nil {
			continue
		}
		bytes, age := snd.Backlog()
		if bytes > g.cfg.MaxBacklogBytes || w.wait == graph.WaitBoth && age > g.cfg.MaxBacklogAge {
			return fmt.Errorf("shard %d owes shard %d %d bytes, for %v: %w", from, to, bytes, age, graph.ErrBacklogged)
		}
	}
	return nil
}

func (w *write) propose(ctx context.Context) {
	for i := range w.parts {
		p := &w.parts[i]
		p.propose(ctx, w.g, func() []byte { return codec.EncodeMutate(w.ms, p.pick) })
	}
}

// collect waits for the answers of the source shards.
func (w *write) collect(ctx context.Context) {
	for i := range w.parts {
		p := &w.parts[i]
		res := p.wait(ctx, w.g)
		if p.err != nil {
			out := graph.Failed
			if errors.Is(p.err, kv.ErrOutcomeUnknown) {
				out = graph.Unknown
			}
			for _, m := range p.pick {
				w.results[m] = graph.MutationResult{Outcome: out, Err: p.err}
			}
			continue
		}
		w.answered(p, res.(*codec.MutateResult))
	}
}

func (w *write) answered(p *part, res *codec.MutateResult) {
	for j, m := range p.pick {
		out := res.Outcomes[j]
		w.results[m] = graph.MutationResult{Outcome: out, Changed: out == graph.Changed}
		if err := refusalOf(out); err != nil {
			w.results[m] = graph.MutationResult{Outcome: graph.Failed, Err: fmt.Errorf("mutations[%d]: %w", m, err)}
			continue
		}
		if out == graph.Failed {
			def, _ := w.schema.EdgeTypeByID(w.ms[m].Type)
			w.results[m].Err = w.g.disowned(p.shard, graph.SlotOf(def.ForwardList(w.ms[m].Src).Vertex))
			continue
		}
		w.to[m] = res.InverseShards[j]
	}
	for _, s := range res.Waits {
		if w.waits == nil {
			w.waits = make(map[[2]uint32]uint64, len(res.Waits))
		}
		k := [2]uint32{p.shard, s.Shard}
		w.waits[k] = max(w.waits[k], s.Pos)
	}
}

// refusalOf is why a shard refused a mutation, nil where it did not.
func refusalOf(out graph.Outcome) error {
	switch out {
	case graph.RejectedDeleting:
		return graph.ErrDeleting
	case graph.RejectedHidden:
		return graph.ErrHidden
	}
	return nil
}

// awaitInverses waits until the inverses are applied, and marks the mutations
// whose inverse is not in time. Also one that changed nothing waits: it may be the
// retry of one whose inverse is still on its way (RULES B4). Where a receiver is split
// meanwhile, it waits for the one that the records went to.
func (w *write) awaitInverses(ctx context.Context) {
	routing := map[uint32]uint64{} // by source shard
	for waits := w.waits; len(waits) > 0; {
		// A newer routing counts only from the next round. The remaining streams of this round were
		// chosen by the old one, so their records may have moved too.
		next, nextRouting := map[[2]uint32]uint64{}, map[uint32]uint64{}
		for k, pos := range waits {
			err := w.g.awaitStream(ctx, k[0], k[1], pos, routing[k[0]])
			if errors.Is(err, outbox.ErrRerouted) {
				if n := w.reroute(k, pos, next); nextRouting[k[0]] == 0 {
					nextRouting[k[0]] = n // Keep the oldest routing seen in this round.
				}
			} else if err != nil {
				w.late(k, err)
			}
		}
		waits, routing = next, nextRouting
	}
}

// late marks the mutations whose inverses are owed by k[0] to k[1].
func (w *write) late(k [2]uint32, err error) {
	for i := range w.results {
		r := &w.results[i]
		if w.from[i] == k[0] && w.to[i] == k[1] && r.Err == nil {
			r.Outcome, r.Err = graph.InversePending, err
		}
	}
}

// reroute finds where the records went that k[0] owed to k[1], and returns by which
// routing.
func (w *write) reroute(k [2]uint32, pos uint64, next map[[2]uint32]uint64) uint64 {
	mb := w.g.members[k[0]].Load()
	if mb == nil {
		next[k] = pos // its sender is gone as well, and says so
		return math.MaxUint64
	}
	r := mb.views.Routes()
	for i := range w.results {
		if w.from[i] != k[0] || w.to[i] != k[1] || w.results[i].Err != nil {
			continue
		}
		def, _ := w.schema.EdgeTypeByID(w.ms[i].Type)
		w.to[i] = r.OfSlot(graph.SlotOf(def.InverseList(w.ms[i].Dst).Vertex)).Shard
		key := [2]uint32{k[0], w.to[i]}
		next[key] = max(next[key], pos)
		w.waits[key] = max(w.waits[key], pos)
	}
	return r.Version
}

// awaitStream waits until what shard from owes shard to is applied up to pos.
func (g *Store) awaitStream(ctx context.Context, from, to uint32, pos, routing uint64) error {
	for {
		if snd := g.sender(from, to); snd != nil {
			return snd.WaitAcked(ctx, pos, routing)
		}
		mb := g.members[from].Load()
		if mb == nil || !mb.views.IsLeader() || routing == 0 {
			return fmt.Errorf("shard %d does not lead: %w", from, graph.ErrInversePending)
		}
		select { // the stream of an heir is about to begin
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", graph.ErrInversePending, ctx.Err())
		case <-time.After(time.Millisecond):
		}
	}
}

// token says what the caller may expect to see: the source's end, and the other
// end as seen or as pending.
func (w *write) token() string {
	t := graph.Token{Timeline: w.g.Timeline()}
	t.Undelivered = w.wait != graph.WaitBoth && len(w.waits) > 0 ||
		slices.ContainsFunc(w.results, func(r graph.MutationResult) bool { return r.Outcome == graph.InversePending })
	for i := range w.ms {
		if t.Overflow {
			break
		}
		r := &w.results[i]
		if r.Outcome == graph.Failed || r.Outcome == graph.Unknown {
			continue
		}
		def, _ := w.schema.EdgeTypeByID(w.ms[i].Type)
		src := graph.SlotOf(def.ForwardList(w.ms[i].Src).Vertex)
		dst := graph.SlotOf(def.InverseList(w.ms[i].Dst).Vertex)
		t.Observe(src, w.g.lastChange(w.from[i], src))
		if w.from[i] == w.to[i] || w.wait == graph.WaitBoth && r.Outcome != graph.InversePending && w.g.IsLeader(w.to[i]) {
			t.Observe(dst, w.g.lastChange(w.to[i], dst))
		} else if pos := w.waits[[2]uint32{w.from[i], w.to[i]}]; pos > 0 {
			t.AddPending(graph.PendingInverse{Src: w.from[i], Pos: pos, Dst: dst})
		}
	}
	return t.Encode()
}

// sender returns the outgoing end of a stream, nil where nothing was sent on it or
// this node does not lead the sending shard.
func (g *Store) sender(from, to uint32) *outbox.Sender {
	mb := g.members[from].Load()
	if mb == nil {
		return nil
	}
	return mb.outbox.Sender(uint32(to))
}

// IsLeader reports whether this node leads a shard, so that it shows all that was
// acknowledged.
func (g *Store) IsLeader(id uint32) bool {
	mb := g.members[id].Load()
	return mb != nil && mb.views.IsLeader()
}

// disowned says why a shard refused what concerns a slot: it does not own the slot (any
// more), or its schema is behind.
func (g *Store) disowned(id uint32, s graph.Slot) error {
	err := fmt.Errorf("shard %d refused a command for slot %d: %w", id, s, kv.ErrNotLeader)
	mb := g.members[id].Load()
	if mb == nil {
		return err
	}
	v, closed := mb.views.Acquire()
	if closed != nil {
		return err
	}
	defer v.Release()
	return v.WithOwners(s, err)
}

// lastChange is the position of the last change of a slot by a shard that is visible
// here.
func (g *Store) lastChange(id uint32, s graph.Slot) uint64 {
	mb := g.members[id].Load()
	if mb == nil {
		return 0
	}
	return mb.views.LastChange(s)
}
