package graph

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

func TestSplitRowsUndoesJoin(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	rarely := func() int { return rng.IntN(12) / 11 }
	var joiner RowJoiner
	joined := 0
	for range 2000 {
		rows := make([]Lookup, rng.IntN(8))
		kind := LookupKind(1 + rng.IntN(5))
		for i := range rows {
			q := &rows[i]
			q.Kind = kind + LookupKind(rarely())
			q.List.Vertex = Vertex{Type: VertexType(rarely()), ID: uint64(rarely())}
			q.List.Type = EdgeType(rarely())
			q.List.Dir = Direction(rarely())
			q.Key = "k"[:rarely()]
			q.Metric = Metric(rarely())
			q.Limit = uint8(rarely())
			q.AllVariants = rarely() == 1
			*q.rowID() = rng.Uint64N(3)
		}

		columns := joiner.Join(rows)
		joined += len(rows) - len(columns)
		if got := SplitRows(new(RowJoiner).Join(columns)); len(rows) > 0 && !reflect.DeepEqual(got, rows) {
			t.Fatalf("got %+v, want %+v", got, rows)
		}
		if n := CountRows(columns); n != len(rows) {
			t.Fatalf("the columns have %d rows, want %d", n, len(rows))
		}
	}

	if joined < 500 {
		t.Errorf("only %d rows were joined", joined)
	}
}
