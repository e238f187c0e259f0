package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/wait"
)

// Start selects where a watch without a resume token starts.
type Start uint8

// Start positions.
const (
	StartNow    Start = iota // after all writes that were acknowledged before the call
	StartOldest              // at the oldest retained changes
)

// Query configures a watch.
type Query struct {
	Token     string // resumes after the Batch that carried this token
	Start     Start
	Filter    Filter
	Heartbeat time.Duration // 100 ms to 1 min, or 0 for DefaultHeartbeat
	// Convert, if non-nil, converts each change for Batch.Converted. The results are shared, so all
	// watches of a Hub must use the same function and must not modify its results.
	Convert func(*graph.Change) (any, error)
}

// Timeline returns the timeline of the resume token, or false if the query has no valid token.
func (q *Query) Timeline() (uint64, bool) {
	t, err := ParseResumeToken(q.Token)
	if err != nil || t == nil {
		return 0, false
	}
	return t.Timeline, true
}

// DefaultHeartbeat is the default interval between batches of an idle watch.
const DefaultHeartbeat = 5 * time.Second

// Filter selects changes. A change must match every field that is not empty.
type Filter struct {
	Kinds       []graph.ChangeKind
	EdgeTypes   []graph.EdgeType
	VertexTypes []graph.VertexType // matches either endpoint of an edge, or a counter's vertex
	Vertex      *graph.Vertex      // matches either endpoint of an edge, or a counter's vertex
}

// Batch holds changes and the token that resumes after them. A batch without changes is a
// heartbeat.
type Batch struct {
	Changes   []graph.Change
	Converted []any // replaces Changes if Query.Convert is set
	Token     string
}

func (w *Batch) size() int { return len(w.Changes) + len(w.Converted) }

func (h *Hub) Watch(ctx context.Context, q Query, emit func(Batch) error) error {
	if q.Heartbeat == 0 {
		q.Heartbeat = DefaultHeartbeat
	}
	if q.Heartbeat < 100*time.Millisecond || q.Heartbeat > time.Minute {
		return graph.Invalidf("heartbeat", "100 ms to 1 min", "%v", q.Heartbeat)
	}
	ranges, err := h.startPositions(ctx, &q)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	w := &watch{
		hub: h, filter: q.Filter, convert: q.Convert, emit: emit, heartbeat: q.Heartbeat,
		updates: make(chan rangeUpdate), failed: make(chan error, 1),
	}
	defer w.readers.Wait()
	defer cancel()
	for _, p := range ranges {
		w.startReader(ctx, p)
	}
	return w.run(ctx)
}

// startPositions returns the ranges of the resume token, or one range per shard if there is no
// token.
func (h *Hub) startPositions(ctx context.Context, q *Query) ([]RangePosition, error) {
	t, err := ParseResumeToken(q.Token)
	if err != nil {
		return nil, err
	}
	if t != nil {
		if err := h.meta.CheckTimeline(t.Timeline); err != nil {
			return nil, err
		}
		// Each range costs a goroutine. A real token has one range per shard, so reject a token
		// with many more. The margin allows for splits that this node has not seen yet.
		if limit := 2*len(h.meta.Owners()) + 64; len(t.Ranges) > limit {
			return nil, graph.Invalidf("resume_token", "an unmodified token from an earlier watch", "too many slot ranges (%d)", len(t.Ranges))
		}
		return t.Ranges, nil
	}
	if q.Start > StartOldest {
		return nil, graph.Invalidf("start", "NOW, OLDEST", "%d", q.Start)
	}
	for start := time.Now(); ; {
		ranges, err := h.logPositions(ctx, q.Start)
		if err == nil || !errors.Is(err, errOwnersMoved) || time.Since(start) > 10*time.Second {
			return ranges, err
		}
		if err := wait.Sleep(ctx, retryDelay); err != nil {
			return nil, err
		}
	}
}

// errOwnersMoved means that a shard was split while the start positions were being read.
var errOwnersMoved = fmt.Errorf("slots are moving: %w", graph.ErrUnreachable)

