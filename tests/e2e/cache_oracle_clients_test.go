package e2e

import (
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"slices"
	"time"

	"github.com/lianadb/liana/cache"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// subgraph is a set of vertices with one writer and several readers. Its vertex IDs start at base+1.
type subgraph struct {
	oracle       *cacheOracle
	base         uint64
	users, notes uint64
	wide         bool // too many slots for one consistency token, so reads use none
	history      *stateHistory
}

func (s *subgraph) randomUser(rng *rand.Rand) uint64 {
	return s.base + uint64(rng.Int63n(int64(s.users))) + 1
}
func (s *subgraph) randomNote(rng *rand.Rand) uint64 {
	return s.base + uint64(rng.Int63n(int64(s.notes))) + 1
}

func (s *subgraph) randomList(rng *rand.Rand) objectKey {
	if rng.Intn(2) == 0 {
		return likesOf(s.randomUser(rng))
	}
	return likersOf(s.randomNote(rng))
}

func likesOf(user uint64) objectKey  { return objectKey{"user", user, "like", pb.Direction_OUT} }
func likersOf(note uint64) objectKey { return objectKey{"note", note, "like", pb.Direction_IN} }
func sharesOf(note uint64) objectKey { return objectKey{vertexType: "note", id: note, name: "shares"} }

// subgraphWriter sends random writes and records them in the subgraph's history. It is the only writer of its
// subgraph, so it knows the state that each write produces.
type subgraphWriter struct {
	*subgraph
	rng     *rand.Rand
	session clientSession
}

// A plannedWrite is a write with the states that it will produce.
type plannedWrite struct {
	states map[objectKey]objectState
	note   *pb.Vertex
	send   func(ctx context.Context, gateway *daemon) (writeResponse, error)
}

type writeResponse interface{ GetToken() string }

func (s *subgraph) newWriter(rng *rand.Rand) *subgraphWriter {
	return &subgraphWriter{subgraph: s, rng: rng, session: clientSession{t: s.oracle.t}}
}

// run sends random writes until the oracle stops.
func (w *subgraphWriter) run() {
	for w.oracle.running() {
		if !w.wide && w.rng.Intn(4) == 0 {
			w.commit(w.planCounterWrite())
		} else {
			w.commit(w.planEdgeWrite())
		}
		time.Sleep(time.Duration(w.rng.Intn(20)) * time.Millisecond) // Limit the write rate.
	}
}

// planEdgeWrite returns a write that adds, updates or deletes a random like.
func (w *subgraphWriter) planEdgeWrite() plannedWrite {
	user, note := w.randomUser(w.rng), w.randomNote(w.rng)
	likes, likers := w.history.latest(likesOf(user)), w.history.latest(likersOf(note))

	edge := like(user, note)
	edge.Time = time.Now().UnixMicro() - w.rng.Int63n(3)*w.rng.Int63n(20) // Sometimes insert before the newest edge.
	wait := pb.Wait_BOTH
	if !w.wide && w.rng.Intn(3) == 0 {
		wait = pb.Wait_FORWARD
	}

	// The first user never unlikes, so that the list is cached as a bitmap.
	keepsLikes := user == w.base+1

	write := plannedWrite{note: edge.Dst}
	switch {
	case !likes.has(note):
		write.send = func(ctx context.Context, gateway *daemon) (writeResponse, error) {
			return gateway.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge, Wait: wait})
		}

	case w.rng.Intn(3) == 0 || keepsLikes:
		write.send = func(ctx context.Context, gateway *daemon) (writeResponse, error) {
			return gateway.graph.UpdateEdge(ctx, &pb.UpdateEdgeRequest{Edge: edge, Wait: wait})
		}

	default:
		edge.Time = 0 // withEdge then deletes the edge.
		write.send = func(ctx context.Context, gateway *daemon) (writeResponse, error) {
			req := &pb.DeleteEdgeRequest{Src: edge.Src, Type: edge.Type, Dst: edge.Dst, Wait: wait}
			return gateway.graph.DeleteEdge(ctx, req)
		}
	}

	write.states = map[objectKey]objectState{
		likesOf(user):  likes.withEdge(note, edge.Time),
		likersOf(note): likers.withEdge(user, edge.Time),
	}
	return write
}

// planCounterWrite returns a write that increments or deletes the share counter of a random note.
func (w *subgraphWriter) planCounterWrite() plannedWrite {
	key := sharesOf(w.randomNote(w.rng))
	state := w.history.latest(key)
	counter := &pb.CounterRef{Vertex: key.vertexRef(), Metric: key.name}

	write := plannedWrite{note: key.vertexRef()}
	if state.exists && w.rng.Intn(6) == 0 {
		state.exists, state.value = false, 0
		write.send = func(ctx context.Context, gateway *daemon) (writeResponse, error) {
			return gateway.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: counter})
		}
	} else {
		increment := &pb.Increment{Counter: counter, Delta: 1 + w.rng.Int63n(5)}
		requestID := fmt.Sprint(w.rng.Uint64())
		state.exists = true
		state.value += increment.Delta
		write.send = func(ctx context.Context, gateway *daemon) (writeResponse, error) {
			return gateway.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: increment, RequestId: requestID})
		}
	}

	write.states = map[objectKey]objectState{key: state}
	return write
}

