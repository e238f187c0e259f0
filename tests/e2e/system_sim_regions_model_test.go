package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand"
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

// taggedEdge is an edge with its property "tag", which is unique and determines the label.
type taggedEdge struct {
	src vertexName
	userEdge
	tag string
}

// String describes the edge, so that sets of edges are easy to compare and to print.
func (e taggedEdge) String() string { return e.describe(labelsOf(e.tag)) }

func (e taggedEdge) describe(labels []string) string {
	return fmt.Sprintf("%v %s %v %s %v", e.src, e.kind, e.dst, e.tag, labels)
}

// edgeLineOf is like taggedEdge.String.
func edgeLineOf(e *pb.Edge) string {
	edge := taggedEdge{vertexOf(e.GetSrc()), userEdge{e.GetType(), vertexOf(e.GetDst())}, e.GetProperties()["tag"]}
	return edge.describe(e.GetLabels())
}

// withRandomLabel completes the tag of a like.
func withRandomLabel(rng *rand.Rand, tag string) string {
	return tag + drawFrom(rng, "", "=up", "=up", "=down")
}

func labelsOf(tag string) []string { return strings.Split(tag, "=")[1:] }

// weightOf returns what a like adds to the metric "score".
func weightOf(tag string) int64 {
	_, label, _ := strings.Cut(tag, "=")
	return map[string]int64{"up": 3, "down": -1}[label]
}

// userState is the data of a user.
type userState struct {
	edges    map[userEdge]string // the property "tag" of each edge, including the hidden ones
	visits   int64
	visitLog *incrementLog
	hidden   bool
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
	time  int64 // of an increment or a like, or 0 to let the server choose it
	// duringJob is true if the user's last job may have been running when the write began.
	duringJob bool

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

// timeSpan returns the times that the write may have been given so far.
func (w *userWrite) timeSpan() timeSpan {
	if w.time != 0 {
		return timeSpan{w.time, w.time}
	}

	span := clusterTimeSince(w.started)
	if !w.acknowledged.IsZero() {
		span.latest = w.acknowledged.Add(clockTolerance()).UnixMicro()
	}
	return span
}

func (s *userState) apply(w *userWrite) {
	switch w.kind {
	case upsertWrite:
		s.edges[w.edge] = w.tag
	case deleteWrite:
		delete(s.edges, w.edge)
	case incrementWrite:
		s.visits += w.delta
		s.visitLog = s.visitLog.with(w.delta, w.timeSpan())
	case hideWrite, unhideWrite:
		s.hidden = w.kind == hideWrite
	}
}

// after returns a copy of s to which w has been applied.
func (s userState) after(w *userWrite) userState {
	s = s.clone()
	s.apply(w)
	return s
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
	writes    int  // the length of the prefix
	mayUnhide bool // a job may still be unhiding the user's edges
}

// survivingPrefixes returns the states that a promotion may leave, from the oldest to the newest.
func (u *modelUser) survivingPrefixes(window lossWindow) []survivingPrefix {
	state := u.base.clone()
	prefixes := []survivingPrefix{{state.clone(), 0, true}}
	mayUnhide := true
	for i, w := range u.writes {
		if window.mustLose(w.started) {
			break
		}
		if window.mustKeep(w.acknowledged) {
			prefixes = nil
		}

		state.apply(w)
		isStillUnhiding := mayUnhide && w.duringJob
		mayUnhide = w.kind == unhideWrite || isStillUnhiding
		prefixes = append(prefixes, survivingPrefix{state.clone(), i + 1, mayUnhide})
	}
	return prefixes
}

// An edgePredicate selects outgoing edges of a user.
type edgePredicate func(e userEdge, tag string) bool

// explains reports whether reads may return got before the repair has ended. A follow may be missing, because its
// destination is hidden or was so before the promotion.
func (p survivingPrefix) explains(got observedUser, mayLack edgePredicate) bool {
	switch {
	case p.visits != got.visits || p.hidden != got.hidden:
		return false
	case p.hidden: // Each hide comes after an increment, so the counter identifies the state.
		return true
	case got.unhiding:
		return p.mayUnhide
	}
	return p.hasEdges(got.destinations, func(e userEdge, tag string) bool { return e.isFollow() || mayLack(e, tag) })
}

// hasEdges reports whether s has exactly the edges with the given tags and destinations. An edge for which mayLack is
// true may be missing, or point to a post without an ID.
func (s userState) hasEdges(destinations map[string]vertexName, mayLack edgePredicate) bool {
	found := 0
	for e, tag := range s.edges {
		switch dst, ok := destinations[tag]; {
		case ok && dst == e.dst, ok && dst == lostPost() && mayLack(e, tag):
			found++
		case ok || !mayLack(e, tag):
			return false
		}
	}
	return found == len(destinations)
}

// lostPost is what reads return for a post whose string ID was lost, until the repair deletes its edges.
func lostPost() vertexName { return vertexOf(&pb.Vertex{Type: stringVertexType}) }

// observedUser is what reads return about a user.
type observedUser struct {
	destinations map[string]vertexName // of the visible edges, by tag
	visits       int64
	hidden       bool
	unhiding     bool // any edge may still be hidden
}

// observe reads the data of a user.
func (u *modelUser) observe(ctx context.Context, d *daemon, kinds []string) (got observedUser, _ error) {
	job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: u.ref()})
	if err != nil {
		return got, err
	}
	got.unhiding = job.GetState() == pb.VertexState_VERTEX_UNHIDING
	got.hidden = job.GetState() != pb.VertexState_VERTEX_ACTIVE && !got.unhiding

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

	got.visits, err = readMetric(ctx, d, u.vertexName, "visits", linearizable)
	return got, err
}

