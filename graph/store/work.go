package store

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/shard"
)

// Pauses between steps of what runs in the background.
const (
	workIdle = 100 * time.Millisecond // there was nothing to do
	workWait = 20 * time.Millisecond  // only others have something to do
	workStep = 5 * time.Second        // for a step, at most
	// jobStep is the number of edges of a step: few, so that a write that comes behind one
	// does not wait long.
	jobStep = 32
	// jobSteps is how many steps a second there are, at least, where JobEdgesPerSecond is low.
	jobSteps = 20
	jobEnds  = 64 // of the jobs that end with one look
	// jobBacklog is how many bytes of records may be on their way to a shard before jobs
	// wait.
	jobBacklog = 256 << 10
	// askRest is how many times as long as others were waited for in vain they are not asked
	// again: all other jobs of the node stand still meanwhile.
	askRest = 9
)

// work makes the steps of what the shards that this node leads have to do in the
// background. Each is a command of the shard's log, and says what it goes on from: a step
// that is lost, or made twice, or by two leaders, does no harm. After a step it rests as
// long as the step took, so that it takes no more than half of the time of anything.
func (g *Store) work(ctx context.Context) {
	w := worker{Store: g, arrivals: map[jobName]arrivals{}}
	for ctx.Err() == nil {
		begun, edges, waits := time.Now(), 0, false
		for _, mb := range g.replicas() {
			mb.views.Checkpoint.Expire()
			n, more := w.workOn(ctx, mb)
			edges, waits = edges+n, waits || more
		}
		w.turn++
		rest := workIdle
		switch {
		case edges > 0:
			rest = max(time.Since(begun), time.Duration(edges)*time.Second/time.Duration(g.cfg.JobEdgesPerSecond)-time.Since(begun))
		case waits:
			rest = workWait
		}
		select {
		case <-ctx.Done():
		case <-time.After(rest):
		}
	}
}

// worker is what work remembers between its looks. Another leader finds it anew.
type worker struct {
	*Store
	turn     int
	arrivals map[jobName]arrivals
	silent   time.Time // until then nobody asks other shards, for one did not answer
}

// jobName names a job of any shard.
type jobName struct {
	shard uint32
	job   uint64
}

// arrivals are what a deletion waits for before it ends: what other shards had for its
// vertex when all that it asked for was applied, by shard the position on the stream from it.
// Edges that were acknowledged before the vertex was marked are among it.
type arrivals struct {
	routes *view.Routes // of the vertex's shard, when the others were asked
	from   []codec.StreamPosition
}

// workOn makes a step of what a shard has to do. It returns how many edges that passed,
// and whether there is more to come.
func (g *worker) workOn(ctx context.Context, mb *member) (edges int, more bool) {
	s := mb.group.Load()
	if s == nil || !mb.views.IsLeader() {
		return 0, false
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return 0, false // closed
	}
	defer v.Release()
	if len(v.Backfills)+len(v.Jobs) == 0 {
		return 0, false
	}
	if g.owes(mb) {
		return 0, true
	}
	back, ok, err := v.NextBackfill(backfillOwned, backfillWalked)
	if err != nil {
		g.cfg.Logger.Error("a derived counter is not counted on", "shard", mb.id, "error", err)
	} else if ok && proposeStep(ctx, s, back.Encode()) {
		edges = backfillOwned
	}
	if len(v.Jobs) == 0 {
		return edges, ok
	}
	passing := g.endJobs(ctx, mb, s, v.Jobs)
	if len(passing) == 0 {
		return edges, true
	}
	j := passing[g.turn%len(passing)]
	n := min(jobStep, max(1, g.cfg.JobEdgesPerSecond/jobSteps))
	if proposeStep(ctx, s, codec.JobStep{Vertex: j.Vertex, Job: j.Job, From: j.Cursor, Edges: uint64(n)}.Encode()) {
		edges += n
	}
	return edges, true
}

// endJobs has those jobs end that have passed everything, and returns the others. Before,
// it tells the shard's log what others have applied of its asks. What is refused is made
// good at the next look.
func (g *worker) endJobs(ctx context.Context, mb *member, s *shard.Shard, jobs []codec.RunningJob) (passing []codec.RunningJob) {
	ends := 0
	var sent []*shard.Proposal
	for i := range jobs {
		j := &jobs[i]
		if !j.Scanned {
			passing = append(passing, *j)
			continue
		}
		if ends++; ends > jobEnds || !g.arrived(ctx, mb, j) {
			continue
		}
		if len(sent) == 0 {
			for _, t := range mb.outbox.Trims() {
				_, _ = s.ProposeAsync(t.Encode(), shard.System)
			}
		}
		if p, err := s.ProposeAsync(codec.JobEnd{Vertex: j.Vertex, Job: j.Job}.Encode(), shard.System); err == nil {
			sent = append(sent, p)
		}
	}
	// The next look must see them: older programs take a second end of one that hides a
	// vertex for the end of its being hidden.
	ctx, cancel := context.WithTimeout(ctx, workStep)
	defer cancel()
	for _, p := range sent {
		_, _ = p.Wait(ctx)
	}
	maps.DeleteFunc(g.arrivals, func(n jobName, _ arrivals) bool {
		return n.shard == mb.id && !slices.ContainsFunc(jobs, func(j codec.RunningJob) bool { return j.Job == n.job })
	})
	return passing
}

