package check

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// What a derived counter sums lies in many shards and comes to it by the streams between
// them, so some of it is always on its way. Whether the counter is right can be said all the
// same, beside any load. Its shard tells the value and, of the same view, how far it has
// received from each of the others. Views of these that are taken later tell what their
// lists give to the counter now, and take back what they have sent since.
//
// To find the counters that are in question, each shard adds what its vertices give to each
// counter, and takes away the counters that it has. Together that is nothing, but for those
// that are wrong or on the way.

// DerivedPart is what a shard knows of a derived counter.
type DerivedPart struct {
	Owner  graph.Vertex
	Metric graph.Metric
	Sum    int64 // of what lies in the shard
	Value  int64 // of the counter, where that lies in the shard
}

// DerivedRequest asks a shard for what it knows of derived counters.
type DerivedRequest struct {
	Shard   uint32
	Seed    uint64
	Buckets []uint32 // the counters are of sums with these numbers
	// Outgoing asks for what the shard gives to the counters of others, as each of these had
	// received it: Received is how far, by shard. Else its own counters are asked for.
	Outgoing bool
	Received map[uint32]uint64
}

// DerivedParts are parts as one view shows them.
type DerivedParts struct {
	Parts    []DerivedPart
	Received map[uint32]uint64 // how far the shard had received from others
	Slots    int               // that the shard owned
	// Retry: what was sent since is not known any more, or not yet by this replica, and there
	// are no parts. To be asked for anew, from the beginning.
	Retry bool
}

// DerivedFault is a derived counter that is not the sum it stands for.
type DerivedFault struct {
	Owner      graph.Vertex
	Metric     graph.Metric
	Sum, Value int64
}

func (f *DerivedFault) String() string {
	return fmt.Sprintf("vertex %v, metric %d: derived counter is %d, the sum %d", f.Owner, f.Metric, f.Value, f.Sum)
}

const (
	derivedTries = 20 // looks at derived counters
	derivedPause = 20 * time.Millisecond
	// maxSuspects bounds the sums that one check looks into. The next has others, as its seed
	// is another.
	maxSuspects = 4096
	// derivedSlow is how long a look may take whose answers are out of date when it ends.
	derivedSlow = 2 * time.Second
)

// ProveDerived returns the derived counters of the numbered sums that are wrong. What a
// shard knows is asked for by ask. A counter is wrong where it lacks the same in two looks:
// the first may have met slots on their way to another shard. settled is false where the
// shards could not say.
func ProveDerived(ctx context.Context, shards []uint32, seed uint64, sums []uint32, ask func(DerivedRequest) (*DerivedParts, error)) (wrong []DerivedFault, settled bool, err error) {
	var last map[derivedRef]DerivedFault
	sums = sums[:min(len(sums), maxSuspects)]
	for range derivedTries {
		begun := time.Now()
		now, late, err := lookAtDerived(shards, seed, sums, ask)
		switch {
		case err != nil:
			return nil, false, err
		case !late && len(now) == 0:
			return nil, true, nil
		case !late && last != nil:
			for ref, f := range now { // any order: sorted below
				if was, ok := last[ref]; ok && was.Value-was.Sum == f.Value-f.Sum {
					wrong = append(wrong, f)
				}
			}
			slices.SortFunc(wrong, func(a, b DerivedFault) int {
				return cmpVertex(a.Owner, b.Owner, int(a.Metric)-int(b.Metric))
			})
			return wrong, true, nil
		case !late:
			last = now
		case time.Since(begun) > derivedSlow:
			return nil, false, nil // the others will not be quicker
		}
		if err := wait.Sleep(ctx, derivedPause); err != nil {
			return nil, false, err
		}
	}
	return nil, false, nil
}

// cmpVertex orders vertices as their keys are, and the same by then.
func cmpVertex(a, b graph.Vertex, then int) int {
	if c := codec.PrefixOf(a).Compare(codec.PrefixOf(b)); c != 0 {
		return c
	}
	return then
}

