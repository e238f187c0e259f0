package restore

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

func TestReplayErasesStringIDsOnlyInTime(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(
		"{vertices: [{name: tag, id: 9, ids: string}], edges: [{name: implies, id: 9, from: tag, to: tag}]}"))
	graphtest.Must(t, err)
	schema.Version = 5

	changes := []change{stateChange(onTime, codec.AppendLocalKey(nil, 0, codec.LocalSchema), schema.Encode())}
	erasedInTime, erasedLate := graph.Vertex{Type: 9, ID: onTime}, graph.Vertex{Type: 9, ID: late}
	for _, v := range []graph.Vertex{erasedInTime, erasedLate} {
		key, at := codec.StringIDKey(v), int64(v.ID)
		changes = append(changes,
			stateChange(onTime, key, []byte("go")),
			stateChange(at, key, []byte(codec.RetiredStringID("go", at))),
			stateChange(at, key, []byte(codec.ErasedStringID("go"))))
	}

	store := replay(t, changes...)
	wants := map[graph.Vertex]codec.StringIDRow{erasedInTime: codec.ErasedStringID("go"), erasedLate: "go"}
	for v, want := range wants {
		if got, err := codec.ReadStringIDRow(store, v); err != nil || got != want {
			t.Errorf("row of %v = %q, %v; want %q", v, got, err, want)
		}
	}
}