// logPositions returns the newest or oldest position of every shard.
func (h *Hub) logPositions(ctx context.Context, start Start) ([]RangePosition, error) {
	var ranges []RangePosition
	for _, c := range h.meta.Owners() {
		rows, err := h.read(ctx, graph.ChangesRequest{Shard: c.Shard, After: graph.ChangesNow})
		if err != nil {
			return nil, err
		}
		h.meta.ObserveOwners(rows.Owners)
		if own := graph.Owners(rows.Owners).OfShard(c.Shard); own == nil || own.First != c.First || own.Last != c.Last {
			return nil, errOwnersMoved
		}
		p := RangePosition{First: c.First, Last: c.Last, Pos: rows.Through}
		if start == StartOldest {
			if p.Pos, err = h.oldestPosition(ctx, rows); err != nil {
				return nil, err
			}
		}
		ranges = append(ranges, p)
	}
	return ranges, nil
}

// oldestPosition returns the position after which all changes of a shard's slots are retained. If
// the shard's log is untrimmed since its split, the search continues in the parent's log.
func (h *Hub) oldestPosition(ctx context.Context, rows graph.ChangeRows) (uint64, error) {
	for rows.Origin != nil && rows.Floor == rows.Origin.Base {
		parent, err := h.read(ctx, graph.ChangesRequest{Shard: rows.Origin.Parent, After: graph.ChangesNow})
		if err != nil {
			return 0, err
		}
		if parent.Floor >= rows.Floor {
			break
		}
		rows = parent
	}
	return rows.Floor, nil
}

// watch is the state of one Watch call.
type watch struct {
	hub       *Hub
	filter    Filter
	convert   func(*graph.Change) (any, error)
	emit      func(Batch) error
	heartbeat time.Duration

	ranges  []*RangePosition // sorted by slot; only run's goroutine uses them
	updates chan rangeUpdate
	failed  chan error
	readers sync.WaitGroup
}

// rangeUpdate carries changes and progress from a rangeReader to its watch.
type rangeUpdate struct {
	Batch
	target *RangePosition
	ranges []RangePosition // the new value of target, followed by any ranges split off it
}

// startReader adds a range to the watch and starts a goroutine that reads it.
func (w *watch) startReader(ctx context.Context, at RangePosition) *RangePosition {
	p := &at
	w.ranges = append(w.ranges, p)
	slices.SortFunc(w.ranges, func(a, b *RangePosition) int { return int(a.First) - int(b.First) })
	s := rangeReader{watch: w, target: p, at: at}
	w.readers.Go(func() {
		if err := s.run(ctx); err != nil && ctx.Err() == nil {
			select {
			case w.failed <- err:
			default:
			}
		}
	})
	return p
}

// A message costs more than the changes in it, so a busy watch coalesces changes for up to
// emitInterval or until it has maxCoalescedChanges.
const (
	emitInterval        = 20 * time.Millisecond
	maxCoalescedChanges = 1000
)

func (w *watch) run(ctx context.Context) error {
	if err := w.emit(Batch{Token: w.token()}); err != nil {
		return err
	}
	heartbeat := time.NewTimer(w.heartbeat)
	defer heartbeat.Stop()
	lastEmit := time.Now()
	for {
		var next Batch
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-w.failed:
			return err
		case p := <-w.updates:
			w.advance(ctx, p)
			if next = p.Batch; next.size() == 0 {
				continue
			}
			w.coalesce(ctx, &next, time.Until(lastEmit.Add(emitInterval)))
		case <-heartbeat.C:
		}
		next.Token = w.token()
		if err := w.emit(next); err != nil {
			return err
		}
		lastEmit = time.Now()
		heartbeat.Reset(w.heartbeat)
	}
}

