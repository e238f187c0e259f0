package store_test

import (
	"bufio"
	"context"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// These tests replay a stream of likes and compare each author's likes_received with a model. They
// compare again after notes change authors, and after vertices are deleted, hidden and unhidden.

const numAuthors = 300

// authorOf returns the author of a note. Author IDs do not overlap with the IDs of other users.
func authorOf(note uint64) uint64 { return 1<<40 + graph.Mix64(note)%numAuthors }

// loadRatings reads MovieTweetings 100k (MIT license) from $LIANA_RATINGS, or returns nil if the
// file is missing. Each line has the form user::item::rating::unix-seconds.
func loadRatings(t *testing.T) (likes []graph.Mutation) {
	if f, err := os.Open(os.Getenv("LIANA_RATINGS")); err == nil {
		defer f.Close()
		for lines := bufio.NewScanner(f); lines.Scan(); {
			fields := strings.Split(lines.Text(), "::")
			var n [4]uint64
			for i := range n {
				if n[i], err = strconv.ParseUint(fields[i], 10, 64); err != nil {
					t.Fatal(err)
				}
			}
			likes = append(likes, graph.Mutation{
				Op: graph.OpAdd, Type: 1, Src: n[0], Dst: n[1], Time: int64(n[3]) * 1e6,
			})
		}
		return likes
	}
	return nil
}

func TestLikesReceivedWithRealData(t *testing.T) {
	t.Parallel()
	testscale.SkipRace(t, "the data set has 100,000 likes")
	likes := loadRatings(t)
	if likes == nil {
		t.Skip("set LIANA_RATINGS to the ratings.dat of MovieTweetings 100k")
	}
	if len(likes) != 100_000 {
		t.Errorf("got %d ratings, want 100,000", len(likes))
	}
	testLikesReceived(t, likes)
}

func TestLikesReceivedWithGeneratedData(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewSource(5))
	notes := rand.NewZipf(rng, 1.2, 8, 4000)
	likes := make([]graph.Mutation, testscale.LowerForShort(20_000, 1000))
	for i := range likes {
		likes[i] = graph.Mutation{
			Op: graph.OpAdd, Type: 1, Src: 1 + uint64(rng.Intn(6000)), Dst: 1 + notes.Uint64(), Time: int64(i + 1),
		}
	}
	testLikesReceived(t, likes)
}

// authorModel records the likers and authors of each note.
type authorModel struct {
	likes, authors map[uint64]map[uint64]bool // sets of user IDs, keyed by note ID
}

func (m *authorModel) apply(mu graph.Mutation) {
	of := m.likes
	if mu.Type == 4 {
		of = m.authors
	}
	if of[mu.Dst] == nil {
		of[mu.Dst] = map[uint64]bool{}
	}
	if mu.Op == graph.OpAdd {
		of[mu.Dst][mu.Src] = true
	} else {
		delete(of[mu.Dst], mu.Src)
	}
}

func (m *authorModel) deleteUser(id uint64) {
	for _, of := range []map[uint64]map[uint64]bool{m.likes, m.authors} {
		for _, users := range of {
			delete(users, id)
		}
	}
}

// received returns the number of likes that each author has received.
func (m *authorModel) received(hidden map[uint64]bool) map[uint64]int64 {
	out := map[uint64]int64{}
	for note, by := range m.authors {
		for author := range by {
			if hidden[author] {
				continue
			}
			for liker := range m.likes[note] {
				if !hidden[liker] {
					out[author]++
				}
			}
		}
	}
	return out
}