// commit sends a write to a random gateway and records it in the history.
func (w *subgraphWriter) commit(write plannedWrite) {
	// A reader may see the write before it is acknowledged, so the history must have it first.
	w.history.startWrite(write.states)

	gateway := w.oracle.randomGateway(w.rng)
	resp, err := write.send(testCtx(w.oracle.t), gateway)
	if err != nil {
		w.oracle.t.Errorf("a write failed: %v", err)
		return
	}

	token := resp.GetToken()
	if !w.wide {
		w.session.observe(gateway, token, write.note) // This waits for a pending inverse edge.
		token = w.session.token()
	}
	w.history.finishWrite(write.states, token)
}

// subgraphReader sends random reads and checks the responses against the subgraph's history.
type subgraphReader struct {
	*subgraph
	rng         *rand.Rand
	session     clientSession     // tokens from the writer and from earlier reads
	minVersions map[objectKey]int // oldest version of each object that the session allows
}

func (s *subgraph) newReader(rng *rand.Rand) *subgraphReader {
	return &subgraphReader{
		subgraph:    s,
		rng:         rng,
		session:     clientSession{t: s.oracle.t},
		minVersions: map[objectKey]int{},
	}
}

// run sends and checks random reads until the oracle stops.
func (r *subgraphReader) run() {
	// Each of these sends a read, checks the response and returns its token.
	kinds := []func(*checkedRead) (string, error){r.hasEdges, r.countLikers, r.countWindow, r.getShares, r.listPages}

	for r.oracle.running() {
		send := kinds[r.rng.Intn(len(kinds))]
		read := r.newRead()
		token, err := send(read)
		if err != nil {
			r.oracle.t.Errorf("read through %s: %v", read.gateway.info["grpc"], err)
			return
		}
		r.oracle.reads.Add(1)

		// Later reads of the session must not return older versions than this one did.
		if read.consistency.Token != "" {
			r.session.observe(read.gateway, token, nil)
			r.raiseMinVersions(read.minVersions)
			r.raiseMinVersions(read.observed)
		}
	}
}

// newRead chooses the gateway of a read, and whether it has the writer's token, the session's token or none.
func (r *subgraphReader) newRead() *checkedRead {
	read := &checkedRead{
		history:     r.history,
		gateway:     r.oracle.randomGateway(r.rng),
		consistency: &pb.Consistency{},
		minVersions: map[objectKey]int{},
		observed:    map[objectKey]int{},
	}

	writerToken, writerVersions := r.history.token()
	switch {
	case r.wide: // No token can cover the subgraph.

	case writerToken != "" && r.rng.Intn(3) == 0:
		read.consistency.Token = writerToken
		read.minVersions = writerVersions
		if r.rng.Intn(4) == 0 { // Adopt the writer's token for later reads.
			r.session.observe(read.gateway, writerToken, nil)
			r.raiseMinVersions(writerVersions)
		}

	case r.rng.Intn(2) == 0:
		read.consistency.Token = r.session.token()
		read.minVersions = maps.Clone(r.minVersions)
	}

	read.start = time.Now()
	return read
}

// raiseMinVersions requires the session's later reads to return at least the given versions.
func (r *subgraphReader) raiseMinVersions(versions map[objectKey]int) {
	for key, version := range versions { // any order: max is commutative
		r.minVersions[key] = max(r.minVersions[key], version)
	}
}

// checkedRead is a read with the freshness that its response must have.
type checkedRead struct {
	history     *stateHistory
	gateway     *daemon
	consistency *pb.Consistency
	minVersions map[objectKey]int // oldest version of each object that the token allows
	start       time.Time         // the staleness bound counts back from this time
	observed    map[objectKey]int // oldest version of each object that the response matched
}

// check returns an error that includes got, unless a version of the object matches and is fresh enough.
func (c *checkedRead) check(key objectKey, got any, matches func(*objectState) bool) error {
	version, err := c.history.findVersion(key, c.start, c.minVersions[key], matches)
	if err != nil {
		return fmt.Errorf("response %v: %w", got, err)
	}

	if previous, ok := c.observed[key]; !ok || version < previous {
		c.observed[key] = version
	}
	return nil
}

