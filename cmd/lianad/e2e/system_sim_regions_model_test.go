package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The model of TestRegionSimulation is a history of writes for each user. A user's outgoing edges, its counter and
// its hidden state are in one shard, and its writes do not overlap. Whatever a promotion loses, the user must
// therefore be in a state that a prefix of that history produces.

// userEdge is an outgoing edge of a user.
type userEdge struct {
	kind string
	dst  vertexName
}

// isFollow reports whether the destination is another user, which hides the edge while it is hidden.
func (e userEdge) isFollow() bool { return e.kind == "follow" }

// userState is the data of a user.
type userState struct {
	edges  map[userEdge]string // the property "tag" of each edge, including the hidden ones
	visits int64
	hidden bool
}

func (s userState) clone() userState {
	s.edges = maps.Clone(s.edges)
	return s
}

type userWriteKind string

const (
	upsertWrite    userWriteKind = "upsert"
	deleteWrite    userWriteKind = "delete"
	incrementWrite userWriteKind = "increment"
	hideWrite      userWriteKind = "hide"
	unhideWrite    userWriteKind = "unhide"
)

// userWrite is one call with all its attempts.
type userWrite struct {
	kind  userWriteKind
	edge  userEdge
	tag   string // unique, so that it identifies the write
	delta int64

	writer, sequence uint64
	started          time.Time
	acknowledged     time.Time // zero if the outcome is unknown
}

func (w *userWrite) String() string {
	switch w.kind {
	case upsertWrite, deleteWrite:
		return fmt.Sprintf("%s %s %v %s", w.kind, w.edge.kind, w.edge.dst, w.tag)
	case incrementWrite:
		return fmt.Sprint("increment by ", w.delta)
	}
	return string(w.kind)
}

func (s *userState) apply(w *userWrite) {
	switch w.kind {
	case upsertWrite:
		s.edges[w.edge] = w.tag
	case deleteWrite:
		delete(s.edges, w.edge)
	case incrementWrite:
		s.visits += w.delta
	case hideWrite, unhideWrite:
		s.hidden = w.kind == hideWrite
	}
}

// modelUser is a user that only one client writes to.
type modelUser struct {
	vertexName
	base    userState    // the state after the last promotion
	writes  []*userWrite // since then; only the last one can have an unknown outcome
	state   userState    // after all acknowledged writes
	hasJob  bool         // a job may still be hiding or unhiding its edges
	friends []*modelUser // the users that it may follow
}

func newModelUser(id uint64) *modelUser {
	u := &modelUser{vertexName: vertexName{"user", id}}
	u.reset(userState{edges: map[userEdge]string{}})
	return u
}

// reset starts a new history.
func (u *modelUser) reset(state userState) {
	u.base = state
	u.state = state.clone()
	u.writes = nil
}

// lossWindow limits which writes of a client a promotion may lose or keep.
type lossWindow struct {
	safeBefore time.Time // a write that was acknowledged earlier must survive
	cut        time.Time // since then, no message has passed between the regions
	isOldSite  bool      // the client is in the lost region
}

// keepBefore requires that the writes before a time survive.
func (l *lossWindow) keepBefore(t time.Time) {
	if t.After(l.safeBefore) {
		l.safeBefore = t
	}
}

// maxResponseDelay is how long a node may take to acknowledge a write that is already complete.
const maxResponseDelay = time.Second

func (l lossWindow) mustKeep(acknowledged time.Time) bool {
	bySurvivors := !l.isOldSite && acknowledged.After(l.cut.Add(maxResponseDelay))
	return !acknowledged.IsZero() && (acknowledged.Before(l.safeBefore) || bySurvivors)
}

func (l lossWindow) mustLose(started time.Time) bool { return l.isOldSite && started.After(l.cut) }

// survivingPrefix is a state that a promotion may leave.
type survivingPrefix struct {
	userState
	writes int // the length of the prefix
}

// survivingPrefixes returns the states that a promotion may leave, from the oldest to the newest.
func (u *modelUser) survivingPrefixes(window lossWindow) []survivingPrefix {
	state := u.base.clone()
	prefixes := []survivingPrefix{{state.clone(), 0}}
	for i, w := range u.writes {
		if window.mustLose(w.started) {
			break
		}
		if window.mustKeep(w.acknowledged) {
			prefixes = nil
		}

		state.apply(w)
		prefixes = append(prefixes, survivingPrefix{state.clone(), i + 1})
	}
	return prefixes
}

// explains reports whether reads may return got in state s. A follow may be missing, because its destination is
// hidden or was so before the promotion. An edge to a post for which mayLackID is true may have an empty ID.
func (s userState) explains(got observedUser, mayLackID func(post vertexName) bool) bool {
	if s.visits != got.visits || s.hidden != got.hidden {
		return false
	}
	if s.hidden { // Each hide comes after an increment, so the counter identifies the state.
		return true
	}

	found := 0
	for e, tag := range s.edges {
		dst, ok := got.destinations[tag]
		lacksID := dst == lostPost() && mayLackID(e.dst)
		switch {
		case ok && (dst == e.dst || lacksID):
			found++
		case ok || !e.isFollow():
			return false
		}
	}
	return found == len(got.destinations)
}

// lostPost is what reads return for a post whose string ID was lost.
func lostPost() vertexName { return vertexOf(&pb.Vertex{Type: stringVertexType}) }

// observedUser is what reads return about a user.
type observedUser struct {
	destinations map[string]vertexName // of the visible edges, by tag
	visits       int64
	hidden       bool
}

