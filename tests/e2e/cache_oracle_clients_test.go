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
	o            *cacheOracle
	base         uint64
	users, notes uint64
	wide         bool // too many slots for one consistency token, so reads use none
	history      *stateHistory
}

func (p *subgraph) user(r *rand.Rand) uint64 { return p.base + uint64(r.Int63n(int64(p.users))) + 1 }
func (p *subgraph) note(r *rand.Rand) uint64 { return p.base + uint64(r.Int63n(int64(p.notes))) + 1 }

func likesOf(user uint64) objectKey    { return objectKey{"user", user, "like", pb.Direction_OUT} }
func likersOf(note uint64) objectKey   { return objectKey{"note", note, "like", pb.Direction_IN} }
func sharesOf(note uint64) objectKey   { return objectKey{vertexType: "note", id: note, name: "shares"} }
func (s objectKey) list() *pb.ListKind { return &pb.ListKind{Type: s.name, Direction: s.dir} }

// write changes a random edge or counter.
func (p *subgraph) write(r *rand.Rand, s *clientSession) {
	if !p.wide && r.Intn(4) == 0 {
		p.share(r, s)
		return
	}
	user, note := p.user(r), p.note(r)
	likes, likers := p.history.latest(likesOf(user)), p.history.latest(likersOf(note))
	at := time.Now().UnixMicro() - r.Int63n(3)*r.Int63n(20) // Sometimes insert before the newest edge.
	e := like(user, note)
	e.Time = at
	wait := pb.Wait_BOTH
	if !p.wide && r.Intn(3) == 0 {
		wait = pb.Wait_FORWARD
	}
	var call func(context.Context, *daemon) (string, error)
	switch had := likes.has(note); {
	case !had:
		call = func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Wait: wait})
			return resp.GetToken(), err
		}
	case r.Intn(3) == 0 || user == p.base+1: // The first user never unlikes, so that the list is cached as a bitmap.
		call = func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.graph.UpdateEdge(ctx, &pb.UpdateEdgeRequest{Edge: e, Wait: wait})
			return resp.GetToken(), err
		}
	default:
		at = 0
		call = func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.graph.DeleteEdge(ctx,
				&pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst, Wait: wait})
			return resp.GetToken(), err
		}
	}
	written := map[objectKey]objectState{
		likesOf(user): likes.withEdge(note, at), likersOf(note): likers.withEdge(user, at),
	}
	p.commit(r, s, written, e.GetDst(), call)
}

// withEdge returns the list with the edge to peer set to the given time, or deleted if the time is
// 0.
func (s objectState) withEdge(neighbor uint64, at int64) objectState {
	s.edges = slices.DeleteFunc(s.edges, func(e cache.Edge) bool { return e.Neighbor == neighbor })
	if at != 0 {
		e := cache.Edge{Time: at, Neighbor: neighbor}
		i, _ := slices.BinarySearchFunc(s.edges, e, cache.Edge.Compare)
		s.edges = slices.Insert(s.edges, i, e)
	}
	return s
}

// share increments or deletes the share counter of a random note.
func (p *subgraph) share(r *rand.Rand, s *clientSession) {
	key := sharesOf(p.note(r))
	st := p.history.latest(key)
	ref := &pb.CounterRef{Vertex: key.vertexRef(), Metric: key.name}
	if st.exists && r.Intn(6) == 0 {
		st.exists, st.value = false, 0
		p.commit(r, s, map[objectKey]objectState{key: st}, key.vertexRef(),
			func(ctx context.Context, d *daemon) (string, error) {
				resp, err := d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: ref})
				return resp.GetToken(), err
			})
		return
	}
	by := 1 + r.Int63n(5)
	st.exists, st.value = true, st.value+by
	id := fmt.Sprint(r.Uint64())
	p.commit(r, s, map[objectKey]objectState{key: st}, key.vertexRef(),
		func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.counters.IncrBy(ctx,
				&pb.IncrByRequest{Increment: &pb.Increment{Counter: ref, Delta: by}, RequestId: id})
			return resp.GetToken(), err
		})
}

// commit sends a write to a random gateway and records it in the history.
func (p *subgraph) commit(
	r *rand.Rand, s *clientSession, written map[objectKey]objectState, dst *pb.Vertex,
	call func(context.Context, *daemon) (string, error),
) {
	p.history.startWrite(written)
	d := p.o.randomGateway(r)
	token, err := call(testCtx(p.o.t), d)
	if err != nil {
		p.o.t.Errorf("a write failed: %v", err)
		return
	}
	if !p.wide {
		s.observe(d, token, dst) // This waits for a pending inverse edge.
		token = s.token()
	}
	p.history.finishWrite(written, token)
}