// hasEdges reads whether a user likes each of several notes.
func (r *subgraphReader) hasEdges(read *checkedRead) (token string, _ error) {
	key := likesOf(r.randomUser(r.rng))
	var notes []uint64
	for range 1 + r.rng.Intn(20) {
		notes = append(notes, r.randomNote(r.rng))
	}

	resp, err := read.gateway.graph.HasEdges(testCtx(r.oracle.t), &pb.HasEdgesRequest{
		SrcIds:      pb.FormatIDs([]uint64{key.id}),
		Type:        key.name,
		DstIds:      pb.FormatIDs(notes),
		Consistency: read.consistency,
	})
	if err != nil {
		return "", err
	}

	for i, note := range notes {
		exists := resp.GetExists()[i]
		matches := func(state *objectState) bool { return state.has(note) == exists }
		if err := read.check(key, exists, matches); err != nil {
			return "", fmt.Errorf("note %d: %w", note, err)
		}
	}
	return resp.GetToken(), nil
}

// countLikers reads the number of likes of several notes.
func (r *subgraphReader) countLikers(read *checkedRead) (token string, _ error) {
	var keys []objectKey
	req := &pb.BatchCountEdgesRequest{Lists: []*pb.ListKind{likersOf(0).list()}, Consistency: read.consistency}
	for range 1 + r.rng.Intn(10) {
		key := likersOf(r.randomNote(r.rng))
		keys = append(keys, key)
		req.Vertices = req.Vertices.Append(key.vertexRef())
	}

	resp, err := read.gateway.graph.BatchCountEdges(testCtx(r.oracle.t), req)
	if err != nil {
		return "", err
	}

	for i, key := range keys {
		count := resp.GetCounts()[i]
		matches := func(state *objectState) bool { return state.count(math.MinInt64, maxTime) == count }
		if err := read.check(key, count, matches); err != nil {
			return "", err
		}
	}
	return resp.GetToken(), nil
}

// countWindow counts the recent edges of a list.
func (r *subgraphReader) countWindow(read *checkedRead) (token string, _ error) {
	key := r.randomList(r.rng)
	since := time.Now().Add(-time.Duration(r.rng.Intn(20_000)) * time.Millisecond).UnixMicro()

	resp, err := read.gateway.graph.CountEdges(testCtx(r.oracle.t), &pb.CountEdgesRequest{
		Vertex:      key.vertexRef(),
		Type:        key.name,
		Direction:   key.dir,
		Window:      &pb.Window{Since: &since},
		Consistency: read.consistency,
	})
	if err != nil {
		return "", err
	}

	matches := func(state *objectState) bool { return state.count(since, maxTime) == resp.GetCount() }
	return resp.GetToken(), read.check(key, resp.GetCount(), matches)
}

// getShares reads the share counter of a note.
func (r *subgraphReader) getShares(read *checkedRead) (token string, _ error) {
	key := sharesOf(r.randomNote(r.rng))
	resp, err := read.gateway.counters.Get(testCtx(r.oracle.t), &pb.GetCounterRequest{
		Counter:     &pb.CounterRef{Vertex: key.vertexRef()},
		Metrics:     []string{key.name},
		Consistency: read.consistency,
	})
	if err != nil {
		return "", err
	}

	got := resp.GetCounters()[0]
	matches := func(state *objectState) bool { return state.exists == got.GetExists() && state.value == got.GetValue() }
	return resp.GetToken(), read.check(key, got, matches)
}

// listPages reads several pages of a list.
func (r *subgraphReader) listPages(read *checkedRead) (token string, _ error) {
	key := r.randomList(r.rng)
	size := 1 + r.rng.Intn(20)
	req := &pb.ListEdgesRequest{
		Vertex:      key.vertexRef(),
		Type:        key.name,
		Direction:   key.dir,
		PageSize:    int32(size),
		Consistency: read.consistency,
	}

	var below *cache.Edge
	for range 1 + r.rng.Intn(4) {
		resp, err := read.gateway.graph.ListEdges(testCtx(r.oracle.t), req)
		if err != nil {
			return "", err
		}
		token = resp.GetToken()

		got := toCacheEdges(resp.GetEdges(), key.dir)
		more := resp.GetNextPageToken() != ""
		matches := func(state *objectState) bool {
			want, wantMore := state.page(below, size)
			return slices.Equal(got, want) && more == wantMore
		}
		if err := read.check(key, got, matches); err != nil {
			return "", fmt.Errorf("page of %d below %v, more %v: %w", size, below, more, err)
		}
		if !more {
			break
		}

		// The next page must not be older than the first one.
		req.PageToken = resp.GetNextPageToken()
		below = &got[len(got)-1]
		read.minVersions[key] = max(read.minVersions[key], read.observed[key])
		read.start = time.Now()
	}
	return token, nil
}

// toCacheEdges converts the edges of a list to the form that the history uses.
func toCacheEdges(edges []*pb.Edge, dir pb.Direction) (converted []cache.Edge) {
	for _, edge := range edges {
		neighbor := edge.GetDst()
		if dir == pb.Direction_IN {
			neighbor = edge.GetSrc()
		}
		converted = append(converted, cache.Edge{Time: edge.GetTime(), Neighbor: pb.IntID(neighbor.GetId())})
	}
	return converted
}