func testLikesReceived(t *testing.T, likes []graph.Mutation) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.JobEdgesPerSecond = 1 << 20 })
	all := &authorModel{map[uint64]map[uint64]bool{}, map[uint64]map[uint64]bool{}}
	put := func(ms []graph.Mutation) {
		for batch := range slices.Chunk(ms, 5000) {
			node.Mutate(batch...)
			for _, mu := range batch {
				all.apply(mu)
			}
		}
	}
	// Half of the notes get an author before their first like, and the others later.
	var before, after []graph.Mutation
	seen := map[uint64]bool{}
	var notes []uint64
	for _, l := range likes {
		if seen[l.Dst] {
			continue
		}
		seen[l.Dst] = true
		notes = append(notes, l.Dst)
		mu := graph.Mutation{Op: graph.OpAdd, Type: 4, Src: authorOf(l.Dst), Dst: l.Dst, Time: 1}
		if l.Dst%2 == 0 {
			before = append(before, mu)
		} else {
			after = append(after, mu)
		}
	}
	put(before)
	put(likes[:len(likes)/2])
	put(after)
	put(likes[len(likes)/2:])
	compare := func(hidden map[uint64]bool, when string) {
		t.Helper()
		waitForDeliveries(t, node)
		want := all.received(hidden)
		for author := uint64(1 << 40); author < 1<<40+numAuthors; author++ {
			got := node.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: author}, Metric: 1})
			if got != want[author] {
				t.Fatalf("%s: author %d has received %d likes, want %d", when, author, got, want[author])
			}
		}
	}
	compare(nil, "after the stream")

	rng := rand.New(rand.NewSource(9))
	var moves []graph.Mutation
	for range 500 {
		note := notes[rng.Intn(len(notes))]
		for author := range all.authors[note] {
			moves = append(moves, graph.Mutation{Op: graph.OpDelete, Type: 4, Src: author, Dst: note})
		}
		moves = append(moves, graph.Mutation{
			Op: graph.OpAdd, Type: 4, Src: 1<<40 + uint64(rng.Intn(numAuthors)), Dst: note, Time: 2,
		})
		l := likes[rng.Intn(len(likes))]
		moves = append(moves, graph.Mutation{Op: graph.OpDelete, Type: 1, Src: l.Src, Dst: l.Dst})
	}
	put(moves)
	compare(nil, "after transfers and unlikes")

	hidden := map[uint64]bool{}
	var ends []func()
	remove := func(op graph.VertexOp, v graph.Vertex, end graph.VertexState) {
		startJob(node, op, v)
		ends = append(ends, func() { waitForVertexState(t, node, v, end) })
	}
	touched := map[graph.Vertex]bool{} // Each vertex gets at most one operation.
	once := func(v graph.Vertex) bool {
		is := touched[v]
		touched[v] = true
		return !is
	}
	for range 12 {
		note, liker := notes[rng.Intn(len(notes))], likes[rng.Intn(len(likes))].Src
		author, hiddenAuthor := 1<<40+uint64(rng.Intn(numAuthors)), 1<<40+uint64(rng.Intn(numAuthors))
		if once(graph.Vertex{Type: 2, ID: note}) {
			remove(graph.VertexDelete, graph.Vertex{Type: 2, ID: note}, graph.VertexActive)
			delete(all.likes, note)
			delete(all.authors, note)
		}
		for _, id := range []uint64{liker, author} {
			if once(graph.Vertex{Type: 1, ID: id}) {
				remove(graph.VertexDelete, graph.Vertex{Type: 1, ID: id}, graph.VertexActive)
				all.deleteUser(id)
			}
		}
		for _, id := range []uint64{hiddenAuthor, likes[rng.Intn(len(likes))].Src} {
			if once(graph.Vertex{Type: 1, ID: id}) {
				remove(graph.VertexHide, graph.Vertex{Type: 1, ID: id}, graph.VertexHidden)
				hidden[id] = true
			}
		}
	}
	for _, end := range ends {
		end()
	}
	compare(hidden, "after deletions, with some hidden")
	ends = nil
	for id := range hidden {
		remove(graph.VertexUnhide, graph.Vertex{Type: 1, ID: id}, graph.VertexActive)
	}
	for _, end := range ends {
		end()
	}
	compare(nil, "after all are unhidden")
	node.Check()
}

// A derived counter is added during writes. Its backfill resumes after a restart.
func TestBackfillResumesAfterRestart(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, func(c *store.Config) { c.JobEdgesPerSecond = 5000 })
	notes := testscale.LowerForShort(3000, 600)
	ms := make([]graph.Mutation, 0, 2*notes)
	for n := uint64(1); n <= uint64(notes); n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1 + n%50, Dst: n, Time: 1},
			graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 1 + n%7, Dst: n, Time: 1})
	}
	node.Mutate(ms...)
	all := graphtest.Model{}
	for _, mu := range ms {
		all.Apply(mu)
	}
	node.Store.Meta().ObserveSchema(graphtest.WithFavorites(t))
	ctx, stop := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	var written atomic.Int64
	writer.Go(func() {
		rng := rand.New(rand.NewSource(1))
		for ctx.Err() == nil {
			batch := make([]graph.Mutation, 20)
			for i := range batch {
				batch[i] = graph.Mutation{
					Op: graph.Op(1 + rng.Intn(2)), Type: []graph.EdgeType{2, 4}[rng.Intn(2)],
					Src: 1 + uint64(rng.Intn(50)), Dst: 1 + uint64(rng.Intn(notes)), Time: 2,
				}
				all.Apply(batch[i])
			}
			node.Mutate(batch...)
			written.Add(1)
		}
	})
	poll.Until(t, "the backfill has started", func() bool {
		return backfillRemaining(node.Store) < 1 && written.Load() > 5
	})
	stop()
	writer.Wait()
	node.Reopen()
	poll.Until(t, "the backfill has finished", func() bool {
		return node.Store.Meta().Schema().Version == 2 && backfillRemaining(node.Store) == 0
	})
	waitForDeliveries(t, node)
	for user := uint64(1); user <= 50; user++ {
		if got, want := node.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 2}),
			all.Received(user, 2); got != want {
			t.Errorf("favorites_received of user %d: %d, want %d", user, got, want)
		}
	}
	node.Check()
}

// backfillRemaining returns the fraction of slots that remain to be backfilled, plus one for each
// shard that does not have the new schema yet.
func backfillRemaining(g *store.Store) (left float64) {
	st := g.Replicas.Status()
	for _, s := range st {
		for _, b := range s.Backfills {
			left += (1 - b.Done) / float64(len(st))
		}
	}
	for _, rep := range g.Replicas.All() {
		if v, err := rep.Views.Acquire(); err == nil {
			if v.Schema.Version < 2 {
				left++
			}
			v.Release()
		}
	}
	return left
}
