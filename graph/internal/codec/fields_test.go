package codec

import (
	"errors"
	"reflect"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

func TestFieldEncodingRoundTripsAndRejectsOtherLengths(t *testing.T) {
	type all struct {
		Small  byte
		Signed int64
		Flag   bool
		Text   string
		Bytes  []byte
		Array  [2]uint16
		Nested []graph.Vertex
		Keys   [][]byte
	}
	want := &all{
		200, -3, true, "t", []byte{1, 2}, [2]uint16{3, 65535}, []graph.Vertex{{Type: 1, ID: 1 << 63}, {}},
		[][]byte{{4}},
	}
	row := encode(7, want)
	got, err := decodeRow[*all](7, row)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v and error %v, want %+v", got, err, want)
	}
	malformed := [][]byte{encode(8, want), append(encode(7, want), 0)}
	for n := range row {
		malformed = append(malformed, row[:n])
	}
	for _, b := range malformed {
		if _, err := decodeRow[*all](7, b); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("decoding %x: got error %v, want corruption", b, err)
		}
	}
}

func decodeError[T any](v any) error {
	_, err := Decode[T](encode(0, v)[1:])
	return err
}

func TestDecodeRejectsInvalidValues(t *testing.T) {
	for name, err := range map[string]error{
		"integer overflow":   decodeError[graph.EdgeType](uint64(1 << 16)),
		"slot":               decodeError[Split](Split{At: graph.NumSlots}),
		"huge count":         decodeError[[]graph.EdgeName](uint64(1 << 40)),
		"vertex operation":   decodeError[MarkCommand](MarkCommand{Op: 99}),
		"forward list":       decodeError[ClearList](ClearList{graph.ListKey{Dir: graph.Out}}),
		"free-form counter":  decodeError[Adjustment](Adjustment{Counter: graph.CounterRef{Key: "k"}}),
		"checkpoint":         decodeError[Checkpoint](Checkpoint(0)),
		"negative age":       decodeError[SetRetention](SetRetention{graph.Retention{Age: -1}}),
		"upload kind":        decodeError[UploadCommand](UploadCommand{}),
		"upload phase":       decodeError[UploadState](UploadState{Upload: graph.Upload{Phase: 99}}),
		"totals of a parent": decodeError[*Lineage](Lineage{Base: Totals{{Type: 2}, {Type: 1}}}),
	} {
		if !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: got error %v, want corruption", name, err)
		}
	}
}
