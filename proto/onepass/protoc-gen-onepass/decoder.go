package main

import (
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/encoding/protowire"
)

// decoder writes the methods UnmarshalWire and MergeWire.
func (g generator) decoder(m *protogen.Message) {
	g.P()
	g.P("// UnmarshalWire implements onepass.Message.")
	g.P("func (x *", m.GoIdent, ") UnmarshalWire(b []byte) (ok bool) {")
	g.P("x.Reset()")
	g.P("var d ", g.support("Decoder"))
	g.P("x.MergeWire(&d, b[:len(b):len(b)])")
	g.P("return !d.Failed")
	g.P("}")

	g.P()
	g.P("// MergeWire is for generated code. It adds the fields in b to x.")
	g.P("func (x *", m.GoIdent, ") MergeWire(d *", g.support("Decoder"), ", b []byte) {")
	g.P("for len(b) > 0 && !d.Failed {")
	g.P("tag, number, data, rest := ", g.support("Cut"), "(b)")
	g.P("_, _, b = number, data, rest")
	g.P("switch tag {")
	for _, f := range m.Fields {
		g.P("case ", tag(f), ":")
		g.decodeField(f)
	}
	g.P("default:")
	g.P("d.Failed = true")
	g.P("}")
	g.P("}")
	g.P("}")
}

func (g generator) decodeField(f *protogen.Field) {
	field := "x." + f.GoName
	switch {
	case f.Desc.IsMap():
		g.decodeEntry(field, f.Message.Fields[0], f.Message.Fields[1])

	case f.Desc.IsPacked():
		g.decodePacked(field, f)

	case f.Desc.IsList() && f.Message != nil:
		g.P(field, " = ", g.support("Extend"), "(", field, ", tag, rest)")
		g.P(field, "[len(", field, ")-1].MergeWire(d, data)")

	case f.Desc.IsList():
		g.P(field, " = append(", g.support("Grow"), "(", field, ", tag, rest), ", g.fromWire(f, "number", "data"), ")")

	case isChoice(f):
		g.P("choice, ok := x.", f.Oneof.GoName, ".(*", f.GoIdent, ")")
		g.P("if !ok {")
		g.P("choice = new(", f.GoIdent, ")")
		g.P("x.", f.Oneof.GoName, " = choice")
		g.P("}")
		g.decodeValue("choice."+f.GoName, f)

	default:
		g.decodeValue(field, f)
	}
}

// decodeValue writes statements that set a variable from one value of f. A message is merged into an earlier one.
func (g generator) decodeValue(variable string, f *protogen.Field) {
	switch {
	case f.Message != nil:
		g.P("if ", variable, " == nil {")
		g.P(variable, " = new(", f.Message.GoIdent, ")")
		g.P("}")
		g.P(variable, ".MergeWire(d, data)")
	case isPointer(f):
		g.P(variable, " = new(", g.fromWire(f, "number", "data"), ")")
	default:
		g.P(variable, " = ", g.fromWire(f, "number", "data"))
	}
}

func (g generator) decodeEntry(field string, key, value *protogen.Field) {
	g.P("keyNumber, number, keyData, data := d.Entry(data, ", tag(key), ", ", tag(value), ")")
	g.P("_, _, _, _ = keyNumber, number, keyData, data")
	g.P("if ", field, " == nil {")
	g.P(field, " = map[", g.goType(key), "]", g.goType(value), "{}")
	g.P("}")

	g.P("key := ", g.fromWire(key, "keyNumber", "keyData"))
	g.P("var value ", g.goType(value))
	g.decodeValue("value", value)
	g.P(field, "[key] = value")
}

func (g generator) decodePacked(field string, f *protogen.Field) {
	count, cut := g.support("CountVarints")+"(data)", "CutVarint"
	if wireType(f) == protowire.Fixed64Type {
		count, cut = "len(data)/8", "CutFixed64"
	}

	// Appending to a local variable needs no write barrier.
	g.P("list := ", g.ident("slices", "Grow"), "(", field, ", ", count, ")")
	g.P("for len(data) > 0 {")
	g.P("number, data = d.", cut, "(data)")
	g.P("list = append(list, ", g.fromWire(f, "number", ""), ")")
	g.P("}")
	g.P(field, " = list")
}
