package graph

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv/wire"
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

// markCommand asks for an operation on a vertex.
type markCommand struct {
	op     VertexOp
	vertex Vertex
}

func appendVertexArg(b []byte, v Vertex) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(v.Type)), v.ID)
}

func decodeVertex(d *wire.Decoder) Vertex { return Vertex{VertexType(d.Uint16()), d.Uvarint()} }

func (c markCommand) encode() []byte {
	return appendVertexArg([]byte{cmdMark, byte(c.op)}, c.vertex)
}

func decodeMarkCommand(b []byte) (markCommand, error) {
	d := wire.Decoder{Rest: b}
	c := markCommand{VertexOp(d.Byte()), decodeVertex(&d)}
	if (c.op == VertexGet || c.op > VertexRestore) && d.Err == nil {
		d.Failf("mark: unknown operation %d", c.op)
	}
	return c, d.Finish()
}

// markResult answers a mark command. Refused is why nothing was changed, nil where
// the vertex is, or is becoming, what was asked for.
type markResult struct {
	job      VertexJob
	NotOwned bool // the shard does not own the vertex, or does not know its type
	Rejected error
}

// applyMark begins a job, unless it is at work already or was done.
func (m *Machine) applyMark(body []byte) (markResult, error) {
	c, err := decodeMarkCommand(body)
	if err != nil {
		return markResult{}, err
	}
	if !m.schema.HasVertexType(c.vertex.Type) || !m.owns(SlotOf(c.vertex)) {
		return markResult{NotOwned: true}, nil
	}
	old := m.marks.of[c.vertex]
	next, refused := nextVertexState(old.state, c.op)
	switch {
	case refused != nil:
		return markResult{job: old.describe(c.vertex), Rejected: fmt.Errorf("%s %d: %w", m.schema.VertexTypeName(c.vertex.Type), c.vertex.ID, refused)}, nil
	case next == old.state:
		return markResult{job: old.describe(c.vertex)}, nil
	case len(m.marks.jobs) >= maxJobs && !(old.state != VertexActive && old.running()):
		return markResult{Rejected: fmt.Errorf("%d in shard %d: %w", maxJobs, m.cfg.ID, ErrTooManyJobs)}, nil
	}
	m.pos++ // names the job; no list changes
	mk := mark{state: next, job: m.pos, began: m.entry.Now, LastRequest: old.LastRequest}
	for _, l := range m.jobLists(c.vertex, next) {
		o, err := m.open(l)
		if err != nil {
			return markResult{}, err
		}
		mk.total += o.w.Count()
	}
	if next == VertexDeleting {
		if err := m.removeMetrics(c.vertex); err != nil {
			return markResult{}, err
		}
	}
	m.marks.set(c.vertex, mk)
	return markResult{job: mk.describe(c.vertex)}, nil
}

// nextVertexState is the state that an operation leads to from s.
func nextVertexState(s VertexState, op VertexOp) (VertexState, error) {
	switch {
	case op == VertexDelete:
		return VertexDeleting, nil
	case s == VertexDeleting:
		return s, ErrDeleting
	case op == VertexHide && !s.HidesEdges():
		return VertexHiding, nil
	case op == VertexRestore && s.HidesEdges():
		return VertexRestoring, nil
	}
	return s, nil
}