// coalesce appends the changes that arrive within d.
func (w *watch) coalesce(ctx context.Context, to *Batch, d time.Duration) {
	if d <= 0 {
		return
	}
	end := time.NewTimer(d)
	defer end.Stop()
	for to.size() < maxCoalescedChanges {
		select {
		case p := <-w.updates:
			w.advance(ctx, p)
			to.Changes, to.Converted = append(to.Changes, p.Changes...), append(to.Converted, p.Converted...)
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// advance records a reader's progress and starts readers for ranges that were split off. Starting
// them only now keeps their changes behind those of this update.
func (w *watch) advance(ctx context.Context, p rangeUpdate) {
	*p.target = p.ranges[0]
	for _, part := range p.ranges[1:] {
		w.startReader(ctx, part)
	}
}

func (w *watch) token() string {
	t := ResumeToken{Timeline: w.hub.meta.Timeline()}
	for _, p := range w.ranges {
		t.Ranges = append(t.Ranges, *p)
	}
	return t.Encode()
}

// rangeReader reads the changes of one slot range.
type rangeReader struct {
	*watch
	target      *RangePosition // identifies the range in updates; the reader never dereferences it
	at          RangePosition
	feed        *feed
	unsubscribe func()
}

func (s *rangeReader) run(ctx context.Context) error {
	defer func() {
		if s.unsubscribe != nil {
			s.unsubscribe()
		}
	}()
	for {
		id, upTo, err := s.source(ctx)
		if err != nil {
			return err
		}
		s.switchFeed(id)
		b, err := s.feed.next(ctx, s.at.Pos)
		if err != nil {
			return err
		}
		if b.timeline != s.hub.meta.Timeline() {
			return graph.ErrOldTimeline
		}
		if b.floor > s.at.Pos {
			return &graph.TrimmedError{Shard: id, Requested: s.at.Pos, Oldest: b.floor}
		}
		selected, err := s.selectChanges(b, upTo)
		if err != nil {
			return err
		}
		previous := s.at
		s.at.Pos = min(b.through, upTo)
		ranges := []RangePosition{s.at}
		if upTo == graph.ChangesNow {
			if ranges, err = s.splitRange(ctx, id, b, previous); err != nil {
				return err
			}
		}
		if err := s.send(ctx, selected, ranges); err != nil {
			return err
		}
	}
}

// send blocks until the watch accepts an update. The reader continues with ranges[0].
func (s *rangeReader) send(ctx context.Context, batch Batch, ranges []RangePosition) error {
	s.at = ranges[0]
	select {
	case s.updates <- rangeUpdate{batch, s.target, ranges}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *rangeReader) switchFeed(id uint32) {
	if s.feed != nil && s.feed.shard == id {
		return
	}
	if s.unsubscribe != nil {
		s.unsubscribe()
	}
	s.feed, s.unsubscribe = s.hub.subscribe(id)
}

// source returns the shard whose log has the range's next changes, and the last position to read
// there. That shard is the current owner, or an ancestor if the range is still before a split.
func (s *rangeReader) source(ctx context.Context) (id uint32, upTo uint64, err error) {
	for {
		c := s.hub.meta.Owners().OfSlot(s.at.First)
		if c.Last < s.at.Last { // A split has divided the range.
			rest := RangePosition{First: c.Last + 1, Last: s.at.Last, Pos: s.at.Pos}
			if err := s.send(ctx, Batch{}, []RangePosition{{First: s.at.First, Last: c.Last, Pos: s.at.Pos}, rest}); err != nil {
				return 0, 0, err
			}
			continue
		}
		id, upTo = c.Shard, graph.ChangesNow
		for {
			b, err := s.hub.splitOrigin(ctx, id)
			if err != nil {
				return 0, 0, err
			}
			if b == nil || s.at.Pos >= b.Base {
				return id, upTo, nil
			}
			id, upTo = b.Parent, b.Base
		}
	}
}

// splitRange divides the range by owner if the batch shows that shard id has been split. A part
// that moved continues no later than at the position of its split.
func (s *rangeReader) splitRange(ctx context.Context, id uint32, b *changeBatch, previous RangePosition) ([]RangePosition, error) {
	own := b.owners.OfShard(id)
	if own != nil && own.First <= s.at.First && own.Last >= s.at.Last {
		return []RangePosition{s.at}, nil
	}
	s.hub.meta.ObserveOwners(b.owners)
	var ranges []RangePosition
	for i := range b.owners {
		c := &b.owners[i]
		part := RangePosition{First: max(c.First, s.at.First), Last: min(c.Last, s.at.Last), Pos: s.at.Pos}
		if part.First > part.Last {
			continue
		}
		for owner := c.Shard; owner != id; {
			origin, err := s.hub.splitOrigin(ctx, owner)
			if err != nil {
				return nil, err
			}
			if origin == nil { // The lineage is unknown, so repeat changes rather than lose any.
				part.Pos = previous.Pos
				break
			}
			// The batch may end before the split: the rest is in the parent's log.
			part.Pos, owner = min(part.Pos, origin.Base), origin.Parent
		}
		ranges = append(ranges, part)
	}
	return ranges, nil
}

// selectChanges returns the changes of a batch that are new, in the range and match the filter.
func (s *rangeReader) selectChanges(b *changeBatch, upTo uint64) (out Batch, err error) {
	from, _ := slices.BinarySearchFunc(b.changes, s.at.Pos+1, func(c graph.Change, pos uint64) int {
		if c.Position < pos {
			return -1
		}
		return 1
	})
	var converted []any
	if s.convert != nil {
		if converted, err = b.convert(s.convert); err != nil {
			return out, err
		}
		out.Converted = make([]any, 0, len(converted)-from)
	}
	schema := s.hub.meta.Schema() // The schema can grow during a watch.
	for i := from; i < len(b.changes); i++ {
		c := &b.changes[i]
		if c.Position > upTo {
			break
		}
		if slot := c.Slot(); slot >= s.at.First && slot <= s.at.Last && s.filter.matches(schema, c) {
			if s.convert != nil {
				out.Converted = append(out.Converted, converted[i])
			} else {
				out.Changes = append(out.Changes, *c)
			}
		}
	}
	return out, nil
}

// matches reports whether c is a change of a forward edge or counter that passes the filter.
func (f *Filter) matches(s *graph.Schema, c *graph.Change) bool {
	if c.Kind == graph.SlotsMoved || c.Kind == graph.ListRepaired {
		return false
	}
	if len(f.Kinds) > 0 && !slices.Contains(f.Kinds, c.Kind) {
		return false
	}
	if c.Kind == graph.CounterChanged {
		return f.matchesCounter(c)
	}
	def, ok := s.EdgeTypeByID(c.List.Type)
	if ok && def.Symmetric && c.List.Vertex.ID > c.Edge.Peer || c.List.Dir == graph.In {
		return false
	}
	if len(f.EdgeTypes) > 0 && !slices.Contains(f.EdgeTypes, c.List.Type) {
		return false
	}
	other := graph.Vertex{Type: c.List.Vertex.Type, ID: c.Edge.Peer}
	if ok {
		other.Type = def.To
	}
	if len(f.VertexTypes) > 0 && !slices.Contains(f.VertexTypes, c.List.Vertex.Type) && !slices.Contains(f.VertexTypes, other.Type) {
		return false
	}
	return f.Vertex == nil || *f.Vertex == c.List.Vertex || *f.Vertex == other
}

func (f *Filter) matchesCounter(c *graph.Change) bool {
	if len(f.EdgeTypes) > 0 || c.Counter.Key != "" && len(f.VertexTypes) > 0 {
		return false
	}
	if len(f.VertexTypes) > 0 && !slices.Contains(f.VertexTypes, c.Counter.Vertex.Type) {
		return false
	}
	return f.Vertex == nil || c.Counter.Key == "" && *f.Vertex == c.Counter.Vertex
}

// ForwardChanges decodes the changes of forward edges and counters, and the splits, after a
// position.
func ForwardChanges(r *graph.ChangeRows, s *graph.Schema, after uint64) ([]graph.Change, error) {
	all, err := codec.DecodeChanges(r.Rows, after)
	out := all[:0]
	for i := range all {
		if c := &all[i]; c.Kind == graph.SlotsMoved || (&Filter{}).matches(s, c) {
			out = append(out, *c)
		}
	}
	return out, err
}