// arrived reports whether a job may end as far as others are concerned. A shard that does not
// know yet that another was split takes for applied what is on its way to the child still, where
// that was sent before it was split off itself. So others are asked once all is applied, and
// again after each split that the shard hears of.
func (g *worker) arrived(ctx context.Context, mb *member, j *codec.RunningJob) bool {
	if j.State != graph.VertexDeleting {
		return true // what comes later finds the mark, or needs none
	}
	name, routes := jobName{mb.id, j.Job}, mb.views.Routes()
	a := g.arrivals[name]
	if a.routes != routes {
		if !mb.outbox.AckedUpTo(j.LastRequest) {
			return false
		}
		from, ok := g.await(ctx, name.shard, graph.SlotOf(j.Vertex))
		if !ok {
			return false
		}
		a = arrivals{routes, from}
		g.arrivals[name] = a
	}
	return mb.views.HasReceived(a.from) && !routes.OlderThan(g.Owners())
}

// await is outboxEnds with a timeout and with backoff after a failure.
func (g *worker) await(ctx context.Context, own uint32, slot graph.Slot) (from []codec.StreamPosition, ok bool) {
	begun := g.cfg.Now()
	if begun.Before(g.silent) {
		return nil, false
	}
	defer func() {
		if now := g.cfg.Now(); !ok {
			g.silent = now.Add(askRest * now.Sub(begun))
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, workStep)
	defer cancel()
	return g.outboxEnds(ctx, own, slot)
}

// outboxEnds returns the last position that each other shard has queued for shard own. It returns
// false if a shard does not respond or does not know that own is the owner of slot.
func (g *Store) outboxEnds(ctx context.Context, own uint32, slot graph.Slot) (from []codec.StreamPosition, ok bool) {
	var heard [graph.NumSlots]bool
	hear := func(c *graph.ShardDescriptor) {
		for s := int(c.First); s <= int(c.Last); s++ {
			heard[s] = true
		}
	}
	for _, c := range g.Owners() {
		if c.Shard == own {
			hear(&c)
			continue
		}
		r, err := g.askShard(ctx, c.Shard, codec.EncodeStreamEnd(slot))
		if err != nil {
			return nil, false
		}
		g.ObserveOwners(r.Owners)
		mine := r.Owners.OfShard(c.Shard)
		if mine == nil || r.Owners.OfSlot(slot).Shard != own {
			return nil, false
		}
		hear(mine)
		if r.Cursor > 0 {
			from = append(from, codec.StreamPosition{Shard: c.Shard, Pos: r.Cursor})
		}
	}
	return from, !slices.Contains(heard[:], false)
}

// askShard puts a question to a shard, wherever it is led.
func (g *Store) askShard(ctx context.Context, id uint32, cmd []byte) (codec.DeliverResult, error) {
	way, _, err := g.Send(ctx, id, cmd)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	select {
	case <-way.Done():
	case <-ctx.Done():
		return codec.DeliverResult{}, ctx.Err()
	}
	res, err := way.Result()
	if err != nil {
		return codec.DeliverResult{}, err
	}
	return res.(codec.DeliverResult), nil
}

// owes reports whether much is on its way to or from a shard: jobs wait for it.
func (g *Store) owes(mb *member) bool {
	own := mb.id
	for _, other := range g.replicas() {
		for to, snd := range other.outbox.Senders() {
			if other != mb && to != own {
				continue
			}
			if bytes, _ := snd.Backlog(); bytes > jobBacklog {
				return true
			}
		}
	}
	return false
}

// proposeStep reports whether a step was made. One that was not is made good at the next
// look.
func proposeStep(ctx context.Context, s *shard.Shard, step []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, workStep)
	defer cancel()
	p, err := s.ProposeAsync(step, shard.System)
	if err == nil {
		_, err = p.Wait(ctx)
	}
	return err == nil
}

// These limits apply to one backfill step.
const (
	backfillOwned  = 128  // vertices whose sums are sent
	backfillWalked = 2048 // vertices that are scanned
)