// removeMetrics removes the counters of a vertex that can be written. Those that are
// derived follow the facts (RULES C4).
func (m *Machine) removeMetrics(v Vertex) error {
	for _, def := range m.schema.Metrics(v.Type) {
		if def.Derived {
			continue
		}
		c := CounterRef{Vertex: v, Metric: def.ID}
		existed, err := m.counters.Delete(CounterRowRef(&c), m.clock())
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
func (m *Machine) jobLists(v Vertex, state VertexState) (lists []ListKey) {
	for _, def := range m.schema.EdgeTypes() {
		l := ListKey{Vertex: v, Type: def.ID}
		from, to := def.From == v.Type, def.To == v.Type
		if from {
			lists = append(lists, l.WithDir(HiddenOut))
		}
		if to {
			lists = append(lists, l.WithDir(HiddenIn))
		}
		if state == VertexRestoring {
			continue
		}
		if from {
			lists = append(lists, l.WithDir(Out))
		}
		if to && !def.Symmetric {
			lists = append(lists, l.WithDir(In))
		}
	}
	return lists
}

// jobOrder is the place of a list among those of its edge type, in the order of jobLists.
func jobOrder(d Direction) int { return (int(d) + 2) % 4 }

// HasNotPassed reports whether a job at p has yet to come to list l, or is in it.
func (p JobCursor) HasNotPassed(l ListKey) bool {
	if p.Type != l.Type {
		return p.Type < l.Type
	}
	return jobOrder(p.dir) <= jobOrder(l.Dir)
}

// HasNotReached reports whether the job has yet to come to the edge of list l to peer.
func (m *mark) HasNotReached(l ListKey, peer uint64) bool {
	in := m.Cursor.Type == l.Type && m.Cursor.dir == l.Dir
	return !m.Scanned && m.Cursor.HasNotPassed(l) && (!in || m.Cursor.peer < peer)
}

// JobStep has a job pass edges, from a place on.
type JobStep struct {
	vertex Vertex
	job    uint64
	from   JobCursor
	edges  uint64
}

func (c JobStep) encode() []byte {
	b := appendVertexArg([]byte{CmdJobStep}, c.vertex)
	for _, n := range []uint64{c.job, uint64(c.from.Type), uint64(c.from.dir), c.from.peer, c.edges} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func DecodeJobStep(b []byte) (JobStep, error) {
	d := wire.Decoder{Rest: b}
	c := JobStep{vertex: decodeVertex(&d), job: d.Uvarint()}
	c.from = JobCursor{EdgeType(d.Uint16()), Direction(d.Uint16()), d.Uvarint()}
	c.edges = d.Uvarint()
	return c, d.Finish()
}

// applyStep passes the next edges of a job.
func (m *Machine) applyStep(body []byte) error {
	c, err := DecodeJobStep(body)
	if err != nil {
		return err
	}
	mk, ok := m.marks.of[c.vertex]
	if !ok || mk.job != c.job || mk.Cursor != c.from || mk.Scanned || !mk.running() {
		return nil
	}
	at, left, through := mk.Cursor, int(min(c.edges, maxStep)), true
	for _, l := range m.jobLists(c.vertex, mk.state) {
		if !at.HasNotPassed(l) {
			continue
		}
		if at.Type != l.Type || at.dir != l.Dir {
			at = JobCursor{Type: l.Type, dir: l.Dir}
		}
		peers, err := m.peersPast(l, at.peer, left)
		if err != nil {
			return err
		}
		for _, peer := range peers {
			if err := m.pass(l, peer, mk.state); err != nil {
				return fmt.Errorf("list %v, peer %d: %w", l, peer, err)
			}
			at.peer = peer
		}
		if left -= len(peers); left == 0 {
			through = false
			break
		}
	}
	done := mk.done + min(c.edges, maxStep) - uint64(left)
	mk = m.marks.of[c.vertex] // with the asks that were sent
	mk.Cursor, mk.Scanned, mk.done = at, through, done
	m.marks.set(c.vertex, mk)
	return nil
}

// peersPast returns up to n peers of a list, ascending, past one.
func (m *Machine) peersPast(l ListKey, past uint64, n int) (peers []uint64, err error) {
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
func (m *Machine) pass(l ListKey, peer uint64, state VertexState) error {
	def, _ := m.schema.EdgeTypeByID(l.Type)
	own := l.Dir == Out || l.Dir == HiddenOut
	if def.Symmetric && l.Dir == Out {
		own = l.Vertex.ID < peer
	}
	f := fact{def, l.Vertex.ID, peer}
	switch {
	case own && state == VertexDeleting:
		_, err := m.deleteFact(f)
		return err
	case own && state == VertexHiding:
		return m.setBits(f, HiddenBySource, 0)
	case own:
		return m.setBits(f, 0, HiddenBySource)
	case state == VertexDeleting:
		return m.ask(RecRequestDelete, l, peer)
	case state == VertexHiding:
		return m.ask(RecRequestHide, l, peer)
	}
	return m.ask(RecRequestShow, l, peer)
}

// JobEnd ends a job that has passed everything.
type JobEnd struct {
	vertex Vertex
	job    uint64
}

func (c JobEnd) encode() []byte {
	return binary.AppendUvarint(appendVertexArg([]byte{CmdJobEnd}, c.vertex), c.job)
}

func DecodeJobEnd(b []byte) (JobEnd, error) {
	d := wire.Decoder{Rest: b}
	c := JobEnd{decodeVertex(&d), d.Uvarint()}
	return c, d.Finish()
}

// applyEnd ends a job whose lists are passed and whose asks have been applied. Until a
// vertex that is deleted has no edges any more, it is not plain; nor hidden, while one is
// to be seen: what comes late has been asked for anew.
func (m *Machine) applyEnd(body []byte) error {
	c, err := DecodeJobEnd(body)
	if err != nil {
		return err
	}
	mk, ok := m.marks.of[c.vertex]
	if !ok || mk.job != c.job || !mk.running() || !mk.Scanned || !m.acked(mk.LastRequest) {
		return nil
	}
	for _, l := range m.jobLists(c.vertex, mk.state) {
		if mk.state == VertexRestoring || mk.state == VertexHiding && l.Dir > In {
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
	switch mk.state {
	case VertexHiding:
		mk.state = VertexHidden
		m.marks.set(c.vertex, mk)
		return nil
	case VertexDeleting:
		if err := m.removeMetrics(c.vertex); err != nil {
			return err
		}
	}
	m.marks.set(c.vertex, mark{})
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
func (m *marks) runningJobs() []runningJob {
	if len(m.jobs) == 0 {
		return nil
	}
	out := make([]runningJob, 0, len(m.jobs))
	for v := range m.jobs {
		out = append(out, runningJob{v, m.of[v]})
	}
	slices.SortFunc(out, func(a, b runningJob) int { return PrefixOf(a.vertex).compare(PrefixOf(b.vertex)) })
	return out
}

// runningJob is a job as a view shows it.
type runningJob struct {
	vertex Vertex
	mark
}

// A question to a shard is a command too, so that the answer is of its log: how far the
// stream has come on which it sends what is for a slot. What it had acknowledged before it
// was asked lies up to there.

func EncodeStreamEnd(slot Slot) []byte {
	return binary.AppendUvarint([]byte{CmdStreamEnd}, uint64(slot))
}

func DecodeStreamEnd(b []byte) (Slot, error) {
	d := wire.Decoder{Rest: b}
	slot := decodeSlot(&d)
	return slot, d.Finish()
}

func (m *Machine) applyGiven(body []byte) (deliverResult, error) {
	slot, err := DecodeStreamEnd(body)
	if err != nil {
		return deliverResult{}, err
	}
	r := deliverResult{owners: m.owners}
	if s, ok := (*m.streams.Load())[m.owners.OfSlot(slot).Shard]; ok {
		r.Cursor = s.Last
	}
	return r, nil
}
