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

// Start says where a watch without a token begins.
type Start uint8

// The starts.
const (
	StartNow    Start = iota // all that comes after what was acknowledged before the call
	StartOldest              // the oldest changes that the logs have
)

// Query asks for the changes of the cluster.
type Query struct {
	Token     string // of an earlier watch: it goes on behind what was told with it
	Start     Start
	Filter    Filter
	Heartbeat time.Duration // 100 ms to 1 min; 0: DefaultHeartbeat
	// Form, where set, makes of a change what is told instead. It is called once for all watches
	// of a node, so they all are to have the same, and to leave what it makes as it is.
	Form func(*graph.Change) (any, error)
}

// Timeline returns the timeline of the resume token, or false if the query has no valid token.
func (q *Query) Timeline() (uint64, bool) {
	t, err := ParseResumeToken(q.Token)
	if err != nil || t == nil {
		return 0, false
	}
	return t.Timeline, true
}

// DefaultHeartbeat is the longest silence of a watch.
const DefaultHeartbeat = 5 * time.Second

// Filter says which changes are told. What is empty takes all.
type Filter struct {
	Kinds       []graph.ChangeKind
	EdgeTypes   []graph.EdgeType
	VertexTypes []graph.VertexType // of an end of the edge, or of the counter's vertex
	Vertex      *graph.Vertex      // an end of the edge, or the counter's
}

// Batch is a part of a watch: changes, and the token that goes on behind them. It is a
// heartbeat where there are none.
type Batch struct {
	Changes []graph.Change
	Forms   []any // instead of Changes, where the query has a Form
	Token   string
}

func (w *Batch) size() int { return len(w.Changes) + len(w.Forms) }

func (fs *Hub) Watch(ctx context.Context, q Query, tell func(Batch) error) error {
	if q.Heartbeat == 0 {
		q.Heartbeat = DefaultHeartbeat
	}
	if q.Heartbeat < 100*time.Millisecond || q.Heartbeat > time.Minute {
		return graph.Invalidf("heartbeat", "100 ms to 1 min", "%v", q.Heartbeat)
	}
	places, err := fs.begin(ctx, &q)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	w := &watch{
		feeds: fs, filter: q.Filter, form: q.Form, tell: tell, heartbeat: q.Heartbeat,
		pieces: make(chan piece), failed: make(chan error, 1),
	}
	defer w.strands.Wait()
	defer cancel()
	for _, p := range places {
		w.start(ctx, p)
	}
	return w.run(ctx)
}

// begin returns the places at which a watch begins: those of its token, or one for each shard.
func (fs *Hub) begin(ctx context.Context, q *Query) ([]RangePosition, error) {
	t, err := ParseResumeToken(q.Token)
	if err != nil {
		return nil, err
	}
	if t != nil {
		if err := fs.graph.CheckTimeline(t.Timeline); err != nil {
			return nil, err
		}
		// Each place is followed for itself. A watch gives one for each shard, and this node may
		// not know the latest splits; more of them somebody has made up.
		if most := 2*len(fs.graph.Owners()) + 64; len(t.Places) > most {
			return nil, graph.Invalidf("resume_token", "as an earlier watch gave it", "%d places", len(t.Places))
		}
		return t.Places, nil
	}
	if q.Start > StartOldest {
		return nil, graph.Invalidf("start", "NOW, OLDEST", "%d", q.Start)
	}
	for begun := time.Now(); ; {
		places, err := fs.ends(ctx, q.Start)
		if err == nil || !errors.Is(err, errOwnersMoved) || time.Since(begun) > 10*time.Second {
			return places, err
		}
		if err := wait.Sleep(ctx, feedPause); err != nil {
			return nil, err
		}
	}
}

// errOwnersMoved: slots went to another shard meanwhile.
var errOwnersMoved = fmt.Errorf("slots are moving: %w", graph.ErrUnreachable)

// ends asks all shards how far their logs are, or where they begin.
func (fs *Hub) ends(ctx context.Context, start Start) ([]RangePosition, error) {
	var places []RangePosition
	for _, c := range fs.graph.Owners() {
		rows, err := fs.read(ctx, graph.ChangesRequest{Shard: c.Shard, After: graph.ChangesNow})
		if err != nil {
			return nil, err
		}
		fs.graph.ObserveOwners(rows.Owners)
		if own := graph.Owners(rows.Owners).OfShard(c.Shard); own == nil || own.First != c.First || own.Last != c.Last {
			return nil, errOwnersMoved
		}
		p := RangePosition{First: c.First, Last: c.Last, Pos: rows.Through}
		if start == StartOldest {
			if p.Pos, err = fs.oldest(ctx, rows); err != nil {
				return nil, err
			}
		}
		places = append(places, p)
	}
	return places, nil
}

