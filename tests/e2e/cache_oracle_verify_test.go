package e2e

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/rediscachetest"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// verifyQuiescent waits until all changes have reached Redis, and then compares all Redis entries
// and all gateway responses with storage.
func (o *cacheOracle) verifyQuiescent() {
	o.t.Helper()
	o.waitForFeeder()
	kinds, err := o.walkRedis(func(k cache.Key, e cache.Entry) {
		want := o.stored(k, &e)
		if err := e.Verify(&want); err != nil {
			o.t.Errorf("%v in Redis, at %d: %v", k, e.At, err)
		}
	})
	if err != nil {
		o.t.Error(err)
	}
	o.t.Logf("compared %d rows, %d windows and %d chunks in Redis with storage",
		kinds[cache.KindCounts], kinds[cache.KindNewestEdges], kinds[cache.KindBitmap])
	if !enoughToCompare(kinds) {
		o.t.Error("too few entries were cached for a meaningful comparison")
	}

	for _, g := range o.subgraphs {
		for key := range g.history.states { // any order: every object is compared
			if g.wide && key.dir != pb.Direction_IN {
				continue // Skip the thousand single-edge lists.
			}
			want := g.history.latest(key)
			for _, d := range o.gateways {
				for _, level := range []pb.ReadLevel{pb.ReadLevel_MINIMIZE_LATENCY, pb.ReadLevel_LINEARIZABLE} {
					got := o.read(d, key, level)
					if !slices.Equal(got.edges, want.edges) || got.exists != want.exists || got.value != want.value {
						o.t.Errorf("%v: got %v through %s (%v), want %v", key, got, d.info["grpc"], level, want)
					}
				}
			}
		}
	}
}

// walkRedis calls visit for each entry in Redis, and returns the number of entries of each kind.
func (o *cacheOracle) walkRedis(visit func(cache.Key, cache.Entry)) (map[cache.Kind]int, error) {
	kinds := map[cache.Kind]int{}
	var errs []error
	o.env.everyMaster(func(c *redis.Client) {
		errs = append(errs, rediscachetest.Walk(testCtx(o.t), c, func(k cache.Key, e cache.Entry) {
			kinds[k.Kind]++
			visit(k, e)
		}))
	})
	return kinds, errors.Join(errs...)
}

func enoughToCompare(kinds map[cache.Kind]int) bool {
	return kinds[cache.KindCounts] >= 10 && kinds[cache.KindNewestEdges] >= 10 && kinds[cache.KindBitmap] >= 1
}

// waitForRefill waits until Redis has entries of all kinds again. The workload has only two bitmaps, so the last
// fault can remove both. A gateway then asks for a missing bitmap only once in many reads.
func (o *cacheOracle) waitForRefill() {
	o.t.Helper()
	poll.Until(o.t, "Redis has entries of all kinds", func() bool {
		kinds, err := o.walkRedis(func(cache.Key, cache.Entry) {})
		refilled := err == nil && enoughToCompare(kinds)
		return refilled || !o.running()
	})
}

// waitForFeeder waits until the staleness bound has passed and all changes have reached Redis.
func (o *cacheOracle) waitForFeeder() {
	o.t.Helper()
	time.Sleep(staleness)
	at := time.Now()
	poll.Until(o.t, "all changes are in Redis", func() bool {
		done := true
		for _, n := range o.env.nodes.nodes {
			var lag float64
			_, text, present := strings.Cut(n.daemon().get("/metrics"), "\nliana_cache_lag_seconds{tier=\"feeder\"} ")
			if present {
				_, err := fmt.Sscan(text, &lag)
				done = done && err == nil && time.Duration(lag*float64(time.Second)) < time.Since(at)
			}
		}
		return done
	})
}

