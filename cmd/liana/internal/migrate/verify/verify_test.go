package verify

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/extsort"
)

func TestRepairOfTypeWithConflictsIsNoUpdate(t *testing.T) {
	id := edgeID{0, "1", "2"}
	v := &verifier{types: []comparedType{{name: "like"}}}
	v.types[0].def.ConflictWindow = time.Hour

	m := v.repairMutation(id, &edgeRecord{edgeID: id, time: 9}, &lianav1.Edge{Time: 5})
	var plan RepairPlan
	plan.add([]mismatch{{repair: m}})
	if m.Op != lianav1.MutationOp_UPSERT || plan != (RepairPlan{Update: 1}) {
		t.Errorf("got %v and the plan %+v, want an upsert that counts as an update", m, plan)
	}
}

func TestRepairMutation(t *testing.T) {
	id := edgeID{0, "1", "2"}
	v := &verifier{types: []comparedType{{name: "like", properties: true}}}
	v.defaultTime = 9
	props, _ := graph.EncodeProps(map[string]string{"a": "new"})
	row := func() *edgeRecord { return &edgeRecord{edgeID: id, time: 9, props: string(props)} }
	stored := &lianav1.Edge{Time: 5, Properties: map[string]string{"a": "old"}}
	if m := v.repairMutation(id, row(), stored); m.Op != lianav1.MutationOp_UPDATE || m.Time != 5 ||
		m.Properties["a"] != "new" {
		t.Errorf("got %v, want an update with the source's properties and Liana's time", m)
	}
	bare := &edgeRecord{edgeID: id, time: 9}
	if m := v.repairMutation(id, bare, stored); !slices.Contains(m.UpdateMask, lianav1.EdgeField_ALL_FIELDS) {
		t.Errorf("row without properties: got %v, want an update that removes those in Liana", m)
	}
	if m := v.repairMutation(id, row(), nil); m.Op != lianav1.MutationOp_ADD || m.Time != 9 {
		t.Errorf("missing edge: got %v, want an add", m)
	}
	if m := v.repairMutation(id, nil, stored); m.Op != lianav1.MutationOp_DELETE {
		t.Errorf("extra edge: got %v, want a delete", m)
	}
	v.batch = map[edgeID]*edgeState{id: {hasRow: true, unfindable: true}}
	if v.repairMutation(id, nil, stored) != nil {
		t.Error("got a repair for an edge whose row cannot be looked up, want none")
	}
	v.batch[id].unfindable = false
	if m := v.repairMutation(id, nil, stored); m.GetOp() != lianav1.MutationOp_DELETE {
		t.Errorf("edge whose row has been deleted since the scan: got %v, want a delete", m)
	}
}

// The join returns each edge once, however the input is split into runs. IDs such as "7" and "07" have
// the same sort key.
func TestEdgeJoin(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 3))
	for _, last := range []bool{false, true} {
		join := edgeJoin{Sorter: extsort.New(t.TempDir(), 100_000)}
		defer join.Reset()
		want := map[edgeID][2]*edgeRecord{}
		for i := range 3000 {
			src := strings.Repeat("0", rng.IntN(2)) + lianav1.FormatID(rng.Uint64N(40))
			id := edgeID{rng.IntN(2), src, strings.Repeat("x", 256-rng.IntN(10))}
			r := edgeRecord{
				edgeID:     id,
				time:       int64(-i),
				props:      lianav1.FormatID(rng.Uint64()),
				table:      datasource.TableNumber(300 + len(src)),
				unfindable: src[0] == '0',
			}
			side, sides := rng.IntN(2), want[r.edgeID]
			if sides[side] == nil || last || side == storedSide {
				sides[side] = &r
			}
			want[r.edgeID] = sides
			if err := join.add(byte(side), r); err != nil {
				t.Fatal(err)
			}
		}
		var before []uint64
		v := &verifier{types: make([]comparedType, 2)}
		if last {
			v.opts.Duplicates = "last"
		}
		err := join.each(v.merge, func(p edgePair) error {
			key := []uint64{uint64(p.typeIndex), sortWord(p.src)}
			if slices.Compare(before, key) > 0 || !reflect.DeepEqual(p.sides, want[p.edgeID]) {
				t.Fatalf("got %+v after key %d, want %+v", p, before, want[p.edgeID])
			}
			delete(want, p.edgeID)
			before = key
			return nil
		})
		if err != nil || len(want) > 0 {
			t.Errorf("got error %v and %d missing edges", err, len(want))
		}
	}
}
