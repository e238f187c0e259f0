package check_test

import (
	"context"
	"encoding/binary"
	"math/rand"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// A faultFixture is a closed store that a test can corrupt. Its twin holds slightly different data
// and supplies rows that are well formed but wrong.
type faultFixture struct {
	t           *testing.T
	node        *storetest.Node
	store, twin kv.Store
	like        *graph.EdgeTypeDef
	follow      graph.EdgeType
}

func (f *faultFixture) rows(from kv.Store, l graph.ListKey) [][2][]byte {
	it, err := from.NewIter(codec.ListSpan(l))
	graphtest.Must(f.t, err)
	defer it.Close()
	var rows [][2][]byte
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		graphtest.Must(f.t, err)
		rows = append(rows, [2][]byte{append([]byte(nil), it.Key()...), append([]byte(nil), value...)})
	}
	return rows
}

func (f *faultFixture) write(change func(b kv.Batch)) {
	b := f.store.NewBatch()
	change(b)
	graphtest.Must(f.t, b.Commit(false))
	graphtest.Must(f.t, b.Close())
}

func (f *faultFixture) deleteList(l graph.ListKey) {
	rows := f.rows(f.store, l)
	if len(rows) == 0 {
		f.t.Fatalf("list %v does not exist", l)
	}
	f.write(func(b kv.Batch) {
		for _, r := range rows {
			graphtest.Must(f.t, b.Delete(r[0]))
		}
	})
}

func (f *faultFixture) copyListFromTwin(l graph.ListKey) {
	f.deleteList(l)
	f.write(func(b kv.Batch) {
		for _, r := range f.rows(f.twin, l) {
			graphtest.Must(f.t, b.Set(r[0], r[1]))
		}
	})
}

func (f *faultFixture) counterKey() []byte {
	return codec.AppendCounterKey(nil, &graph.CounterRef{
		Vertex: graph.Vertex{Type: f.like.From, ID: author}, Metric: 1,
	})
}

// corruptQuota stores a malformed quota row in a slot.
func (f *faultFixture) corruptQuota(slot uint16) {
	const quotaRow = 4
	key := append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, slot), codec.TypeDedupe), quotaRow)
	f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(key, []byte{7})) })
}

const (
	popularLikes = 100 // enough to turn the list of note 1 into a tree
	author       = 900
)

func newFaultFixture(t *testing.T) *faultFixture {
	small := edgelist.DefaultOptions()
	small.SplitEntries, small.MaxChildren, small.MaxDeltas = 8, 5, 4
	f := &faultFixture{t: t}
	build := func(variant int64, props string) *storetest.Node {
		node := storetest.NewNode(t, true, func(c *store.Config) { c.Lists = small })
		like := node.EdgeType("like")
		f.like, _ = node.Store.Meta().Schema().EdgeTypeByID(like)
		f.follow = node.EdgeType("follow")
		for i := uint64(1); i <= popularLikes; i++ {
			node.Add(like, i, 1, int64(i))
		}
		node.Add(like, 7, 2, 100+variant)
		encoded, err := graph.EncodeProps(map[string]string{"k": props})
		graphtest.Must(t, err)
		node.Mutate(graph.Mutation{Op: graph.OpAdd, Type: like, Src: 7, Dst: 3, Time: 100, Props: encoded})
		for i := range variant + 1 {
			node.Add(like, 8, 4+uint64(i), 100)
		}
		for _, note := range []uint64{1, 3, 5} {
			node.Add(node.EdgeType("published"), author, note, 100)
		}
		node.Add(f.follow, 5, 5, 100)
		waitForDeliveries(t, node.Store)
		node.Check() // This also flushes all writes.
		node.Close()
		return node
	}
	f.node = build(0, "here")
	f.store, f.twin = f.node.State, build(1, "there").State
	return f
}