// read returns the current state of an object as a node reports it.
func (o *cacheOracle) read(d *daemon, key objectKey, level pb.ReadLevel) (st objectState) {
	o.t.Helper()
	c := &pb.Consistency{Level: level}
	if key.dir == pb.Direction_DIRECTION_UNSPECIFIED {
		resp, err := d.counters.Get(testCtx(o.t), &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Vertex: key.vertexRef()}, Metrics: []string{key.name}, Consistency: c,
		})
		if err != nil {
			o.t.Fatal(err)
		}
		return objectState{value: resp.GetCounters()[0].GetValue(), exists: resp.GetCounters()[0].GetExists()}
	}
	req := &pb.ListEdgesRequest{
		Vertex: key.vertexRef(), Type: key.name, Direction: key.dir, PageSize: 10_000, Consistency: c,
	}
	resp, err := d.graph.ListEdges(testCtx(o.t), req)
	if err != nil || resp.GetNextPageToken() != "" {
		o.t.Fatalf("%v: %v", key, err)
	}
	for _, e := range slices.Backward(resp.GetEdges()) {
		peer := e.GetDst().GetId()
		if key.dir == pb.Direction_IN {
			peer = e.GetSrc().GetId()
		}
		st.edges = append(st.edges, cache.Edge{Time: e.GetTime(), Neighbor: pb.IntID(peer)})
	}
	return st
}

// stored builds the expected value of the cache entry e. It uses linearizable API reads, so it
// shares no code with cache fills.
func (o *cacheOracle) stored(k cache.Key, e *cache.Entry) cache.Entry {
	o.t.Helper()
	if k.Kind == cache.KindCounts {
		return cache.Entry{Kind: k.Kind, Data: o.storedCounts(k.Vertex, len(cache.Counts(e.Data).Fields()))}
	}
	def, _ := o.schema.EdgeTypeByID(k.Type)
	if k.Dir == graph.Out && o.schema.VertexTypeName(def.To) == "comment" { // The workload never likes a comment.
		return cache.Entry{Kind: k.Kind, Data: cache.NewNewestEdges(nil, 0, cache.Edge{})}
	}
	s := objectKey{o.schema.VertexTypeName(k.Vertex.Type), k.Vertex.ID, def.Name, pb.Direction_OUT}
	if k.Dir == graph.In {
		s.dir = pb.Direction_IN
	}
	edges := o.read(o.gateways[0], s, pb.ReadLevel_LINEARIZABLE).edges
	if k.Kind == cache.KindBitmap {
		c := make(cache.Bitmap, cache.BitmapBytes)
		for _, e := range edges {
			if e.Neighbor/cache.BitmapNeighbors == k.Block {
				c.Set(e.Neighbor)
			}
		}
		return cache.Entry{Kind: k.Kind, Data: c}
	}
	return cache.Entry{Kind: k.Kind, Data: cache.NewNewestEdges(edges, uint64(len(edges)), cache.Edge{})}
}

func (o *cacheOracle) storedCounts(v graph.Vertex, fields int) cache.Counts {
	o.t.Helper()
	r := slices.Repeat([]cache.Field{cache.Unknown}, fields)
	set := func(i int, f cache.Field) {
		if i < fields {
			r[i] = f
		}
	}
	vertex := &pb.Vertex{Type: o.schema.VertexTypeName(v.Type), Id: pb.FormatID(v.ID)}
	linearizable := &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
	for _, m := range o.schema.Metrics(v.Type) {
		resp, err := o.gateways[0].counters.Get(testCtx(o.t), &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Vertex: vertex}, Metrics: []string{m.Name}, Consistency: linearizable,
		})
		if err != nil {
			o.t.Fatal(err)
		}
		set(cache.MetricField(m.ID), cache.Absent)
		if c := resp.GetCounters()[0]; c.GetExists() {
			set(cache.MetricField(m.ID), cache.Field(c.GetValue()))
		}
	}
	for _, def := range o.schema.EdgeTypes() {
		for _, in := range []bool{false, true} {
			owner := def.From
			if in {
				owner = def.To
			}
			if owner != v.Type {
				continue
			}
			l, dir := graph.ListKey{Vertex: v, Type: def.ID}, pb.Direction_OUT
			if in {
				l.Dir, dir = graph.In, pb.Direction_IN
			}
			resp, err := o.gateways[0].graph.CountEdges(testCtx(o.t),
				&pb.CountEdgesRequest{Vertex: vertex, Type: def.Name, Direction: dir,
					NeighborType: o.schema.VertexTypeName(def.NeighborType(l.Dir)), Consistency: linearizable})
			if err != nil || resp.GetCount() > math.MaxInt32 {
				o.t.Fatal(resp, err)
			}
			set(cache.CountField(l), cache.Field(resp.GetCount()))
		}
	}
	return cache.NewCounts(r, nil)
}
