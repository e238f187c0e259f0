package wirejson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/prototest"
)

// shared serves all tests, so that they also cover the reuse of its tables and buffers.
var shared Encoder

// reference is the model of Encoder.Append.
func reference(o Options, m proto.Message) ([]byte, error) {
	text, err := protojson.MarshalOptions{
		UseProtoNames: true, EmitDefaultValues: !o.Nulls, EmitUnpopulated: o.Nulls,
	}.Marshal(m)
	if err != nil {
		return nil, err
	}

	var compact bytes.Buffer
	err = json.Compact(&compact, text)
	return compact.Bytes(), err
}

// wantJSONOf fails unless m is written as the reference writes model.
func wantJSONOf(t *testing.T, m, model proto.Message) {
	t.Helper()
	const prefix = "earlier,"
	for _, o := range []Options{{}, {Nulls: true}} {
		want, err := reference(o, model)
		if err != nil {
			t.Fatal(err)
		}

		got, err := shared.Append([]byte(prefix), m, o)
		if err != nil || string(got) != prefix+string(want) {
			t.Fatalf("%s with %+v (error: %v):\n got %s\nwant %s%s", proto.MessageName(m), o, err, got, prefix, want)
		}
	}
}

// testedTypes returns all messages of the API, and one with the kinds of fields that the API does not use yet.
func testedTypes(tb testing.TB) []protoreflect.MessageType {
	types := []protoreflect.MessageType{typeWithEveryKind(tb)}
	for typ := range protoregistry.GlobalTypes.RangeMessages {
		if strings.HasPrefix(string(typ.Descriptor().FullName()), "liana.") {
			types = append(types, typ)
		}
	}

	slices.SortFunc(types, func(a, b protoreflect.MessageType) int {
		return cmp.Compare(a.Descriptor().FullName(), b.Descriptor().FullName())
	})
	return types
}

// typeWithEveryKind returns a recursive message that has each kind of value alone, in a list, in a oneof and in a map.
// The numbers of its fields descend.
func typeWithEveryKind(tb testing.TB) protoreflect.MessageType {
	type fieldProto = descriptorpb.FieldDescriptorProto
	newField := func(name string, number int32, kind protoreflect.Kind) *fieldProto {
		f := &fieldProto{Name: &name, Number: &number, Type: descriptorpb.FieldDescriptorProto_Type(kind).Enum()}
		switch kind {
		case protoreflect.MessageKind:
			f.TypeName = new("All")
		case protoreflect.EnumKind:
			f.TypeName = new(".liana.v1.Order")
		}
		return f
	}

	all := &descriptorpb.DescriptorProto{
		Name: new("All"), OneofDecl: []*descriptorpb.OneofDescriptorProto{{Name: new("choice")}},
	}
	var choices []*fieldProto
	repeated := descriptorpb.FieldDescriptorProto_LABEL_REPEATED.Enum()
	for kind := protoreflect.DoubleKind; kind <= protoreflect.Sint64Kind; kind++ {
		if kind == protoreflect.GroupKind {
			continue
		}
		name, number := kind.String(), 100-5*int32(kind)

		list := newField("list_"+name, number+1, kind)
		list.Label = repeated
		choice := newField("choice_"+name, number+2, kind)
		choice.OneofIndex = new(int32(0))
		choices = append(choices, choice)

		key := kind
		if slices.Contains([]string{"double", "float", "bytes", "enum", "message"}, name) { // These cannot be keys.
			key = protoreflect.StringKind
		}
		entry := &descriptorpb.DescriptorProto{
			Name:    new(fmt.Sprintf("Map%dEntry", kind)),
			Field:   []*fieldProto{newField("key", 1, key), newField("value", 2, kind)},
			Options: &descriptorpb.MessageOptions{MapEntry: new(true)},
		}
		entries := newField(fmt.Sprintf("map%d", kind), number+3, protoreflect.MessageKind)
		entries.Label, entries.TypeName = repeated, entry.Name

		all.NestedType = append(all.NestedType, entry)
		all.Field = append(all.Field, newField("one_"+name, number, kind), list, entries)
	}
	all.Field = append(all.Field, choices...)

	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name: new("all.proto"), Syntax: new("proto3"), MessageType: []*descriptorpb.DescriptorProto{all},
		Dependency: []string{lianav1.Order(0).Descriptor().ParentFile().Path()},
	}, protoregistry.GlobalFiles)
	if err != nil {
		tb.Fatal(err)
	}
	return dynamicpb.NewMessageType(file.Messages().Get(0))
}

func TestRandomMessagesMatchProtojson(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, typ := range testedTypes(t) {
		wantJSONOf(t, typ.Zero().Interface(), typ.New().Interface())

		for i, fields := 0, typ.Descriptor().Fields(); i < fields.Len(); i++ {
			for range 10 {
				m := typ.New()
				prototest.SetField(rng, m, fields.Get(i), 1)
				wantJSONOf(t, m.Interface(), m.Interface())
			}
		}

		for range 10 {
			m := prototest.Fill(rng, typ.New(), 3)
			wantJSONOf(t, m, m)
		}
	}
}

func TestEveryCharacterIsEscapedAsByProtojson(t *testing.T) {
	var all strings.Builder
	for r := range rune(0x11000) {
		all.WriteRune(r)
	}

	m := &lianav1.Edge{Type: all.String(), Properties: map[string]string{all.String(): "", "": "x"}}
	wantJSONOf(t, m, m)
}

