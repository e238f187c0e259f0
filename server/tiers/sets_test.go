package tiers

import (
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
)

// With the default schema, bitmaps of a popular note's likers serve intersections, and a session
// still sees its own writes.
func TestIntersectionsUseBitmapsOfLikers(t *testing.T) {
	const popular, other, newLikers = 7, 8, 100
	s, r := newCachedSession(t), rand.New(rand.NewPCG(1, 1))
	schema := s.readers[0].Meta().Schema()
	like, _ := schema.EdgeTypeByID(1)
	times := map[[2]uint64]int64{} // by user and note
	var ms []graph.Mutation
	toggle := func(user, note uint64) {
		m, key := graph.Mutation{
			Op: graph.OpAdd, Type: 1, Src: user, Dst: note, Time: int64(user + note),
		}, [2]uint64{user, note}
		if times[key] == 0 {
			times[key] = m.Time
		} else {
			m.Op, m.Time = graph.OpDelete, 0
			delete(times, key)
		}
		ms = append(ms, m)
	}
	for user := range uint64(cache.MaxNewestEdges + newLikers) {
		toggle(3*user, popular)
	}
	for user := range uint64(60) {
		toggle(2*user, other)
		if user < 30 {
			toggle(user, 1)
		}
	}
	q := query.ManyQuery{
		A:     query.SetSide{List: like.InverseList(1), Window: graph.AllTime()},
		Lists: []graph.ListKey{like.InverseList(other), like.InverseList(popular)}, Window: graph.AllTime(), Limit: 100,
	}
	check := func(reader *Reader, ro graph.ReadOptions) (*graph.Token, error) {
		results, token, err := reader.IntersectMany(t.Context(), ro, q)
		for i, result := range results {
			got, want, note := map[uint64]int64{}, map[uint64]int64{}, q.Lists[i].Vertex.ID
			for _, m := range result.Members {
				got[m.ID] = m.TimeB
			}
			for user := range uint64(30) {
				if time := times[[2]uint64{user, note}]; time != 0 {
					want[user] = time
				}
			}
			if !maps.Equal(got, want) {
				t.Fatalf("likers of notes 1 and %d = %v, want %v", note, got, want)
			}
		}
		return token, err
	}
	hits := s.readers[0].cache.Stats().Hits.Load()
	for range 20 {
		s.call(true, func(reader *Reader, _ graph.ReadOptions) (*graph.Token, error) {
			_, token, err := reader.Mutate(t.Context(), ms, graph.WaitForward)
			return token, err
		})
		for range 4 {
			s.call(false, check)
			s.poll()
		}
		ms = nil
		toggle(r.Uint64N(30), popular)
	}
	// The users are not among the newest likers, so only a bitmap can produce a hit.
	if s.readers[0].cache.Stats().Hits.Load() == hits {
		t.Error("no lookup was served by a bitmap")
	}
}
