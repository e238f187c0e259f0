package store

import (
	"context"
	"encoding/binary"
	"math/rand"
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

// damaged is a store whose graph is closed, and another like it that differs in
// what a test puts from there into the first.
type damaged struct {
	t           *testing.T
	w           *world // whose state is store
	store, twin kv.Store
	like        *graph.EdgeTypeDef
	follow      graph.EdgeType
}

func (d *damaged) rows(from kv.Store, l graph.ListKey) [][2][]byte {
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

func (d *damaged) write(change func(b kv.Batch)) {
	b := d.store.NewBatch()
	change(b)
	graphtest.Must(d.t, b.Commit(false))
	graphtest.Must(d.t, b.Close())
}

// lose removes a list.
func (d *damaged) lose(l graph.ListKey) {
	rows := d.rows(d.store, l)
	if len(rows) == 0 {
		d.t.Fatalf("list %v is not there", l)
	}
	d.write(func(b kv.Batch) {
		for _, r := range rows {
			graphtest.Must(d.t, b.Delete(r[0]))
		}
	})
}

// exchange puts a list as the twin has it.
func (d *damaged) exchange(l graph.ListKey) {
	d.lose(l)
	d.write(func(b kv.Batch) {
		for _, r := range d.rows(d.twin, l) {
			graphtest.Must(d.t, b.Set(r[0], r[1]))
		}
	})
}

func (d *damaged) counterKey() []byte {
	return codec.AppendCounterKey(nil, &graph.CounterRef{Vertex: graph.Vertex{Type: d.like.From, ID: author}, Metric: 1})
}

// answersIn has a slot count answers to requests that it does not have.
func (d *damaged) answersIn(slot uint16) {
	const answers = 4 // the kind of the row
	key := append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, slot), codec.TypeDedupe), answers)
	d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(key, []byte{7})) })
}

const (
	fan    = 100 // of note 1, whose list is a tree
	author = 900
)

func damagedStore(t *testing.T) *damaged {
	small := edgelist.DefaultOptions()
	small.SplitEntries, small.MaxChildren, small.MaxDeltas = 8, 5, 4
	d := &damaged{t: t}
	build := func(late int64, props string) *world {
		w := newWorld(t, true, func(c *Config) { c.Lists = small })
		like := w.edgeType("like")
		d.like, _ = w.g.Schema().EdgeTypeByID(like)
		d.follow = w.edgeType("follow")
		for i := uint64(1); i <= fan; i++ {
			w.add(like, i, 1, int64(i))
		}
		w.add(like, 7, 2, 100+late)
		encoded, err := graph.EncodeProps(map[string]string{"k": props})
		graphtest.Must(t, err)
		w.mutate(graph.Mutation{Op: graph.OpAdd, Type: like, Src: 7, Dst: 3, Time: 100, Props: encoded})
		for i := range late + 1 {
			w.add(like, 8, 4+uint64(i), 100)
		}
		for _, note := range []uint64{1, 3, 5} {
			w.add(w.edgeType("published"), author, note, 100)
		}
		w.add(d.follow, 5, 5, 100)
		awaitStreams(t, w.g)
		w.check() // and all is cut
		w.close()
		return w
	}
	d.w = build(0, "here")
	d.store, d.twin = d.w.state, build(1, "there").state
	return d
}

// TestCheckFindsWhatIsWrong plants each kind of fault, and looks for it in a store
// and in the graph that runs on it.
func TestCheckFindsWhatIsWrong(t *testing.T) {
	for want, damage := range map[string]func(d *damaged){
		"2:2 (in), peer 7: the other end lacks it":  func(d *damaged) { d.lose(d.like.ForwardList(7)) },
		"1:7 (out), peer 2: the other end lacks it": func(d *damaged) { d.lose(d.like.InverseList(2)) },
		"time 100 here, 101 at the other end":       func(d *damaged) { d.exchange(d.like.InverseList(2)) },
		"other properties at the other end":         func(d *damaged) { d.exchange(d.like.InverseList(3)) },
		"peer 5: the other end lacks it":            func(d *damaged) { d.exchange(d.like.ForwardList(8)) },
		"derived counter is 102, the sum 101": func(d *damaged) {
			key := d.counterKey()
			row, err := d.twin.Get(nil, key)
			graphtest.Must(d.t, err)
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(key, row)) })
		},
		"counter row": func(d *damaged) {
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(d.counterKey(), []byte("no row"))) })
		},
		"slot 4095: found 0 dedupe records, but the stored count is 07": func(d *damaged) { d.answersIn(graph.NumSlots - 1) }, // no other data is there
		"slot 0: found 0 dedupe records, but the stored count is 07":    func(d *damaged) { d.answersIn(0) },
		"is missing": func(d *damaged) {
			rows := d.rows(d.store, d.like.InverseList(1))
			if len(rows) < 4 {
				d.t.Fatalf("note 1 has %d rows, not a tree", len(rows))
			}
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(rows[1][0])) })
		},
		"is orphaned": func(d *damaged) {
			key := codec.AppendPageKey(nil, d.like.InverseList(1), edgelist.PageID{Order: edgelist.ByTime, Num: 999})
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(key, rows[len(rows)-1][1])) })
		},
		"pages without a head": func(d *damaged) {
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(codec.AppendHeadKey(nil, d.like.InverseList(1)))) })
		},
		"OUT and": func(d *damaged) {
			d.lose(graph.ListKey{Vertex: graph.Vertex{Type: d.like.From, ID: 5}, Type: d.follow, Dir: graph.Out})
		},
		"noted as such": func(d *damaged) {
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
			d := damagedStore(t)
			damage(d)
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
	if r.Faults == 0 || !strings.Contains(strings.Join(r.Findings, "\n"), want) {
		t.Errorf("%s: %q was expected, found %d: %q", where, want, r.Faults, r.Findings)
	}
}

// TestCheckTellsADamagedListOnce: the edges of a list that cannot be read are not
// told one by one, and the check goes on to its end.
func TestCheckTellsADamagedListOnce(t *testing.T) {
	d := damagedStore(t)
	rows := d.rows(d.store, d.like.InverseList(1))
	d.write(func(b kv.Batch) { graphtest.Must(t, b.Set(rows[1][0], []byte("no page"))) })
	d.lose(d.like.InverseList(3))
	r, err := check.Offline(context.Background(), d.store, nil)
	graphtest.Must(t, err)
	expectFinding(t, "store", r, "list ")
	expectFinding(t, "store", r, "peer 3: the other end lacks it")
	for _, finding := range r.Findings {
		if strings.Contains(finding, "peer 1:") {
			t.Errorf("an edge of the damaged list is told: %s", finding)
		}
	}
}

// TestCheckOfAStoreInWhichNothingAgrees has more doubts than wait at once.
func TestCheckOfAStoreInWhichNothingAgrees(t *testing.T) {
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
	d := &damaged{t: t, store: w.state}
	w.close()
	d.lose(def.ForwardList(1))
	r, err := check.Offline(context.Background(), d.store, nil)
	graphtest.Must(t, err)
	if r.Faults != notes+1 || len(r.Findings) != 1000 { // each edge, and the shard's total
		t.Errorf("%d faults, %d told; %d edges lack an end", r.Faults, len(r.Findings), notes)
	}
}

// TestCheckBesideWrites: nothing that is merely on its way is a fault.
func TestCheckBesideWrites(t *testing.T) {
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
			t.Errorf("beside writes: %d faults: %q", r.Faults, r.Findings)
			break
		}
	}
	stop.Store(true)
	writers.Wait()
	w.check()
}
