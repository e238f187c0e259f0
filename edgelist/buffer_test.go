package edgelist

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// encodedHead is a source that decodes a small list into a Buffer, as a cache does.
type encodedHead struct {
	buf     *Buffer
	encoded []byte // nil if the list does not exist
}

func (s *encodedHead) Page(PageID) (*Page, error) {
	if s.encoded == nil {
		return nil, nil
	}
	return s.buf.DecodePage(append(s.buf.Space(), s.encoded...))
}

func headWith(t *testing.T, base *Page, ids []uint64) *Page {
	t.Helper()
	var edges []Edge
	for _, id := range ids {
		edges = append(edges, Edge{Neighbor: id, Time: 1})
	}

	head, err := WithInserts(base, 1, edges)
	if err != nil {
		t.Fatal(err)
	}
	return head
}

func TestBufferOpensOneListAfterAnother(t *testing.T) {
	var buf Buffer
	src := &encodedHead{buf: &buf}
	for _, ids := range [][]uint64{{3, 5, 8}, nil, {5}} {
		src.encoded = nil
		if ids != nil {
			src.encoded = new(Encoder).EncodeSmall(headWith(t, nil, ids), SmallListBytes)
		}

		var list *List
		var err error
		if allocs := testing.AllocsPerRun(3, func() { list, err = buf.Open(src) }); err != nil || allocs > 0 {
			t.Fatalf("Open returned %v after %v allocations", err, allocs)
		}
		for id := range uint64(10) {
			if has, err := list.Has(id); err != nil || has != slices.Contains(ids, id) {
				t.Errorf("in the list %v, Has(%d) returned %t and %v", ids, id, has, err)
			}
		}
		if ids != nil && !buf.HoldsEdges() {
			t.Errorf("the buffer does not admit to holding the list %v", ids)
		}
	}
}

func TestCandidatesIncludeEveryNeighborAndFewOthers(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	ids := make([]uint64, 200)
	for i := range ids {
		ids[i] = rng.Uint64() >> 2
	}

	// The first 10 IDs are stored, and the next 10 are changes that have not been merged yet.
	stored, err := DecodePage(new(Encoder).EncodeSmall(headWith(t, nil, ids[:10]), SmallListBytes))
	if err != nil {
		t.Fatal(err)
	}
	list := &List{head: headWith(t, stored, ids[10:20])}

	got := slices.Collect(list.Candidates(ids))
	if len(got) < 20 || got[19] != 19 || len(got) > 40 {
		t.Errorf("the candidates are %v, want 0 to 19 and few others", got)
	}
}

func TestLabelTableIsEmptyAfterReset(t *testing.T) {
	var table LabelTable
	for _, labels := range []string{"abc", "cxa", "abcdefghijk", "kb"} {
		table.Reset()
		for range 2 {
			for want, label := range []byte(labels) {
				if got := table.Add([]byte{label}); got != want || table.Labels()[got] != string(label) {
					t.Fatalf("among %q, the label %c has the number %d in %q", labels, label, got, table.Labels())
				}
			}
		}
		if got := table.Labels(); len(got) != len(labels) {
			t.Errorf("after adding %q, the table has %q", labels, got)
		}
	}
}