// run sends random writes until the cacheOracle stops.
func (p *subgraph) run(r *rand.Rand) {
	s := &clientSession{t: p.o.t}
	for p.o.running() {
		p.write(r, s)
		time.Sleep(time.Duration(r.Intn(20)) * time.Millisecond) // Limit the write rate.
	}
}

// subgraphReader sends random reads and checks the responses against the subgraph's write history.
type subgraphReader struct {
	p           *subgraph
	r           *rand.Rand
	session     clientSession // tokens from the writer and from earlier reads
	minVersions map[objectKey]int
}

func (p *subgraph) newReader(r *rand.Rand) *subgraphReader {
	return &subgraphReader{p: p, r: r, session: clientSession{t: p.o.t}, minVersions: map[objectKey]int{}}
}

// run sends and checks random reads until the cacheOracle stops.
func (rd *subgraphReader) run() {
	for rd.p.o.running() {
		q := rd.randomRead()
		d := rd.p.o.randomGateway(rd.r)
		if token, minVersions := rd.p.history.token(); token != "" && !rd.p.wide && rd.r.Intn(3) == 0 {
			q.token, q.minVersions = token, minVersions
			if rd.r.Intn(4) == 0 { // Adopt the writer's token for later reads.
				rd.session.observe(d, token, nil)
				raiseVersions(rd.minVersions, minVersions)
			}
		} else if !rd.p.wide && rd.r.Intn(2) == 0 {
			q.token, q.minVersions = rd.session.token(), maps.Clone(rd.minVersions)
		}
		q.start = time.Now()
		token, err := q.send(d, &pb.Consistency{Token: q.token})
		if err != nil {
			rd.p.o.t.Errorf("read through %s: %v", d.info["grpc"], err)
			return
		}
		rd.p.o.reads.Add(1)
		if q.token != "" && !rd.p.wide { // Later reads with this token must not return older versions.
			rd.session.observe(d, token, nil)
			raiseVersions(rd.minVersions, q.minVersions)
			raiseVersions(rd.minVersions, q.observed)
		}
	}
}

// raiseVersions sets minVersions[k] to the larger of minVersions[k] and by[k], for every key k.
func raiseVersions(minVersions, by map[objectKey]int) {
	for s, n := range by { // any order: max is commutative
		minVersions[s] = max(minVersions[s], n)
	}
}

// checkedRead is a read with the freshness that its response must have.
type checkedRead struct {
	p           *subgraph
	token       string
	minVersions map[objectKey]int // oldest version of each object that the token allows
	start       time.Time
	observed    map[objectKey]int // versions that the response matched
	send        func(*daemon, *pb.Consistency) (token string, err error)
}

// check returns an error unless a response matches a version of s that is fresh enough.
func (q *checkedRead) check(s objectKey, matches func(*objectState) bool, reply any) error {
	at, err := q.p.history.findVersion(s, q.start, q.minVersions[s], matches)
	if err != nil {
		return fmt.Errorf("response %v: %w", reply, err)
	}
	if was, ok := q.observed[s]; !ok || at < was {
		q.observed[s] = at
	}
	return nil
}

func (rd *subgraphReader) randomRead() *checkedRead {
	q := &checkedRead{p: rd.p, observed: map[objectKey]int{}, minVersions: map[objectKey]int{}}
	switch rd.r.Intn(5) {
	case 0:
		rd.hasEdges(q)
	case 1:
		rd.counts(q)
	case 2:
		rd.window(q)
	case 3:
		rd.shares(q)
	default:
		rd.pages(q)
	}
	return q
}

func (rd *subgraphReader) hasEdges(q *checkedRead) {
	s, notes := likesOf(rd.p.user(rd.r)), []uint64{}
	for range 1 + rd.r.Intn(20) {
		notes = append(notes, rd.p.note(rd.r))
	}
	q.send = func(d *daemon, c *pb.Consistency) (string, error) {
		resp, err := d.graph.HasEdges(testCtx(d.t), &pb.HasEdgesRequest{
			SrcIds: pb.FormatIDs([]uint64{s.id}), Type: s.name, DstIds: pb.FormatIDs(notes), Consistency: c,
		})
		for i := 0; err == nil && i < len(notes); i++ {
			is := resp.GetExists()[i]
			err = q.check(s,
				func(st *objectState) bool { return st.has(notes[i]) == is }, fmt.Sprint(notes[i], " ", is))
		}
		return resp.GetToken(), err
	}
}

