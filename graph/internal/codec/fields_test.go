package codec

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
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
	addLayout[all](t, "Small Signed Flag Text Bytes Array Nested Keys")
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
		"vertex operation":   decodeError[MarkCommands](MarkCommands{{Op: graph.VertexHide}, {Op: 99}}),
		"forward list":       decodeError[ClearList](ClearList{graph.ListKey{Dir: graph.Out}}),
		"free-form counter":  decodeError[Adjustment](Adjustment{Counter: graph.CounterRef{Key: "k"}}),
		"checkpoint":         decodeError[Checkpoint](Checkpoint(0)),
		"negative age":       decodeError[SetRetention](SetRetention{Bounds: graph.Retention{Age: -1}}),
		"upload kind":        decodeError[UploadCommand](UploadCommand{}),
		"upload phase":       decodeError[UploadState](UploadState{Upload: graph.Upload{Phase: 99}}),
		"totals of a parent": decodeError[*Lineage](Lineage{Base: EdgeCounts{{Type: 2}, {Type: 1}}}),
	} {
		if !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: got error %v, want corruption", name, err)
		}
	}
}

func addLayout[T any](t *testing.T, names string) {
	l := layoutOf[T](names)
	layouts[l.typ] = l.fields
	t.Cleanup(func() { delete(layouts, l.typ) })
}

// A later version reorders a struct and adds fields. The bytes change only when it uses a new stored field,
// even if the struct is followed by other data.
func TestStructsCanGainFields(t *testing.T) {
	type older struct{ A, B uint64 }
	type newer struct {
		Added   []uint64
		B, A    uint64
		Scratch string
	}
	addLayout[older](t, "A B")
	addLayout[newer](t, "A B Added -Scratch")

	stored := encode(0, []older{{A: 1, B: 2}, {A: 3}})
	unused := encode(0, []newer{{A: 1, B: 2, Scratch: "x"}, {A: 3, Added: []uint64{}}})
	if !bytes.Equal(unused, stored) {
		t.Errorf("the newer version writes %x, want %x", unused, stored)
	}
	got, err := decodeRow[[]newer](0, stored)
	if want := []newer{{A: 1, B: 2}, {A: 3}}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the newer version reads %+v and error %v, want %+v", got, err, want)
	}
	used := []newer{{Added: []uint64{0}}, {A: 3}}
	if got, err := decodeRow[[]newer](0, encode(0, used)); err != nil || !reflect.DeepEqual(got, used) {
		t.Errorf("got %+v and error %v, want %+v", got, err, used)
	}
	if err := decodeError[[]older](used); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("the older version reads the new field with error %v, want corruption", err)
	}
}

func TestLayoutMustNameEachFieldOnce(t *testing.T) {
	for _, names := range []string{"Type", "Type Type", "Type ID ID", "Type ID Other"} {
		t.Run(names, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("the layout was accepted")
				}
			}()
			layoutOf[graph.Vertex](names)
		})
	}
}

// releasedNames maps the types that have been renamed to their names in the golden file.
var releasedNames = strings.NewReplacer("codec.EdgeCount", "codec.Total")

// After a release, the golden file may only gain lines. Names are not stored, so they may change.
func TestLayoutsMatchGolden(t *testing.T) {
	var lines []string
	for typ, fields := range layouts {
		for position, i := range fields {
			f := typ.Field(i)
			line := fmt.Sprintf("%v %02d %s %s\n", typ, position, f.Name, storedType(t, f.Type))
			lines = append(lines, releasedNames.Replace(line))
		}
	}
	slices.Sort(lines)
	goldentest.Check(t, "layouts.txt", []byte(strings.Join(lines, "")))
}

// storedType describes the encoding of a field's type.
func storedType(t *testing.T, typ reflect.Type) string {
	switch typ.Kind() {
	case reflect.Struct:
		if layouts[typ] == nil {
			t.Errorf("%v has no entry in layouts", typ)
		}
		return typ.String()
	case reflect.Slice:
		return "[]" + storedType(t, typ.Elem())
	case reflect.Array:
		return fmt.Sprintf("[%d]%s", typ.Len(), storedType(t, typ.Elem()))
	case reflect.Bool, reflect.String, reflect.Int64, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
	default:
		t.Errorf("the field encoding does not support fields of type %v", typ)
	}
	return typ.Kind().String()
}