// oldest returns the position behind which the logs tell of the slots of a shard: its own, and
// where that begins with its birth, what is left of its parent's.
func (fs *Hub) oldest(ctx context.Context, rows graph.ChangeRows) (uint64, error) {
	for rows.Origin != nil && rows.Floor == rows.Origin.Base {
		parent, err := fs.read(ctx, graph.ChangesRequest{Shard: rows.Origin.Parent, After: graph.ChangesNow})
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

// watch is one call of Watch.
type watch struct {
	feeds     *Hub
	filter    Filter
	form      func(*graph.Change) (any, error)
	tell      func(Batch) error
	heartbeat time.Duration

	places  []*RangePosition // by first slot; owned by run
	pieces  chan piece
	failed  chan error
	strands sync.WaitGroup
}

// piece is what a strand hands on: changes of its place, and where it is then.
type piece struct {
	Batch
	place *RangePosition
	now   []RangePosition // what the place becomes: one, or parts of it
}

// start begins to follow a place.
func (w *watch) start(ctx context.Context, at RangePosition) *RangePosition {
	p := &at
	w.places = append(w.places, p)
	slices.SortFunc(w.places, func(a, b *RangePosition) int { return int(a.First) - int(b.First) })
	s := strandOf{watch: w, place: p, at: at}
	w.strands.Go(func() {
		if err := s.run(ctx); err != nil && ctx.Err() == nil {
			select {
			case w.failed <- err:
			default:
			}
		}
	})
	return p
}

// Under load a watch tells what came within watchPace together, up to watchGather changes:
// a message costs more than what is in it.
const (
	watchPace   = 20 * time.Millisecond
	watchGather = 1000
)

func (w *watch) run(ctx context.Context) error {
	if err := w.tell(Batch{Token: w.token()}); err != nil {
		return err
	}
	beat := time.NewTimer(w.heartbeat)
	defer beat.Stop()
	told := time.Now()
	for {
		var next Batch
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-w.failed:
			return err
		case p := <-w.pieces:
			w.move(ctx, p)
			if next = p.Batch; next.size() == 0 {
				continue
			}
			w.gather(ctx, &next, time.Until(told.Add(watchPace)))
		case <-beat.C:
		}
		next.Token = w.token()
		if err := w.tell(next); err != nil {
			return err
		}
		told = time.Now()
		beat.Reset(w.heartbeat)
	}
}

// gather adds what comes for some time.
func (w *watch) gather(ctx context.Context, to *Batch, d time.Duration) {
	if d <= 0 {
		return
	}
	end := time.NewTimer(d)
	defer end.Stop()
	for to.size() < watchGather {
		select {
		case p := <-w.pieces:
			w.move(ctx, p)
			to.Changes, to.Forms = append(to.Changes, p.Changes...), append(to.Forms, p.Forms...)
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// move takes where a place is now. Parts of it that are followed elsewhere from now on get
// strands of their own; what comes of them is told behind this piece.
func (w *watch) move(ctx context.Context, p piece) {
	*p.place = p.now[0]
	for _, part := range p.now[1:] {
		w.start(ctx, part)
	}
}

func (w *watch) token() string {
	t := ResumeToken{Timeline: w.feeds.graph.Timeline()}
	for _, p := range w.places {
		t.Places = append(t.Places, *p)
	}
	return t.Encode()
}

// strandOf follows one place.
type strandOf struct {
	*watch
	place *RangePosition // the watch's; only named here
	at    RangePosition
	feed  *feed
	leave func()
}

func (s *strandOf) run(ctx context.Context) error {
	defer func() {
		if s.leave != nil {
			s.leave()
		}
	}()
	for {
		id, upTo, err := s.source(ctx)
		if err != nil {
			return err
		}
		s.use(id)
		b, err := s.feed.next(ctx, s.at.Pos)
		if err != nil {
			return err
		}
		if b.timeline != s.feeds.graph.Timeline() {
			return graph.ErrOldTimeline
		}
		if b.floor > s.at.Pos {
			return &graph.TrimmedError{Shard: id, Asked: s.at.Pos, Oldest: b.floor}
		}
		chosen, err := s.chosen(b, upTo)
		if err != nil {
			return err
		}
		was := s.at
		s.at.Pos = min(b.through, upTo)
		now := []RangePosition{s.at}
		if upTo == graph.ChangesNow {
			if now, err = s.lost(ctx, id, b, was); err != nil {
				return err
			}
		}
		if err := s.hand(ctx, chosen, now); err != nil {
			return err
		}
	}
}

// hand gives the watch what was read.
func (s *strandOf) hand(ctx context.Context, what Batch, now []RangePosition) error {
	s.at = now[0]
	select {
	case s.pieces <- piece{what, s.place, now}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *strandOf) use(id uint32) {
	if s.feed != nil && s.feed.shard == id {
		return
	}
	if s.leave != nil {
		s.leave()
	}
	s.feed, s.leave = s.feeds.join(id)
}

// source returns the shard whose log tells what comes next, and up to which position it
// does: the owner of the slots, or what that was split off from since.
func (s *strandOf) source(ctx context.Context) (id uint32, upTo uint64, err error) {
	for {
		c := s.feeds.graph.Owners().OfSlot(s.at.First)
		if c.Last < s.at.Last { // several own it by now
			rest := RangePosition{First: c.Last + 1, Last: s.at.Last, Pos: s.at.Pos}
			if err := s.hand(ctx, Batch{}, []RangePosition{{First: s.at.First, Last: c.Last, Pos: s.at.Pos}, rest}); err != nil {
				return 0, 0, err
			}
			continue
		}
		id, upTo = c.Shard, graph.ChangesNow
		for {
			b, err := s.feeds.birth(ctx, id)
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

// lost returns what the place becomes where a shard has given some of its slots away since
// it was at was: each part goes on where its new owner was born.
func (s *strandOf) lost(ctx context.Context, id uint32, b *changeBatch, was RangePosition) ([]RangePosition, error) {
	own := b.owners.OfShard(id)
	if own != nil && own.First <= s.at.First && own.Last >= s.at.Last {
		return []RangePosition{s.at}, nil
	}
	s.feeds.graph.ObserveOwners(b.owners)
	var now []RangePosition
	for i := range b.owners {
		c := &b.owners[i]
		part := RangePosition{First: max(c.First, s.at.First), Last: min(c.Last, s.at.Last), Pos: s.at.Pos}
		if part.First > part.Last {
			continue
		}
		for heir := c.Shard; heir != id; {
			birth, err := s.feeds.birth(ctx, heir)
			if err != nil {
				return nil, err
			}
			if birth == nil { // its parent is not known: it may tell again what was told
				part.Pos = was.Pos
				break
			}
			// The batch may end before the split: the rest is in the parent's log.
			part.Pos, heir = min(part.Pos, birth.Base), birth.Parent
		}
		now = append(now, part)
	}
	return now, nil
}

// chosen are the changes of a batch that the watch is to tell.
func (s *strandOf) chosen(b *changeBatch, upTo uint64) (out Batch, err error) {
	from, _ := slices.BinarySearchFunc(b.changes, s.at.Pos+1, func(c graph.Change, pos uint64) int {
		if c.Position < pos {
			return -1
		}
		return 1
	})
	var forms []any
	if s.form != nil {
		if forms, err = b.formed(s.form); err != nil {
			return out, err
		}
		out.Forms = make([]any, 0, len(forms)-from)
	}
	schema := s.feeds.graph.Schema() // it may know more types than when the watch began
	for i := from; i < len(b.changes); i++ {
		c := &b.changes[i]
		if c.Position > upTo {
			break
		}
		if slot := c.Slot(); slot >= s.at.First && slot <= s.at.Last && s.filter.takes(schema, c) {
			if s.form != nil {
				out.Forms = append(out.Forms, forms[i])
			} else {
				out.Changes = append(out.Changes, *c)
			}
		}
	}
	return out, nil
}

// takes reports whether a change is told: one of a fact or a counter that the filter names.
func (f *Filter) takes(s *graph.Schema, c *graph.Change) bool {
	if c.Kind == graph.SlotsMoved || c.Kind == graph.ListRepaired {
		return false
	}
	if len(f.Kinds) > 0 && !slices.Contains(f.Kinds, c.Kind) {
		return false
	}
	if c.Kind == graph.CounterChanged {
		return f.takesCounter(c)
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

func (f *Filter) takesCounter(c *graph.Change) bool {
	if len(f.EdgeTypes) > 0 || c.Counter.Key != "" && len(f.VertexTypes) > 0 {
		return false
	}
	if len(f.VertexTypes) > 0 && !slices.Contains(f.VertexTypes, c.Counter.Vertex.Type) {
		return false
	}
	return f.Vertex == nil || c.Counter.Key == "" && *f.Vertex == c.Counter.Vertex
}

// ForwardChanges returns the changes of the rows past a position, each edge once, and of splits.
func ForwardChanges(r *graph.ChangeRows, s *graph.Schema, past uint64) ([]graph.Change, error) {
	all, err := codec.DecodeChanges(r.Rows, past)
	out := all[:0]
	for i := range all {
		if c := &all[i]; c.Kind == graph.SlotsMoved || (&Filter{}).takes(s, c) {
			out = append(out, *c)
		}
	}
	return out, err
}
