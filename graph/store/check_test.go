package store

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

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
)

// A faultFixture is a closed store that a test can corrupt. Its twin holds slightly different data
// and supplies rows that are well formed but wrong.
type faultFixture struct {
	t           *testing.T
	w           *world
	store, twin kv.Store
	like        *graph.EdgeTypeDef
	follow      graph.EdgeType
}

func (d *faultFixture) rows(from kv.Store, l graph.ListKey) [][2][]byte {
	it, err := from.NewIter(codec.ListSpan(l))
	graphtest.Must(d.t, err)
	defer it.Close()
	var rows [][2][]byte
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		graphtest.Must(d.t, err)
		rows = append(rows, [2][]byte{append([]byte(nil), it.Key()...), append([]byte(nil), value...)})
	}
	return rows
}

func (d *faultFixture) write(change func(b kv.Batch)) {
	b := d.store.NewBatch()
	change(b)
	graphtest.Must(d.t, b.Commit(false))
	graphtest.Must(d.t, b.Close())
}

func (d *faultFixture) deleteList(l graph.ListKey) {
	rows := d.rows(d.store, l)
	if len(rows) == 0 {
		d.t.Fatalf("list %v does not exist", l)
	}
	d.write(func(b kv.Batch) {
		for _, r := range rows {
			graphtest.Must(d.t, b.Delete(r[0]))
		}
	})
}

func (d *faultFixture) copyListFromTwin(l graph.ListKey) {
	d.deleteList(l)
	d.write(func(b kv.Batch) {
		for _, r := range d.rows(d.twin, l) {
			graphtest.Must(d.t, b.Set(r[0], r[1]))
		}
	})
}

func (d *faultFixture) counterKey() []byte {
	return codec.AppendCounterKey(nil, &graph.CounterRef{Vertex: graph.Vertex{Type: d.like.From, ID: author}, Metric: 1})
}

// corruptDedupeCount stores a nonzero count of dedupe records in a slot that has none.
func (d *faultFixture) corruptDedupeCount(slot uint16) {
	const dedupeCountRow = 4
	key := append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, slot), codec.TypeDedupe), dedupeCountRow)
	d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(key, []byte{7})) })
}

const (
	popularLikes = 100 // enough to turn the list of note 1 into a tree
	author       = 900
)

func newFaultFixture(t *testing.T) *faultFixture {
	small := edgelist.DefaultOptions()
	small.SplitEntries, small.MaxChildren, small.MaxDeltas = 8, 5, 4
	d := &faultFixture{t: t}
	build := func(variant int64, props string) *world {
		w := newWorld(t, true, func(c *Config) { c.Lists = small })
		like := w.edgeType("like")
		d.like, _ = w.g.Schema().EdgeTypeByID(like)
		d.follow = w.edgeType("follow")
		for i := uint64(1); i <= popularLikes; i++ {
			w.add(like, i, 1, int64(i))
		}
		w.add(like, 7, 2, 100+variant)
		encoded, err := graph.EncodeProps(map[string]string{"k": props})
		graphtest.Must(t, err)
		w.mutate(graph.Mutation{Op: graph.OpAdd, Type: like, Src: 7, Dst: 3, Time: 100, Props: encoded})
		for i := range variant + 1 {
			w.add(like, 8, 4+uint64(i), 100)
		}
		for _, note := range []uint64{1, 3, 5} {
			w.add(w.edgeType("published"), author, note, 100)
		}
		w.add(d.follow, 5, 5, 100)
		waitForDeliveries(t, w.g)
		w.check() // This also flushes all writes.
		w.close()
		return w
	}
	d.w = build(0, "here")
	d.store, d.twin = d.w.state, build(1, "there").state
	return d
}