// observe reads the data of a user. It fails while the user's edges are being unhidden.
func (u *modelUser) observe(ctx context.Context, d *daemon, kinds []string) (got observedUser, _ error) {
	job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: u.ref()})
	if err != nil {
		return got, err
	}
	if job.GetState() == pb.VertexState_VERTEX_UNHIDING {
		return got, fmt.Errorf("%w: %v is being unhidden", errTransient, u)
	}
	got.hidden = job.GetState() != pb.VertexState_VERTEX_ACTIVE

	linearizable := &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
	got.destinations = map[string]vertexName{}
	for _, kind := range kinds {
		edges, err := listAllEdges(ctx, d, u.vertexName, kind, pb.Direction_OUT, linearizable)
		if err != nil {
			return got, err
		}
		for _, e := range edges {
			got.destinations[e.GetProperties()["tag"]] = vertexOf(e.GetDst())
		}
	}

	got.visits, err = u.readVisits(ctx, d, linearizable)
	return got, err
}

func (u *modelUser) counter() *pb.CounterRef {
	return &pb.CounterRef{Vertex: u.ref(), Metric: "visits"}
}

func (u *modelUser) readVisits(ctx context.Context, d *daemon, consistency *pb.Consistency) (int64, error) {
	resp, err := d.counters.Get(ctx, &pb.GetCounterRequest{Counter: u.counter(), Consistency: consistency})
	if err != nil {
		return 0, err
	}
	return resp.GetCounters()[0].GetValue(), nil
}

func listAllEdges(
	ctx context.Context, d *daemon, v vertexName, kind string, dir pb.Direction, consistency *pb.Consistency,
) (edges []*pb.Edge, _ error) {
	req := &pb.ListEdgesRequest{Vertex: v.ref(), Type: kind, Direction: dir, Consistency: consistency}
	for {
		resp, err := d.graph.ListEdges(ctx, req)
		if err != nil {
			return nil, err
		}

		edges = append(edges, resp.GetEdges()...)
		if req.PageToken = resp.GetNextPageToken(); req.PageToken == "" {
			return edges, nil
		}
	}
}

// edgeLine describes an edge, so that sets of edges are easy to compare and to print.
func edgeLine(src vertexName, e userEdge, tag string) string {
	return fmt.Sprintf("%v %s %v %s", src, e.kind, e.dst, tag)
}

func edgeLineOf(e *pb.Edge) string {
	return edgeLine(vertexOf(e.GetSrc()), userEdge{e.GetType(), vertexOf(e.GetDst())}, e.GetProperties()["tag"])
}

// checkEdgeLines returns an error unless got has exactly the wanted edges, each of them once.
func checkEdgeLines(what any, got []*pb.Edge, want []string) error {
	missing := slices.Clone(want)
	var unexpected []string
	for _, e := range got {
		if i := slices.Index(missing, edgeLineOf(e)); i >= 0 {
			missing = slices.Delete(missing, i, i+1)
		} else {
			unexpected = append(unexpected, edgeLineOf(e))
		}
	}

	if len(missing)+len(unexpected) > 0 {
		return fmt.Errorf("%v: missing edges %q, unexpected edges %q", what, missing, unexpected)
	}
	return nil
}

// regionSchema is the history of a schema to which each change adds an edge type. Its methods are safe for
// concurrent use.
type regionSchema struct {
	mu      sync.Mutex
	changes []schemaChange
	created int // A lost type's name is not used again, so its edges cannot pass for those of a later type.
}

type schemaChange struct {
	kind                  string
	started, acknowledged time.Time
}

const addedKindPrefix = "link"

func (s *regionSchema) yaml() string {
	s.mu.Lock()
	defer s.mu.Unlock()

	text := `vertices:
- {name: user, metrics: [{name: visits}, {name: liked, derived: {sum: like, over: publish}}]}
- {name: note}
- {name: post, ids: string, metrics: [{name: visits}]}
edges:
- {name: like, from: user, to: [note, post]}
- {name: publish, from: user, to: note}
- {name: follow, from: user, to: user}
`
	for _, c := range s.changes {
		text += fmt.Sprintf("- {name: %s, from: user, to: note}\n", c.kind)
	}
	return text
}

// begin adds an edge type. Clients use it once the returned function has been called.
func (s *regionSchema) begin() (acknowledge func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.created++
	kind := fmt.Sprintf("%s%03d", addedKindPrefix, s.created)
	s.changes = append(s.changes, schemaChange{kind: kind, started: time.Now()})
	i := len(s.changes) - 1
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changes[i].acknowledged = time.Now()
	}
}

// kinds returns the edge types that clients may use. The newest is last.
func (s *regionSchema) kinds() []string {
	s.mu.Lock()
	defer s.mu.Unlock()

	kinds := []string{"like", "follow", "publish"}
	for _, c := range s.changes {
		if !c.acknowledged.IsZero() {
			kinds = append(kinds, c.kind)
		}
	}
	return kinds
}

// resolve checks the schema that a promotion has left, and makes it the model's.
func (s *regionSchema) resolve(yaml string, window lossWindow) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var kept []schemaChange
	for _, c := range s.changes {
		switch exists := strings.Contains(yaml, c.kind); {
		case exists && window.mustLose(c.started):
			err = cmp.Or(err, fmt.Errorf("the edge type %s was created after the cut, but exists", c.kind))
		case exists:
			kept = append(kept, schemaChange{kind: c.kind, acknowledged: window.safeBefore.Add(-time.Hour)})
		case window.mustKeep(c.acknowledged):
			err = cmp.Or(err, fmt.Errorf("the edge type %s was lost, although it is older than the bound", c.kind))
		}
	}

	s.changes = kept
	return err
}
