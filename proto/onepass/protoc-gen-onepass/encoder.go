package main

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// encoder writes the method AppendWire. Like package proto, it encodes the fields by number, and oneofs last.
func (g generator) encoder(m *protogen.Message) {
	g.P()
	g.P("// AppendWire implements onepass.Message.")
	g.P("func (x *", m.GoIdent, ") AppendWire(b []byte) (_ []byte, ok bool) {")
	g.P("if x == nil {")
	g.P("return b, true")
	g.P("}")
	g.P("ok = len(x.unknownFields) == 0")

	byNumber := func(a, b *protogen.Field) int { return cmp.Compare(a.Desc.Number(), b.Desc.Number()) }
	for _, f := range slices.SortedFunc(slices.Values(m.Fields), byNumber) {
		if !isChoice(f) {
			g.encodeField(f)
		}
	}

	for _, oneof := range m.Oneofs {
		if oneof.Desc.IsSynthetic() {
			continue
		}

		g.P("switch choice := x.", oneof.GoName, ".(type) {")
		for _, f := range oneof.Fields {
			g.P("case *", f.GoIdent, ":")
			g.encodeValue(f, "choice."+f.GoName)
		}
		g.P("}")
	}

	g.P("return b, ok")
	g.P("}")
}

func (g generator) encodeField(f *protogen.Field) {
	field := "x." + f.GoName
	switch {
	case f.Desc.IsMap():
		g.P("for k, v := range ", field, " {")
		g.begin(f)
		g.encodeValue(f.Message.Fields[0], "k")
		g.encodeValue(f.Message.Fields[1], "v")
		g.end()

	case f.Desc.IsPacked():
		appendNumber := g.ident("encoding/binary", "AppendUvarint")
		if wireType(f) == protowire.Fixed64Type {
			appendNumber = g.ident("encoding/binary", "LittleEndian") + ".AppendUint64"
		}

		g.P("if len(", field, ") > 0 {")
		g.begin(f)
		g.P("for _, v := range ", field, " {")
		g.P("b = ", appendNumber, "(b, ", g.toNumber(f, "v"), ")")
		g.P("}")
		g.end()

	case f.Desc.IsList():
		g.P("for _, v := range ", field, " {")
		g.encodeValue(f, "v")

	case isPointer(f):
		g.P("if ", field, " != nil {")
		g.encodeValue(f, "*"+field)

	case f.Desc.HasPresence():
		g.P("if ", field, " != nil {")
		g.encodeValue(f, field)

	case wireType(f) == protowire.BytesType:
		g.P("if len(", field, ") > 0 {")
		g.encodeValue(f, field)

	default:
		g.P("if ", g.toNumber(f, field), " != 0 {")
		g.encodeValue(f, field)
	}
	g.P("}")
}

func (g generator) begin(f *protogen.Field) {
	g.P("var start int")
	g.P("b, start = ", g.support("Begin"), "(b, ", tag(f), ")")
}

func (g generator) end() { g.P("b = ", g.support("End"), "(b, start)") }

// encodeValue writes a statement that appends one value of f with its tag.
func (g generator) encodeValue(f *protogen.Field, value string) {
	function, arguments := "AppendVarint", value
	switch kind := f.Desc.Kind(); {
	case kind == protoreflect.MessageKind:
		function, arguments = "AppendMessage", value+", &ok"
	case kind == protoreflect.StringKind:
		function, arguments = "AppendString", value+", &ok"
	case kind == protoreflect.BytesKind:
		function = "AppendBytes"
	case wireType(f) == protowire.Fixed64Type:
		function, arguments = "AppendFixed64", g.toNumber(f, value)
	default:
		arguments = g.toNumber(f, value)
	}
	g.P("b = ", g.support(function), "(b, ", tag(f), ", ", arguments, ")")
}