func TestSpecialFloatsMatchProtojson(t *testing.T) {
	typ := typeWithEveryKind(t)
	fields := typ.Descriptor().Fields()
	for _, x := range []float64{
		math.NaN(), math.Inf(1), math.Inf(-1), math.Copysign(0, -1), 0.1, 1e-6, 9e-7, 1e-10, 1e20, 1e21,
	} {
		m := typ.New()
		m.Set(fields.ByName("one_double"), protoreflect.ValueOf(x))
		m.Set(fields.ByName("one_float"), protoreflect.ValueOf(float32(x)))
		wantJSONOf(t, m.Interface(), m.Interface())
	}
}

func TestDetailsOfAnErrorMatchProtojson(t *testing.T) {
	m := &status.Status{Code: 8, Message: "busy"}
	for _, detail := range []proto.Message{
		&errdetails.ErrorInfo{Reason: "<a \"b\"\u2028>", Metadata: map[string]string{"y": "1", "x": "2"}},
		&errdetails.RetryInfo{RetryDelay: durationpb.New(1500 * time.Millisecond)},
		&errdetails.RetryInfo{},
	} {
		packed, err := anypb.New(detail)
		if err != nil {
			t.Fatal(err)
		}
		m.Details = append(m.Details, packed)
		wantJSONOf(t, detail, detail)
	}
	wantJSONOf(t, m, m)
}

// withUnknown sets the unknown fields of m.
func withUnknown(m proto.Message, wire []byte) proto.Message {
	m.ProtoReflect().SetUnknown(wire)
	return m
}

// appendBytes appends a field that has a length.
func appendBytes(b []byte, number protowire.Number, data []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), data)
}

func TestEncodedElementsAreWrittenAndOtherUnknownFieldsAreNot(t *testing.T) {
	want := &lianav1.WatchResponse{Changes: []*lianav1.Change{{Value: -1}, {}, {Edge: &lianav1.Edge{Type: "like"}}}}
	wire, err := proto.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	want.ResumeToken = "next"

	wire = appendBytes(wire, 1000, []byte("of a later version"))
	wire = protowire.AppendVarint(protowire.AppendTag(wire, 1, protowire.VarintType), 7) // The type is wrong.
	wantJSONOf(t, withUnknown(&lianav1.WatchResponse{ResumeToken: "next"}, wire), want)
}

func TestInvalidMessagesAreErrors(t *testing.T) {
	const invalid = "a\xffb"
	for name, m := range map[string]proto.Message{
		"string":             &lianav1.Edge{Src: &lianav1.Vertex{Id: invalid}},
		"element":            &lianav1.Change{OldLabels: []string{invalid}},
		"key":                &lianav1.Edge{Properties: map[string]string{invalid: ""}},
		"value":              &lianav1.Edge{Properties: map[string]string{"": invalid}},
		"encoded string":     withUnknown(new(lianav1.Vertex), appendBytes(nil, 2, []byte(invalid))),
		"truncated tag":      withUnknown(new(toolsv1.BeginRestoreRequest), []byte{0x80}),
		"truncated string":   withUnknown(new(lianav1.Vertex), appendBytes(nil, 2, []byte("abc"))[:3]),
		"truncated list":     withUnknown(new(lianav1.PackedEdges), appendBytes(nil, 4, []byte{1})),
		"unregistered type":  &status.Status{Details: []*anypb.Any{{TypeUrl: "type.googleapis.com/nothing"}}},
		"malformed duration": withUnknown(new(errdetails.RetryInfo), appendBytes(nil, 1, []byte{0x80})),
	} {
		if got, err := shared.Append(nil, m, Options{}); err == nil {
			t.Errorf("%s: got %s, want an error", name, got)
		}
	}
}

func FuzzAppend(f *testing.F) {
	types := testedTypes(f)
	rng := rand.New(rand.NewPCG(3, 4))
	for i, typ := range types {
		wire, err := proto.Marshal(prototest.Fill(rng, typ.New(), 2))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(uint16(i), wire)
	}

	f.Fuzz(func(t *testing.T, index uint16, wire []byte) {
		typ := types[int(index)%len(types)]
		if m := typ.New().Interface(); proto.Unmarshal(wire, m) == nil {
			wantJSONOf(t, m, m)
		}

		got, err := shared.Append(nil, withUnknown(typ.New().Interface(), wire), Options{})
		if err == nil && !json.Valid(got) {
			t.Fatalf("unknown fields were written as %s", got)
		}
	})
}

func pageOfEdges(n int) *lianav1.ListEdgesResponse {
	page := new(lianav1.ListEdgesResponse)
	for i := range n {
		page.Edges = append(page.Edges, &lianav1.Edge{
			Src:  &lianav1.Vertex{Type: "user", Id: lianav1.FormatID(uint64(i) * 7919)},
			Type: "like",
			Dst:  &lianav1.Vertex{Type: "note", Id: "1234567"},
			Time: 1_800_000_000_000_000 + int64(i),
		})
	}
	return page
}

func BenchmarkPageOf1000Edges(b *testing.B) {
	page := pageOfEdges(1000)
	var buf []byte
	for name, encode := range map[string]func() ([]byte, error){
		"wirejson":  func() ([]byte, error) { return shared.Append(buf[:0], page, Options{}) },
		"protojson": func() ([]byte, error) { return reference(Options{}, page) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				var err error
				if buf, err = encode(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
