package state_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// likeReceiver is the second of two shards. It receives the likes of one note from the first.
type likeReceiver struct {
	*state.Machine
	t     *testing.T
	cfg   state.Config
	cache *pagecache.Cache
	list  graph.ListKey
	sent  graph.Position
	props []byte // of each like
}

func newLikeReceiver(t *testing.T, seed uint64, splitEntries int) *likeReceiver {
	_, note := graphtest.CrossShardPair()
	r := &likeReceiver{t: t, list: graphtest.LikesOfNote(note)}
	r.cfg = state.Config{ID: 1, Store: kvtest.NewMem(graph.Merger()), Lists: edgelist.DefaultOptions(), Seed: seed}
	r.cfg.Lists.SplitEntries = splitEntries
	r.Machine = graphtest.OpenInitialized(t, r.cfg.Store, 1, 2)
	r.restart()
	t.Cleanup(func() { r.Close() })
	return r
}

func (r *likeReceiver) restart() {
	r.Close()
	r.cache = pagecache.New(8 << 20)
	m, err := state.Open(r.cfg, r.cache)
	graphtest.Must(r.t, err)
	r.Machine = m
}

// deliver applies the likes of n users with scattered IDs, without writing them.
func (r *likeReceiver) deliver(first, n int) {
	var row codec.RowWriter
	for user := first; user < first+n; user++ {
		r.sent++
		row.Add(&codec.Record{
			Kind: codec.RecAdd, List: r.list, Neighbor: graph.Mix64(uint64(user)), Time: int64(r.sent),
			Position: r.sent, Props: r.props,
		})
	}
	d := codec.Delivery{SchemaVersion: 1, Rows: [][]byte{row.Buf}}
	_, err := graphtest.ApplyCommands(r.Machine, 1, d.Encode())
	graphtest.Must(r.t, err)
}

func (r *likeReceiver) like(first, n int) {
	r.deliver(first, n)
	graphtest.Commit(r.t, r.Machine)
}

func (r *likeReceiver) stored() edgelist.Stats {
	r.t.Helper()
	stats, err := edgelist.Check(&codec.UncachedSource{Key: r.list, Rows: r.cfg.Store}, nil)
	graphtest.Must(r.t, err)
	return stats
}

func (r *likeReceiver) expectCount(want int) {
	r.t.Helper()
	got, err := r.Views().Peek().Count(r.list)
	if got != uint64(want) || err != nil {
		r.t.Fatalf("count = %d, %v; want %d", got, err, want)
	}
}

func TestEdgeSentAgainAfterRecoveryCountsOnce(t *testing.T) {
	const likes = 100
	for name, lose := range map[string]func(*likeReceiver){
		"sender":   func(r *likeReceiver) { r.sent += codec.RecoveryGap },
		"receiver": func(r *likeReceiver) { graphtest.MustApply(r.t, r.Machine, 1, codec.EncodeRecover(0)) },
		"third shard": func(r *likeReceiver) { // It may have lost a delete that it owed for the sender after a split.
			d := codec.Delivery{From: 2, SchemaVersion: 1, UpTo: codec.RecoveryGap}
			graphtest.MustApply(r.t, r.Machine, 1, d.Encode())
		},
	} {
		t.Run(name, func(t *testing.T) {
			checksums := map[check.Checksum]bool{}
			for seed, splitEntries := range []int{8, 32, 512} { // Each replica has other pages and another tail.
				r := newLikeReceiver(t, uint64(seed), splitEntries)
				for user := range likes {
					r.like(user, 1)
				}
				lose(r)
				for user := range likes {
					if user == likes/2 {
						r.restart()
					}
					r.like(user, 1)
					r.expectCount(likes)
				}
				total := r.Applied().Totals.Of(1).Edges[graph.In]
				if stored := r.stored().Count; stored != likes || total != likes {
					t.Errorf("the list has %d edges and the shard %d, want %d", stored, total, likes)
				}
				checksums[computeChecksum(t, r.Machine)] = true
			}
			if len(checksums) != 1 {
				t.Errorf("the replicas differ: %v", checksums)
			}
		})
	}
}

func TestBlindAddsResumeAfterTheLastIncidentIsRepaired(t *testing.T) {
	r := newLikeReceiver(t, 0, 512)
	var incidents []uint64
	for user := range 2 {
		r.sent += codec.RecoveryGap
		r.like(user, 1)
		incidents = append(incidents, r.Applied().Recoveries.Incident)
	}
	for i, incident := range incidents {
		graphtest.MustApply(t, r.Machine, 1, codec.StageChange{Incident: incident, From: codec.RepairFromLogs}.Encode())
		r.restart()
		r.deliver(10+i, 1)
		if got, want := r.HasBlindAdds(r.list), i == 1; got != want {
			t.Errorf("after repairing incident %d of %v: blind add = %t, want %t", incident, incidents, got, want)
		}
	}
}