func (rd *subgraphReader) counts(q *checkedRead) {
	var keys []objectKey
	req := &pb.CountEdgesBatchRequest{Lists: []*pb.ListKind{likersOf(0).list()}}
	for range 1 + rd.r.Intn(10) {
		s := likersOf(rd.p.note(rd.r))
		keys, req.Vertices = append(keys, s), req.Vertices.Append(s.vertexRef())
	}
	q.send = func(d *daemon, c *pb.Consistency) (string, error) {
		req.Consistency = c
		resp, err := d.graph.CountEdgesBatch(testCtx(d.t), req)
		for i := 0; err == nil && i < len(keys); i++ {
			n := resp.GetCounts()[i]
			err = q.check(keys[i], func(st *objectState) bool { return st.count(math.MinInt64, maxTime) == n }, n)
		}
		return resp.GetToken(), err
	}
}

// list returns a random edge list of the subgraph.
func (rd *subgraphReader) list() objectKey {
	if rd.r.Intn(2) == 0 {
		return likesOf(rd.p.user(rd.r))
	}
	return likersOf(rd.p.note(rd.r))
}

func (rd *subgraphReader) window(q *checkedRead) {
	s, since := rd.list(), time.Now().Add(-time.Duration(rd.r.Intn(20_000))*time.Millisecond).UnixMicro()
	q.send = func(d *daemon, c *pb.Consistency) (string, error) {
		resp, err := d.graph.CountEdges(testCtx(d.t), &pb.CountEdgesRequest{
			Vertex: s.vertexRef(), Type: s.name, Direction: s.dir, Window: &pb.Window{Since: &since}, Consistency: c,
		})
		if err == nil {
			n := resp.GetCount()
			err = q.check(s, func(st *objectState) bool { return st.count(since, maxTime) == n }, n)
		}
		return resp.GetToken(), err
	}
}

func (rd *subgraphReader) shares(q *checkedRead) {
	s := sharesOf(rd.p.note(rd.r))
	q.send = func(d *daemon, c *pb.Consistency) (string, error) {
		resp, err := d.counters.Get(testCtx(d.t), &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Vertex: s.vertexRef()}, Metrics: []string{s.name}, Consistency: c,
		})
		if err == nil {
			n := resp.GetCounters()[0]
			err = q.check(s, func(st *objectState) bool {
				return st.exists == n.GetExists() && st.value == n.GetValue()
			}, n)
		}
		return resp.GetToken(), err
	}
}

// pages reads several pages of a list. Each must match a version that is not older than that of the
// first page.
func (rd *subgraphReader) pages(q *checkedRead) {
	s, size, maxPages := rd.list(), 1+rd.r.Intn(20), 1+rd.r.Intn(4)
	q.send = func(d *daemon, c *pb.Consistency) (token string, err error) {
		req := &pb.ListEdgesRequest{
			Vertex: s.vertexRef(), Type: s.name, Direction: s.dir, PageSize: int32(size), Consistency: c,
		}
		var below *cache.Edge
		for range maxPages {
			resp, err := d.graph.ListEdges(testCtx(d.t), req)
			if err != nil {
				return "", err
			}
			var got []cache.Edge
			for _, e := range resp.GetEdges() {
				peer := e.GetDst().GetId()
				if s.dir == pb.Direction_IN {
					peer = e.GetSrc().GetId()
				}
				got = append(got, cache.Edge{Time: e.GetTime(), Neighbor: pb.IntID(peer)})
			}
			req.PageToken, token = resp.GetNextPageToken(), resp.GetToken()
			matches := func(st *objectState) bool {
				edges, more := st.page(below, size)
				return slices.Equal(edges, got) && more == (req.PageToken != "")
			}
			if err := q.check(s, matches, got); err != nil {
				return "", fmt.Errorf("page of %d below %v, more %v: %w", size, below, req.PageToken != "", err)
			}
			if req.PageToken == "" {
				return token, nil
			}
			below = &got[len(got)-1]
			q.minVersions[s], q.start = max(q.minVersions[s], q.observed[s]), time.Now()
		}
		return token, nil
	}
}