// Both the offline and the online check must find each kind of fault.
func TestCheckFindsEachKindOfFault(t *testing.T) {
	for want, corrupt := range map[string]func(d *faultFixture){
		"like edge user:7 -> note:2: the inverse edge has no forward edge": func(d *faultFixture) { d.deleteList(d.like.ForwardList(7)) },
		"like edge user:7 -> note:2: the inverse edge is missing":          func(d *faultFixture) { d.deleteList(d.like.InverseList(2)) },
		"has time 100, but the inverse edge has time 101":                  func(d *faultFixture) { d.copyListFromTwin(d.like.InverseList(2)) },
		"have different properties":                                        func(d *faultFixture) { d.copyListFromTwin(d.like.InverseList(3)) },
		"note:5: the inverse edge is missing":                              func(d *faultFixture) { d.copyListFromTwin(d.like.ForwardList(8)) },
		"derived counter is 102, but its edges add up to 101": func(d *faultFixture) {
			key := d.counterKey()
			row, err := d.twin.Get(nil, key)
			graphtest.Must(d.t, err)
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(key, row)) })
		},
		"counter row": func(d *faultFixture) {
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(d.counterKey(), []byte("no row"))) })
		},
		"slot 4095: found 0 dedupe records, but the stored count is 07": func(d *faultFixture) { d.corruptDedupeCount(graph.NumSlots - 1) }, // The slot has no other data.
		"slot 0: found 0 dedupe records, but the stored count is 07":    func(d *faultFixture) { d.corruptDedupeCount(0) },
		`page .* is missing`: func(d *faultFixture) {
			rows := d.rows(d.store, d.like.InverseList(1))
			if len(rows) < 4 {
				d.t.Fatalf("note 1 has %d rows, want a tree with at least 4", len(rows))
			}
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(rows[1][0])) })
		},
		"is orphaned": func(d *faultFixture) {
			key := codec.AppendPageKey(nil, d.like.InverseList(1), edgelist.PageID{Order: edgelist.ByTime, Num: 999})
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(key, rows[len(rows)-1][1])) })
		},
		"pages without a head": func(d *faultFixture) {
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(codec.AppendHeadKey(nil, d.like.InverseList(1)))) })
		},
		"total of outgoing follow edges is too high by 1": func(d *faultFixture) {
			d.deleteList(graph.ListKey{Vertex: graph.Vertex{Type: d.like.From, ID: 5}, Type: d.follow, Dir: graph.Out})
		},
		"marked as a tree": func(d *faultFixture) {
			l := d.like.InverseList(2)
			for shard := range uint32(4) {
				d.write(func(b kv.Batch) {
					graphtest.Must(d.t, b.Set(codec.AppendHeadKey(codec.AppendLocalKey(nil, shard, codec.LocalTree), l), nil))
				})
			}
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			d := newFaultFixture(t)
			corrupt(d)
			r, err := check.Offline(context.Background(), d.store, nil)
			graphtest.Must(t, err)
			expectFinding(t, "store", r, want)

			d.w.open()
			r, err = NewChecker(d.w.g).Check(context.Background(), nil)
			graphtest.Must(t, err)
			expectFinding(t, "graph", r, want)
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
	d := newFaultFixture(t)
	rows := d.rows(d.store, d.like.InverseList(1))
	d.write(func(b kv.Batch) { graphtest.Must(t, b.Set(rows[1][0], []byte("no page"))) })
	d.deleteList(d.like.InverseList(3))
	r, err := check.Offline(context.Background(), d.store, nil)
	graphtest.Must(t, err)
	expectFinding(t, "store", r, "list of incoming like edges of note:1")
	expectFinding(t, "store", r, "note:3: the inverse edge is missing")
	for _, finding := range r.Findings {
		if strings.Contains(finding, "-> note:1:") {
			t.Errorf("unexpected finding for an edge of the corrupt list: %s", finding)
		}
	}
}

// The number of mismatches exceeds the checker's batch size.
func TestCheckCountsAllMismatches(t *testing.T) {
	w := newWorld(t, true, nil)
	like := w.edgeType("like")
	def, _ := w.g.Schema().EdgeTypeByID(like)
	const notes = 1<<14 + 100
	var batch []graph.Mutation
	for i := uint64(1); i <= notes; i++ {
		batch = append(batch, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1, Dst: i, Time: 1})
		if len(batch) == graph.MaxBatch || i == notes {
			w.mutate(batch...)
			batch = nil
		}
	}
	d := &faultFixture{t: t, store: w.state}
	w.close()
	d.deleteList(def.ForwardList(1))
	r, err := check.Offline(context.Background(), d.store, nil)
	graphtest.Must(t, err)
	if r.Faults != notes+1 || len(r.Findings) != 1000 { // One fault is for the shard's total.
		t.Errorf("got %d faults and %d findings, want %d+1 and 1000", r.Faults, len(r.Findings), notes)
	}
}

// Deliveries in flight must not be reported as faults.
func TestCheckDuringWrites(t *testing.T) {
	w := newWorld(t, true, nil)
	like, published := w.edgeType("like"), w.edgeType("published")
	var stop atomic.Bool
	var writers sync.WaitGroup
	for seed := range int64(4) {
		writers.Go(func() {
			rng := rand.New(rand.NewSource(seed))
			for !stop.Load() {
				batch := make([]graph.Mutation, 20)
				for i := range batch {
					batch[i] = graph.Mutation{Op: graph.Op(1 + rng.Intn(3)), Type: like, Src: uint64(1 + rng.Intn(200)), Dst: uint64(1 + rng.Intn(20))}
					if rng.Intn(20) == 0 {
						batch[i].Type = published
					}
				}
				if _, _, err := w.g.Mutate(context.Background(), batch, graph.WaitForward); err != nil {
					t.Errorf("seed %d: %v", seed, err)
					return
				}
			}
		})
	}
	for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); {
		r, err := NewChecker(w.g).Check(context.Background(), nil)
		graphtest.Must(t, err)
		if r.Faults > 0 {
			t.Errorf("got %d faults during concurrent writes: %q", r.Faults, r.Findings)
			break
		}
	}
	stop.Store(true)
	writers.Wait()
	w.check()
}