func TestCachedCountFollowsBlindAdds(t *testing.T) {
	for _, start := range []int{0, 3, 5000} {
		r := newLikeReceiver(t, 0, 512)
		r.like(0, start+1)
		r.expectCount(start + 1)
		misses, blind := r.cache.Stats().Misses, 0
		for user := start + 1; user <= start+200; user++ {
			r.deliver(user, 1)
			if r.HasBlindAdds(r.list) {
				blind++
			}
			if user%3 == 0 || !r.PublishUnwritten(0) {
				graphtest.Commit(t, r.Machine)
			}
			r.expectCount(user + 1)
		}
		if misses = r.cache.Stats().Misses - misses; misses > 10 || blind < 180 {
			t.Errorf("from %d likes: 200 counted likes had %d cache misses, and %d were blind", start, misses, blind)
		}
	}
}

// The tail stays short although the replica forgets everything after every few likes.
func TestTailIsBoundedAcrossRestarts(t *testing.T) {
	r := newLikeReceiver(t, 0, 32)
	longest := 0
	for round := range 200 {
		r.cfg.Seed++
		r.restart()
		r.like(3*round, 3)
		longest = max(longest, r.stored().Tail)
	}
	if longest < 16 || longest > 80 {
		t.Errorf("the longest tail had %d edges, want 16 to 80", longest)
	}
}

func TestLongUnwrittenTailForcesAMerge(t *testing.T) {
	r := newLikeReceiver(t, 0, 512)
	r.deliver(0, 5000)
	if !r.AfterEntry().Write {
		t.Error("the entry does not force a write")
	}
	graphtest.Commit(t, r.Machine)
	if stats := r.stored(); stats.Tail != 0 || stats.Count != 5000 {
		t.Errorf("the list has %d edges and a tail of %d, want 5000 and 0", stats.Count, stats.Tail)
	}
}

func TestLikesOfALongListRarelyRead(t *testing.T) {
	const initial, likes = 20_000, 2000
	for _, withReader := range []bool{false, true} {
		r := newLikeReceiver(t, 0, 512)
		r.like(0, initial)
		for user := initial; user < initial+likes; user += 10 {
			r.Views().Invalidate()
			graphtest.Commit(t, r.Machine)
			if withReader {
				_, err := r.Views().Peek().List(r.list)
				graphtest.Must(t, err)
			}
			r.like(user, 10)
		}
		if reads := r.Views().ApplyReads.Load(); reads > likes/20 {
			t.Errorf("with a reader: %t: %d likes read %d pages with an empty cache", withReader, likes, reads)
		}
		r.expectCount(initial + likes)
	}
}

func TestAddsWithSmallAttributesRarelyRead(t *testing.T) {
	const likes = 3000
	r := newLikeReceiver(t, 0, 512)
	r.props = edgelist.Attributes{Labels: []string{strings.Repeat("x", edgelist.MaxTailProps-4)}}.Encode()
	label := edgelist.ParseAttributes(r.props).Labels[0]

	longestTail := 0
	for user := 0; user < likes; user += 5 {
		r.Views().Invalidate()
		graphtest.Commit(t, r.Machine)
		r.like(user, 5)
		longestTail = max(longestTail, r.stored().Tail)
	}
	if reads := r.Views().ApplyReads.Load(); reads > likes/6 {
		t.Errorf("%d likes read %d pages with an empty cache", likes, reads)
	}
	if limit := 2 * r.cfg.Lists.EdgesPerPage(len(r.props)); longestTail > limit {
		t.Errorf("the longest tail had %d edges, want at most %d", longestTail, limit)
	}

	// Readers must see the attributes before the adds are written.
	r.Views().Invalidate()
	graphtest.Commit(t, r.Machine)
	r.deliver(likes, 5)
	if !r.PublishUnwritten(0) {
		t.Fatal("the adds must be written first")
	}
	list, err := r.Views().Peek().List(r.list)
	graphtest.Must(t, err)
	labeled, err := list.WithLabel(label)
	graphtest.Must(t, err)
	if labeled.Count() != likes+5 {
		t.Errorf("%d likes have the label, want %d", labeled.Count(), likes+5)
	}
}

// A tail merge is the first to read the trees, so it must tolerate a corrupt inverse list like any other write.
func TestCorruptionThatATailMergeFindsIsTolerated(t *testing.T) {
	r := newLikeReceiver(t, 0, 8)
	r.like(0, 100)
	trees := codec.ListSpan(r.list)
	trees.Lower = append(codec.AppendHeadKey(nil, r.list), 0)
	b := r.cfg.Store.NewBatch()
	defer b.Close()
	graphtest.Must(t, b.DeleteRange(trees))
	graphtest.Must(t, b.Commit(kv.NoSync))
	r.cfg.OnCorrupt = func(error) bool { return false } // There is no other replica.
	r.restart()
	r.like(100, 100)
	if r.Views().Mismatches.Load() == 0 {
		t.Error("the corruption was not reported")
	}
	if r.Views().Fault() == nil {
		t.Error("the replica has skipped changes, but has no fault")
	}

	graphtest.MustApply(t, r.Machine, 1, codec.EncodeClearList(r.list))
	graphtest.Commit(t, r.Machine)
	graphtest.Must(t, r.Views().Fault())
}
