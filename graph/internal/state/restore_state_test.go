package state

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/backup"
)

// Restore commands and the restore row are persisted, so their encodings must not change.
func TestRestoreFormatsMatchGolden(t *testing.T) {
	state := restoreState{phase: graph.RestoreSwitching, id: 1, lastDone: 2, epoch: 3, parts: 4, position: 500, schema: []byte("s"), cursor: []byte("p")}
	waiting := restoreState{phase: graph.RestoreStaged, id: 1, lastActive: 300}
	for _, c := range []struct{ got, want string }{
		{fmt.Sprintf("%x", waiting.encode()), "0202" + "0000000000000001" + "0000000000000000" + "000000" + "0000" + "ac02"},
		{fmt.Sprintf("%x", (&codec.RestoreCommand{Op: codec.RestoreOpStatus, ID: 9}).Encode()), "38000000000000000009"},
		{fmt.Sprintf("%x", (&codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: 9, Position: 300, Schema: []byte("s")}).Encode()), "38010000000000000009ac020173"},
		{fmt.Sprintf("%x", (&codec.RestoreCommand{Op: codec.RestoreOpStage, ID: 9, Part: 300, Last: true, Rows: []byte("r")}).Encode()), "38020000000000000009ac020172"},
		{fmt.Sprintf("%x", (&codec.RestoreCommand{Op: codec.RestoreOpReopen, ID: 9}).Encode()), "3807" + "0000000000000009"},
		{fmt.Sprintf("%x", state.encode()), "0204" + "0000000000000001" + "0000000000000002" + "03" + "04" + "f403" + "0173" + "0170" + "00"},
	} {
		if c.got != c.want {
			t.Errorf("encoding = %s, want %s", c.got, c.want)
		}
	}
	if decoded, err := decodeRestore(state.encode()); err != nil || fmt.Sprint(decoded) != fmt.Sprint(state) {
		t.Errorf("decodeRestore = %+v, %v; want the original state", decoded, err)
	}
}

func FuzzRestore(f *testing.F) {
	var rows backup.Builder
	rows.Add(codec.MarkKey(nil, graph.Vertex{Type: 1, ID: 1}), (&codec.Mark{State: graph.VertexHidden}).Encode())
	f.Add((&codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: 9, Position: 300, Schema: []byte("s")}).Encode()[1:])
	f.Add((&codec.RestoreCommand{Op: codec.RestoreOpStage, ID: 9, Part: 300, Last: true, Rows: rows.Content}).Encode()[1:])
	f.Add((&restoreState{phase: graph.RestoreSwitching, id: 1, schema: []byte("s")}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := codec.DecodeRestoreCommand(b); err == nil {
			if again, err := codec.DecodeRestoreCommand(c.Encode()[1:]); err != nil || fmt.Sprint(again) != fmt.Sprint(c) {
				t.Fatalf("round trip of %+v = %+v, %v", c, again, err)
			}
		}
		if r, err := decodeRestore(b); err == nil {
			if _, err := decodeRestore(r.encode()); err != nil {
				t.Fatal(err)
			}
		}
	})
}
