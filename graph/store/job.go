package store

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// Jobs on a vertex. A command marks the vertex; from then on all that comes to it shares
// its lot. Steps, each of some edges and each a command, pass its lists once: facts of the
// vertex itself are changed, for all others their shards are asked. A step names the place
// that it goes on from, and does nothing at another. When all lists are passed, and all
// asks applied by those they went to, a last command ends the job (RULES C1 to C3).

// maxStep bounds the edges of a step, and maxJobs the jobs at work in a shard.
const (
	maxStep = 512
	maxJobs = 1000
)

// applyMark begins a job, unless it is at work already or was done.
func (m *Machine) applyMark(body []byte) (codec.MarkResult, error) {
	c, err := codec.DecodeMarkCommand(body)
	if err != nil {
		return codec.MarkResult{}, err
	}
	if !m.schema.HasVertexType(c.Vertex.Type) || !m.owns(graph.SlotOf(c.Vertex)) {
		return codec.MarkResult{NotOwned: true}, nil
	}
	old := m.marks.of[c.Vertex]
	next, refused := nextVertexState(old.State, c.Op)
	switch {
	case refused != nil:
		return codec.MarkResult{Job: old.Describe(c.Vertex), Rejected: fmt.Errorf("%s %d: %w", m.schema.VertexTypeName(c.Vertex.Type), c.Vertex.ID, refused)}, nil
	case next == old.State:
		return codec.MarkResult{Job: old.Describe(c.Vertex)}, nil
	case len(m.marks.jobs) >= maxJobs && !(old.State != graph.VertexActive && old.Running()):
		return codec.MarkResult{Rejected: fmt.Errorf("%d in shard %d: %w", maxJobs, m.cfg.ID, graph.ErrTooManyJobs)}, nil
	}
	m.pos++ // names the job; no list changes
	mk := codec.Mark{State: next, Job: m.pos, Began: m.entry.Now, LastRequest: old.LastRequest}
	for _, l := range m.jobLists(c.Vertex, next) {
		o, err := m.open(l)
		if err != nil {
			return codec.MarkResult{}, err
		}
		mk.Total += o.w.Count()
	}
	if next == graph.VertexDeleting {
		if err := m.removeMetrics(c.Vertex); err != nil {
			return codec.MarkResult{}, err
		}
	}
	m.marks.set(c.Vertex, mk)
	return codec.MarkResult{Job: mk.Describe(c.Vertex)}, nil
}

// nextVertexState is the state that an operation leads to from s.
func nextVertexState(s graph.VertexState, op graph.VertexOp) (graph.VertexState, error) {
	switch {
	case op == graph.VertexDelete:
		return graph.VertexDeleting, nil
	case s == graph.VertexDeleting:
		return s, graph.ErrDeleting
	case op == graph.VertexHide && !s.HidesEdges():
		return graph.VertexHiding, nil
	case op == graph.VertexRestore && s.HidesEdges():
		return graph.VertexRestoring, nil
	}
	return s, nil
}

// removeMetrics removes the counters of a vertex that can be written. Those that are
// derived follow the facts (RULES C4).
func (m *Machine) removeMetrics(v graph.Vertex) error {
	for _, def := range m.schema.Metrics(v.Type) {
		if def.Derived {
			continue
		}
		c := graph.CounterRef{Vertex: v, Metric: def.ID}
		existed, err := m.counters.Delete(codec.CounterRowRef(&c), m.clock())
		if err != nil {
			return fmt.Errorf("counter %v metric %d: %w", v, def.ID, err)
		}
		if existed {
			m.changed.add(c)
		}
	}
	return nil
}

// jobLists are the lists that a job which leads through a state passes, in its order:
// those of hidden edges of a type first, so that what it hides itself is not met again.
func (m *Machine) jobLists(v graph.Vertex, state graph.VertexState) (lists []graph.ListKey) {
	for _, def := range m.schema.EdgeTypes() {
		l := graph.ListKey{Vertex: v, Type: def.ID}
		from, to := def.From == v.Type, def.To == v.Type
		if from {
			lists = append(lists, l.WithDir(graph.HiddenOut))
		}
		if to {
			lists = append(lists, l.WithDir(graph.HiddenIn))
		}
		if state == graph.VertexRestoring {
			continue
		}
		if from {
			lists = append(lists, l.WithDir(graph.Out))
		}
		if to && !def.Symmetric {
			lists = append(lists, l.WithDir(graph.In))
		}
	}
	return lists
}