// lookAtDerived returns the counters that differ from their sums. late: a shard could not
// say.
func lookAtDerived(shards []uint32, seed uint64, sums []uint32, ask func(DerivedRequest) (*DerivedParts, error)) (map[derivedRef]DerivedFault, bool, error) {
	found := map[derivedRef]DerivedFault{}
	add := func(parts []DerivedPart) {
		for _, p := range parts {
			ref := derivedRef{p.Owner, p.Metric}
			f := found[ref]
			found[ref] = DerivedFault{p.Owner, p.Metric, f.Sum + p.Sum, f.Value + p.Value}
		}
	}
	received := map[uint32]map[uint32]uint64{} // by sender and receiver
	slots, given := 0, 0
	for _, id := range shards {
		own, err := ask(DerivedRequest{Shard: id, Seed: seed, Buckets: sums})
		if err != nil || own.Retry {
			return nil, true, err
		}
		slots += own.Slots
		add(own.Parts)
		for _, from := range shards {
			if received[from] == nil {
				received[from] = map[uint32]uint64{}
			}
			received[from][id] = own.Received[from]
		}
	}
	for _, id := range shards {
		others, err := ask(DerivedRequest{Shard: id, Seed: seed, Buckets: sums, Outgoing: true, Received: received[id]})
		if err != nil || others.Retry {
			return nil, true, err
		}
		given += others.Slots
		add(others.Parts)
	}
	if slots != graph.NumSlots || given != graph.NumSlots {
		return nil, true, nil // a shard was split meanwhile, and its child not asked
	}
	for ref, f := range found {
		if f.Value == f.Sum {
			delete(found, ref)
		}
	}
	return found, false, nil
}

// SumDerived returns sums over what this node's replica of a shard knows of derived
// counters. Those of all shards, by the same seed, add up to 0 but for counters that are
// in question.
func (g *Checker) SumDerived(ctx context.Context, id uint32, seed uint64) ([]uint64, error) {
	v, err := g.acquire(id)
	if err != nil {
		return nil, err
	}
	defer v.Release()
	sums := newDerivedBuckets(seed)
	return sums.sums, eachDerived(ctx, v, sums.add)
}

// FindDerived returns what this node's replica of a shard knows of derived counters, of
// MaxFoundEnds at most.
func (g *Checker) FindDerived(ctx context.Context, want DerivedRequest) (*DerivedParts, error) {
	v, err := g.acquire(want.Shard)
	if err != nil {
		return nil, err
	}
	defer v.Release()
	return findDerived(ctx, v, want)
}

func findDerived(ctx context.Context, v *view.View, want DerivedRequest) (*DerivedParts, error) {
	out := &DerivedParts{}
	var err error
	if out.Received, err = readReceived(v); err != nil {
		return nil, err
	}
	f := derivedFinder{want: want, v: v, wanted: make([]bool, checkBuckets), at: map[derivedRef]int{}}
	for _, n := range want.Buckets {
		f.wanted[n%checkBuckets] = true
	}
	if v.Descriptor != nil {
		out.Slots = int(v.Descriptor.Last-v.Descriptor.First) + 1
	}
	if want.Outgoing {
		if out.Retry, err = f.takeBack(); out.Retry || err != nil {
			return out, err
		}
	}
	if err := eachDerived(ctx, v, f.add); err != nil {
		return nil, err
	}
	if out.Retry = f.full; !out.Retry {
		out.Parts = f.parts
	}
	return out, nil
}

// derivedFinder gathers the parts that are asked for.
type derivedFinder struct {
	want   DerivedRequest
	v      *view.View
	wanted []bool // by number of a sum
	parts  []DerivedPart
	at     map[derivedRef]int // 1 + its place in parts
	full   bool               // there were more
}

type derivedRef struct {
	owner  graph.Vertex
	metric graph.Metric
}

func (f *derivedFinder) add(p DerivedPart) {
	ref := derivedRef{p.Owner, p.Metric}
	if !f.wanted[p.hash(f.want.Seed)%checkBuckets] || f.v.Descriptor.Owns(graph.SlotOf(p.Owner)) == f.want.Outgoing {
		return
	}
	if f.at[ref] == 0 && len(f.parts) == MaxFoundEnds {
		f.full = true
		return
	}
	if f.at[ref] == 0 {
		f.parts = append(f.parts, DerivedPart{Owner: p.Owner, Metric: p.Metric})
		f.at[ref] = len(f.parts)
	}
	known := &f.parts[f.at[ref]-1]
	known.Sum, known.Value = known.Sum+p.Sum, known.Value+p.Value
}

