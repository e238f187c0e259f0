package migrate

import (
	"math/rand/v2"
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestRepairMutation(t *testing.T) {
	id := edgeID{0, "1", "2"}
	v := &verifier{types: []comparedType{{name: "like"}}, seenInSource: map[edgeID]bool{}}
	row := func() *sourceEdge {
		return &sourceEdge{edgeRecord{edgeID: id, properties: 1}, &lianav1.Mutation{Op: lianav1.MutationOp_ADD, Time: 9, Properties: map[string]string{"a": "new"}}}
	}
	stored := &lianav1.Edge{Time: 5, Properties: map[string]string{"a": "old"}}
	if m := v.repairMutation(id, row(), stored); m.Op != lianav1.MutationOp_UPDATE || m.Time != 5 || m.Properties["a"] != "new" {
		t.Errorf("got %v, want an update with the source's properties and Liana's time", m)
	}
	if m := v.repairMutation(id, row(), nil); m.Op != lianav1.MutationOp_ADD || m.Time != 9 {
		t.Errorf("missing edge: got %v, want an add", m)
	}
	if m := v.repairMutation(id, nil, stored); m.Op != lianav1.MutationOp_DELETE {
		t.Errorf("extra edge: got %v, want a delete", m)
	}
	if v.seenInSource[id] = true; v.repairMutation(id, nil, stored) != nil {
		t.Error("got a repair for an edge that was seen in the source, want none")
	}
}

// The sorter returns one record per edge, in order, however the input is split into runs.
func TestEdgeSorter(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 3))
	for _, last := range []bool{false, true} {
		s := &edgeSorter{dir: t.TempDir()}
		defer s.close()
		want := map[edgeID]int64{}
		for i := range 3000 {
			f := edgeRecord{edgeID: edgeID{rng.IntN(2), lianav1.FormatID(rng.Uint64N(40)), strings.Repeat("x", 256-rng.IntN(40))}, time: int64(i)}
			if _, known := want[f.edgeID]; !known || last {
				want[f.edgeID] = f.time
			}
			if err := s.add(f); err != nil {
				t.Fatal(err)
			}
			if rng.IntN(500) == 0 {
				if err := s.spill(); err != nil {
					t.Fatal(err)
				}
			}
		}
		m, err := s.sorted(last)
		if err != nil {
			t.Fatal(err)
		}
		var before edgeRecord
		for f, err := m.next(); err == nil; f, err = m.next() {
			if before.edgeID.compare(f.edgeID) > 0 || want[f.edgeID] != f.time {
				t.Fatalf("%+v after %+v, want time %d", f, before, want[f.edgeID])
			}
			delete(want, f.edgeID)
			before = f
		}
		if len(want) > 0 {
			t.Errorf("%d edges are missing", len(want))
		}
	}
}