// applyStep passes the next edges of a job.
func (m *Machine) applyStep(body []byte) error {
	c, err := codec.DecodeJobStep(body)
	if err != nil {
		return err
	}
	mk, ok := m.marks.of[c.Vertex]
	if !ok || mk.Job != c.Job || mk.Cursor != c.From || mk.Scanned || !mk.Running() {
		return nil
	}
	at, left, through := mk.Cursor, int(min(c.Edges, maxStep)), true
	for _, l := range m.jobLists(c.Vertex, mk.State) {
		if !at.HasNotPassed(l) {
			continue
		}
		if at.Type != l.Type || at.Dir != l.Dir {
			at = codec.JobCursor{Type: l.Type, Dir: l.Dir}
		}
		peers, err := m.peersPast(l, at.Peer, left)
		if err != nil {
			return err
		}
		for _, peer := range peers {
			if err := m.pass(l, peer, mk.State); err != nil {
				return fmt.Errorf("list %v, peer %d: %w", l, peer, err)
			}
			at.Peer = peer
		}
		if left -= len(peers); left == 0 {
			through = false
			break
		}
	}
	done := mk.Done + min(c.Edges, maxStep) - uint64(left)
	mk = m.marks.of[c.Vertex] // with the asks that were sent
	mk.Cursor, mk.Scanned, mk.Done = at, through, done
	m.marks.set(c.Vertex, mk)
	return nil
}

// peersPast returns up to n peers of a list, ascending, past one.
func (m *Machine) peersPast(l graph.ListKey, past uint64, n int) (peers []uint64, err error) {
	o, err := m.open(l)
	if err != nil {
		return nil, err
	}
	q := edgelist.Query{Order: edgelist.ByID}
	if past > 0 {
		q.From = &edgelist.Key{ID: past}
	}
	it := o.w.Iter(q)
	for len(peers) < n && it.Next() {
		peers = append(peers, it.Edge().Peer)
	}
	if err := it.Err(); err != nil {
		return nil, fmt.Errorf("list %v: %w", l, err)
	}
	return peers, nil
}

// pass does with an edge of a vertex what its state asks for.
func (m *Machine) pass(l graph.ListKey, peer uint64, state graph.VertexState) error {
	def, _ := m.schema.EdgeTypeByID(l.Type)
	own := l.Dir == graph.Out || l.Dir == graph.HiddenOut
	if def.Symmetric && l.Dir == graph.Out {
		own = l.Vertex.ID < peer
	}
	f := fact{def, l.Vertex.ID, peer}
	switch {
	case own && state == graph.VertexDeleting:
		_, err := m.deleteFact(f)
		return err
	case own && state == graph.VertexHiding:
		return m.setBits(f, codec.HiddenBySource, 0)
	case own:
		return m.setBits(f, 0, codec.HiddenBySource)
	case state == graph.VertexDeleting:
		return m.ask(codec.RecRequestDelete, l, peer)
	case state == graph.VertexHiding:
		return m.ask(codec.RecRequestHide, l, peer)
	}
	return m.ask(codec.RecRequestShow, l, peer)
}

// applyEnd ends a job whose lists are passed and whose asks have been applied. Until a
// vertex that is deleted has no edges any more, it is not plain; nor hidden, while one is
// to be seen: what comes late has been asked for anew.
func (m *Machine) applyEnd(body []byte) error {
	c, err := codec.DecodeJobEnd(body)
	if err != nil {
		return err
	}
	mk, ok := m.marks.of[c.Vertex]
	if !ok || mk.Job != c.Job || !mk.Running() || !mk.Scanned || !m.acked(mk.LastRequest) {
		return nil
	}
	for _, l := range m.jobLists(c.Vertex, mk.State) {
		if mk.State == graph.VertexRestoring || mk.State == graph.VertexHiding && l.Dir > graph.In {
			continue
		}
		o, err := m.open(l)
		if err != nil {
			return err
		}
		if o.w.Count() > 0 {
			return nil
		}
	}
	switch mk.State {
	case graph.VertexHiding:
		mk.State = graph.VertexHidden
		m.marks.set(c.Vertex, mk)
		return nil
	case graph.VertexDeleting:
		if err := m.removeMetrics(c.Vertex); err != nil {
			return err
		}
	}
	m.marks.set(c.Vertex, codec.Mark{})
	return nil
}

// acked reports whether all that was sent up to a position has been applied by those it
// went to, as this shard's log knows: by what is trimmed.
func (m *Machine) acked(pos uint64) bool {
	for _, s := range *m.streams.Load() { // any order: all count
		if s.Last > 0 && s.Trimmed < min(pos, s.Last) {
			return false
		}
	}
	return true
}

// runningJobs returns the vertices that jobs are at work on, in order.
func (m *marks) runningJobs() []codec.RunningJob {
	if len(m.jobs) == 0 {
		return nil
	}
	out := make([]codec.RunningJob, 0, len(m.jobs))
	for v := range m.jobs {
		out = append(out, codec.RunningJob{Vertex: v, Mark: m.of[v]})
	}
	slices.SortFunc(out, func(a, b codec.RunningJob) int { return codec.PrefixOf(a.Vertex).Compare(codec.PrefixOf(b.Vertex)) })
	return out
}

func (m *Machine) applyGiven(body []byte) (codec.DeliverResult, error) {
	slot, err := codec.DecodeStreamEnd(body)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	r := codec.DeliverResult{Owners: m.owners}
	if s, ok := (*m.streams.Load())[m.owners.OfSlot(slot).Shard]; ok {
		r.Cursor = s.Last
	}
	return r, nil
}