func (u *modelUser) counter() *pb.CounterRef {
	return &pb.CounterRef{Vertex: u.ref(), Metric: "visits"}
}

func readMetric(ctx context.Context, d *daemon, v vertexName, metric string, c *pb.Consistency) (int64, error) {
	counter := &pb.CounterRef{Vertex: v.ref(), Metric: metric}
	resp, err := d.counters.Get(ctx, &pb.GetCounterRequest{Counter: counter, Consistency: c})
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

// checkEdgeLines returns an error unless got has exactly the wanted edges, each of them once.
func checkEdgeLines(what any, got []*pb.Edge, want []taggedEdge) error {
	missing := map[string]bool{}
	for _, e := range want {
		missing[e.String()] = true
	}

	var unexpected []string
	for _, e := range got {
		line := edgeLineOf(e)
		if !missing[line] {
			unexpected = append(unexpected, line)
		}
		delete(missing, line)
	}

	if len(missing)+len(unexpected) > 0 {
		return fmt.Errorf("%v: missing edges %q, unexpected edges %q",
			what, slices.Sorted(maps.Keys(missing)), unexpected)
	}
	return nil
}

// regionSchema is the history of a schema to which each change adds an edge type. Its methods are safe for
// concurrent use.
type regionSchema struct {
	calendar modelCalendar

	mu      sync.Mutex
	changes []schemaChange
	created int // A lost type's name is not used again, so its edges cannot pass for those of a later type.
}

type schemaChange struct {
	kind                  string
	started, acknowledged time.Time
}

const (
	addedKindPrefix = "link"
	topScoresWindow = 12 * time.Hour
)

func (s *regionSchema) yaml() string {
	s.mu.Lock()
	defer s.mu.Unlock()

	text := fmt.Sprintf(`vertices:
- name: user
  metrics:
  - {name: visits%[1]s}
  - {name: liked, derived: {sum: like, over: publish}}
  - {name: score, derived: {sum: like, over: publish, weights: {up: 3, down: -1}}%[1]s}
  - {name: friend_visits, derived: {sum: visits, over: follow}%[1]s}
- {name: note, metrics: [{name: visits}]}
- {name: post, ids: string}
rankings:
- {name: top_scores, metric: score, window: %.0[2]fh}
edges:
- {name: like, from: user, to: [note, post], labels: one}
- {name: publish, from: user, to: note}
- {name: follow, from: user, to: user}
`, s.calendar.option(), topScoresWindow.Hours())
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