// Both the offline and the online check must find each kind of fault.
func TestCheckFindsEachKindOfFault(t *testing.T) {
	for want, corrupt := range map[string]func(f *faultFixture){
		"like edge user:7 -> note:2: the inverse edge has no forward edge": func(f *faultFixture) {
			f.deleteList(f.like.ForwardList(7))
		},
		"like edge user:7 -> note:2: the inverse edge is missing": func(f *faultFixture) {
			f.deleteList(f.like.InverseList(2))
		},
		"has time 100, but the inverse edge has time 101": func(f *faultFixture) {
			f.copyListFromTwin(f.like.InverseList(2))
		},
		"have different properties": func(f *faultFixture) {
			f.copyListFromTwin(f.like.InverseList(3))
		},
		"note:5: the inverse edge is missing": func(f *faultFixture) {
			f.copyListFromTwin(f.like.ForwardList(8))
		},
		"derived counter is 102, but its edges add up to 101": func(f *faultFixture) {
			key := f.counterKey()
			row, err := f.twin.Get(nil, key)
			graphtest.Must(f.t, err)
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(key, row)) })
		},
		"counter row": func(f *faultFixture) {
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(f.counterKey(), []byte("no row"))) })
		},
		// The slot has no other data.
		"counter row 0ffffffe04: .*too short": func(f *faultFixture) { f.corruptQuota(graph.NumSlots - 1) },
		"counter row 0000fffe04: .*too short": func(f *faultFixture) { f.corruptQuota(0) },
		"counter row 0000fffe05: .*too short": func(f *faultFixture) {
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(codec.SlotTombstonePrefix(0), []byte{7})) })
		},
		`page .* is missing`: func(f *faultFixture) {
			rows := f.rows(f.store, f.like.InverseList(1))
			if len(rows) < 4 {
				f.t.Fatalf("note 1 has %d rows, want a tree with at least 4", len(rows))
			}
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Delete(rows[1][0])) })
		},
		"is orphaned": func(f *faultFixture) {
			key := codec.AppendPageKey(nil, f.like.InverseList(1), edgelist.PageID{Order: edgelist.ByTime, Num: 999})
			rows := f.rows(f.store, f.like.InverseList(1))
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(key, rows[len(rows)-1][1])) })
		},
		"pages without a head": func(f *faultFixture) {
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Delete(codec.AppendHeadKey(nil, f.like.InverseList(1)))) })
		},
		"total of outgoing follow edges is too high by 1": func(f *faultFixture) {
			f.deleteList(graph.ListKey{Vertex: graph.Vertex{Type: f.like.From, ID: 5}, Type: f.follow, Dir: graph.Out})
		},
		"the edge to ID 1 is stored twice": func(f *faultFixture) {
			l := f.like.InverseList(1)
			operand, err := new(edgelist.Scratch).AppendInsert(nil, 1, []edgelist.Edge{{Neighbor: 1, Time: 1}})
			graphtest.Must(f.t, err)
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Merge(codec.AppendHeadKey(nil, l), operand)) })
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			f := newFaultFixture(t)
			corrupt(f)
			r, err := check.Offline(context.Background(), f.store, nil)
			graphtest.Must(t, err)
			expectFinding(t, "offline", r, want)

			f.node.Open()
			r, err = f.node.Store.Checker.Check(context.Background(), nil)
			graphtest.Must(t, err)
			expectFinding(t, "online", r, want)
		})
	}
}

func expectFinding(t *testing.T, where string, r check.Report, want string) {
	t.Helper()
	if r.Faults == 0 || !regexp.MustCompile(want).MatchString(strings.Join(r.Findings, "\n")) {
		t.Errorf("%s: want a finding that matches %q, got %d faults: %q", where, want, r.Faults, r.Findings)
	}
}

// The check continues after an unreadable list and does not report its edges individually.
func TestCheckReportsCorruptListOnce(t *testing.T) {
	f := newFaultFixture(t)
	rows := f.rows(f.store, f.like.InverseList(1))
	f.write(func(b kv.Batch) { graphtest.Must(t, b.Set(rows[1][0], []byte("no page"))) })
	f.deleteList(f.like.InverseList(3))
	r, err := check.Offline(context.Background(), f.store, nil)
	graphtest.Must(t, err)
	expectFinding(t, "offline", r, "list of incoming like edges of note:1")
	expectFinding(t, "offline", r, "note:3: the inverse edge is missing")
	for _, finding := range r.Findings {
		if strings.Contains(finding, "-> note:1:") {
			t.Errorf("unexpected finding for an edge of the corrupt list: %s", finding)
		}
	}
}

// The check must count every mismatched edge, even if they do not all fit in one batch.
func TestCheckCountsAllMismatches(t *testing.T) {
	testscale.SkipRace(t, "the test needs more than a full batch of mismatches")
	node := storetest.NewNode(t, true, nil)
	like := node.EdgeType("like")
	def, _ := node.Store.Meta().Schema().EdgeTypeByID(like)
	const notes = check.SuspectBatchSize + 100
	var batch []graph.Mutation
	for i := uint64(1); i <= notes; i++ {
		batch = append(batch, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1, Dst: i, Time: 1})
		if len(batch) == graph.MaxBatch || i == notes {
			node.Mutate(batch...)
			batch = nil
		}
	}
	f := &faultFixture{t: t, store: node.State}
	node.Close()
	f.deleteList(def.ForwardList(1))
	r, err := check.Offline(context.Background(), f.store, nil)
	graphtest.Must(t, err)
	if r.Faults != notes+1 || len(r.Findings) != check.MaxFindings { // The extra fault is the shard's wrong edge total.
		t.Errorf("got %d faults and %d findings, want %d+1 and 1000", r.Faults, len(r.Findings), notes)
	}
}

// Deliveries in flight must not be reported as faults.
func TestCheckDuringWrites(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	like, published := node.EdgeType("like"), node.EdgeType("published")
	var stop atomic.Bool
	var writers sync.WaitGroup
	for seed := range int64(4) {
		writers.Go(func() {
			rng := rand.New(rand.NewSource(seed))
			for !stop.Load() {
				batch := make([]graph.Mutation, 20)
				for i := range batch {
					batch[i] = graph.Mutation{
						Op: graph.Op(1 + rng.Intn(3)), Type: like, Src: uint64(rng.Intn(200)),
						Dst: uint64(rng.Intn(20)),
					}
					if rng.Intn(20) == 0 {
						batch[i].Type = published
					}
				}
				if _, _, err := node.Store.Mutate(context.Background(), batch, graph.WaitForward); err != nil {
					t.Errorf("seed %d: %v", seed, err)
					return
				}
			}
		})
	}
	for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); {
		r, err := node.Store.Checker.Check(context.Background(), nil)
		graphtest.Must(t, err)
		if r.Faults > 0 {
			t.Errorf("got %d faults during concurrent writes: %q", r.Faults, r.Findings)
			break
		}
	}
	stop.Store(true)
	writers.Wait()
	node.Check()
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