// takeBack takes away what was sent to other shards past what they had received.
func (f *derivedFinder) takeBack() (late bool, err error) {
	trimmed, err := streamRows(f.v, codec.LocalStreamOut, func(s *codec.Stream, row []byte) (uint64, error) { err := s.DecodeOutgoing(row); return s.Trimmed, err })
	if err != nil {
		return false, err
	}
	for to, past := range f.want.Received { // any order: a sum
		if past < trimmed[to] || past > f.v.Position {
			return true, nil
		}
		if err := f.takeBackFrom(to, past); err != nil {
			return false, fmt.Errorf("shard %d: outbox to %d: %w", f.want.Shard, to, err)
		}
	}
	return false, nil
}

func (f *derivedFinder) takeBackFrom(to uint32, past uint64) (err error) {
	it, err := f.v.Snapshot.NewIter(kv.Span{Lower: codec.OutboxKey(nil, f.want.Shard, to, past+1), Upper: codec.OutboxKey(nil, f.want.Shard, to+1, 0)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.Value()
		if err != nil {
			return err
		}
		r := codec.ReadRow(row)
		for r.Next() {
			if r.Rec.Kind == codec.RecDerived && r.Rec.Pos > past {
				f.add(DerivedPart{Owner: r.Rec.List.Vertex, Metric: r.Rec.Metric, Sum: -r.Rec.Value})
			}
		}
		if err := r.Err(); err != nil {
			return err
		}
	}
	return it.Error()
}

// derivedBuckets are sums over parts of derived counters, by a hash of their names.
type derivedBuckets struct {
	seed uint64
	sums []uint64
}

func newDerivedBuckets(seed uint64) *derivedBuckets {
	return &derivedBuckets{seed: seed, sums: make([]uint64, checkBuckets)}
}

func (s *derivedBuckets) add(p DerivedPart) {
	h := p.hash(s.seed)
	s.sums[h%checkBuckets] += (h | 1) * uint64(p.Sum-p.Value)
}

func (p *DerivedPart) hash(seed uint64) uint64 {
	var b [8 + 8 + 8]byte
	binary.LittleEndian.PutUint64(b[:], seed)
	binary.LittleEndian.PutUint64(b[8:], uint64(p.Owner.Type)<<16|uint64(p.Metric))
	binary.LittleEndian.PutUint64(b[16:], p.Owner.ID)
	return xxhash.Sum64(b[:])
}

// eachDerived calls do with what the lists and counters of the view's shard say of
// derived counters, each by itself.
func eachDerived(ctx context.Context, v *view.View, do func(DerivedPart)) error {
	if v.Schema == nil || v.Descriptor == nil {
		return nil
	}
	return v.Scan(ctx, func(r *view.StoredRow) error { return derivedOf(ctx, v, r, do) })
}

// derivedOf tells what a row says of derived counters.
func derivedOf(ctx context.Context, v *view.View, r *view.StoredRow, do func(DerivedPart)) error {
	switch {
	case r.Kind == codec.FamilyCounter && r.Owner.Type <= graph.MaxTypeID:
		row, err := counter.ParseRow(r.Value)
		if err != nil {
			return nil // the check of the row tells
		}
		for _, d := range v.Schema.DerivedCounters() {
			if d.Vertex != r.Owner.Type {
				continue
			}
			if n := row.Get(uint16(d.Metric)-1, v.Now).Value; n != 0 {
				do(DerivedPart{Owner: r.Owner, Metric: d.Metric, Value: n})
			}
		}
	case r.Kind == codec.FamilyList && r.List.Dir == graph.In:
		for _, d := range v.Schema.DerivedByOver(r.List.Type) {
			if err := derivedPartsOf(ctx, v, r.List, d, do); err != nil {
				return err
			}
		}
	}
	return nil
}

// derivedPartsOf tells what the vertex of a list of owners gives to each of these.
func derivedPartsOf(ctx context.Context, v *view.View, owners graph.ListKey, d *graph.Derived, do func(DerivedPart)) error {
	if !v.Backfills.Includes(d, owners.Vertex) {
		return nil
	}
	counted := owners
	counted.Type = d.Sum
	sum, err := edgelist.Open(&codec.UncachedSource{Key: counted, Rows: v.Snapshot})
	if err != nil {
		return fmt.Errorf("list %v: %w", counted, err)
	}
	if sum.Count() == 0 {
		return nil
	}
	list, err := edgelist.Open(&codec.UncachedSource{Key: owners, Rows: v.Snapshot})
	if err != nil {
		return fmt.Errorf("list %v: %w", owners, err)
	}
	return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		do(DerivedPart{Owner: graph.Vertex{Type: d.Vertex, ID: e.Peer}, Metric: d.Metric, Sum: int64(sum.Count())})
		return nil
	})
}
