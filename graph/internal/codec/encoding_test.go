package codec

import (
	"encoding/binary"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

func rowOf(records ...Record) []byte {
	w := RowWriter{ChangeLog: true}
	for i := range records {
		w.Add(&records[i])
	}
	return w.Buf
}

func rowError(row []byte) error { return ForEachRecordAfter(0, row, func(*Record) {}) }

func mutationError(b []byte) error {
	d := wire.Decoder{Rest: b}
	DecodeMutation(&d)
	return d.Finish()
}

// withUvarint returns a copy of b in which v replaces the byte at the given offset.
func withUvarint(b []byte, offset int, v uint64) []byte {
	return slices.Concat(b[:offset], binary.AppendUvarint(nil, v), b[offset+1:])
}

// headOffset is the offset of the first record in the result of rowOf.
const headOffset = 3

func TestDecodersRejectUnknownFlags(t *testing.T) {
	for name, c := range map[string]struct {
		valid  []byte
		offset int // of the flags
		known  uint64
		decode func([]byte) error
	}{
		"edge record":    {rowOf(Record{Kind: RecAdd, Newest: true}), headOffset + 1, bodyFlags[edgeBody], rowError},
		"counter record": {rowOf(Record{Kind: RecCounter, Key: "k"}), headOffset + 1, bodyFlags[valueBody], rowError},
		"mutation": {
			appendMutation(nil, &graph.Mutation{Op: graph.OpAdd}), 1, mutationFlagsEnd - 1, mutationError,
		},
		"mutation effect": {new(MutationEffect).Append(nil), 1, effectFlagsEnd - 1, func(b []byte) error {
			_, err := DecodeMutationEffect(b)
			return err
		}},
		"edit effect": {new(EditEffect).Append(nil), 1, editEffectFlagsEnd - 1, func(b []byte) error {
			_, err := DecodeEditEffect(b)
			return err
		}},
	} {
		if err := c.decode(c.valid); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for flag := uint64(1); flag != 0; flag <<= 1 {
			err := c.decode(withUvarint(c.valid, c.offset, uint64(c.valid[c.offset])|flag))
			if flag&c.known == 0 && !errors.Is(err, kv.ErrCorruption) {
				t.Errorf("%s with flag %#x: got error %v, want corruption", name, flag, err)
			}
		}
	}
}

func TestDecodersRejectUnknownKindsAndAttributes(t *testing.T) {
	add := rowOf(Record{Kind: RecAdd})
	props := []byte{0, 0x40}
	_, readErr := graph.DecodeAttributes(props)
	for name, err := range map[string]error{
		"kind 0":                 rowError(withUvarint(add, headOffset, 0)),
		"kind 200":               rowError(withUvarint(add, headOffset, 200<<headKindShift)),
		"kind that wraps around": rowError(withUvarint(add, headOffset, (256+uint64(RecAdd))<<headKindShift)),
		"cause":                  rowError(rowOf(Record{Kind: RecAdd, Cause: 100})),
		"attribute in a record":  rowError(rowOf(Record{Kind: RecAdd, Props: props})),
		"old attribute":          rowError(rowOf(Record{Kind: RecUpdate, OldProps: props})),
		"attribute in a write":   mutationError(appendMutation(nil, &graph.Mutation{Op: graph.OpAdd, Props: props})),
		"attribute in a read":    readErr,
	} {
		if !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: got error %v, want corruption", name, err)
		}
	}
}

func TestRecordFlagsAreIndependent(t *testing.T) {
	for bits := range 8 {
		edge := Record{Kind: RecDelete, Newest: bits&1 != 0, Cause: graph.Cause(bits & 2)}
		value := Record{Kind: RecCounter, Deleted: bits&1 != 0, ExpireAt: int64(bits & 2)}
		if bits&4 != 0 {
			edge.Props = []byte("p")
			value.Key = "k"
			value.Cause = graph.CauseJob
		}
		r := ReadRow(rowOf(edge, value))
		for _, want := range []Record{edge, value} {
			if !r.Next() || !reflect.DeepEqual(r.Rec, want) {
				t.Errorf("got %+v and error %v, want %+v", r.Rec, r.Err(), want)
			}
		}
	}
}

// BenchmarkRecords encodes and decodes rows of 100 typical records, and reports their size.
func BenchmarkRecords(b *testing.B) {
	const now = 1_800_000_000_000_000
	label := []string{"love"}
	for _, c := range []struct {
		name string
		rec  Record
	}{
		{"edge", Record{Kind: RecAdd}},
		{"label", Record{Kind: RecAdd, Props: edgelist.Attributes{Labels: label}.Encode()}},
		{"expiry", Record{Kind: RecAdd, Props: edgelist.Attributes{ExpireAt: now}.Encode()}},
		{"label+expiry", Record{Kind: RecAdd, Props: edgelist.Attributes{Labels: label, ExpireAt: now}.Encode()}},
		{"metric", Record{Kind: RecCounter, Metric: 1, Value: 1000, Delta: 1}},
		{"key", Record{Kind: RecCounter, Key: "page:home", Value: 1000, Delta: 1}},
	} {
		b.Run(c.name, func(b *testing.B) {
			const records = 100
			w := RowWriter{ChangeLog: true, CommitTime: now}
			c.rec.List = graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 50_000_000}, Type: 1}
			c.rec.Neighbor = 90_000_000
			for b.Loop() {
				w.Reset()
				for i := range records {
					c.rec.Position = graph.Position(1_000_000 + i)
					c.rec.Time = now + int64(i)
					w.Add(&c.rec)
				}
				if err := ForEachRecordAfter(0, w.Buf, func(*Record) {}); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(w.Buf))/records, "B/record")
		})
	}
}
