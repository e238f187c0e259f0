package main

import (
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// wireTypes has the wire type of each supported kind of field.
var wireTypes = map[protoreflect.Kind]protowire.Type{
	protoreflect.BoolKind:     protowire.VarintType,
	protoreflect.EnumKind:     protowire.VarintType,
	protoreflect.Int32Kind:    protowire.VarintType,
	protoreflect.Int64Kind:    protowire.VarintType,
	protoreflect.Sint64Kind:   protowire.VarintType,
	protoreflect.Uint32Kind:   protowire.VarintType,
	protoreflect.Uint64Kind:   protowire.VarintType,
	protoreflect.DoubleKind:   protowire.Fixed64Type,
	protoreflect.Fixed64Kind:  protowire.Fixed64Type,
	protoreflect.Sfixed64Kind: protowire.Fixed64Type,
	protoreflect.BytesKind:    protowire.BytesType,
	protoreflect.MessageKind:  protowire.BytesType,
	protoreflect.StringKind:   protowire.BytesType,
}

// integerTypes has the Go type of each kind of integer that is its own number on the wire.
var integerTypes = map[protoreflect.Kind]string{
	protoreflect.Int32Kind:    "int32",
	protoreflect.Int64Kind:    "int64",
	protoreflect.Uint32Kind:   "uint32",
	protoreflect.Uint64Kind:   "uint64",
	protoreflect.Fixed64Kind:  "uint64",
	protoreflect.Sfixed64Kind: "int64",
}

const protowirePackage = "google.golang.org/protobuf/encoding/protowire"

// wireType returns the wire type of one value of f.
func wireType(f *protogen.Field) protowire.Type { return wireTypes[f.Desc.Kind()] }

func tag(f *protogen.Field) uint64 {
	if f.Desc.IsPacked() {
		return protowire.EncodeTag(f.Desc.Number(), protowire.BytesType)
	}
	return protowire.EncodeTag(f.Desc.Number(), wireType(f))
}

// isChoice reports whether f belongs to a oneof. An optional field has a synthetic one, which does not count.
func isChoice(f *protogen.Field) bool { return f.Oneof != nil && !f.Oneof.Desc.IsSynthetic() }

// isPointer reports whether the Go field of f points to a value that is not a message.
func isPointer(f *protogen.Field) bool {
	return f.Desc.HasOptionalKeyword() && f.Message == nil && f.Desc.Kind() != protoreflect.BytesKind
}

// toNumber returns an expression that converts a Go value of f to its number on the wire.
func (g generator) toNumber(f *protogen.Field, value string) string {
	switch f.Desc.Kind() {
	case protoreflect.BoolKind:
		return g.ident(protowirePackage, "EncodeBool") + "(" + value + ")"
	case protoreflect.Sint64Kind:
		return g.ident(protowirePackage, "EncodeZigZag") + "(" + value + ")"
	case protoreflect.DoubleKind:
		return g.ident("math", "Float64bits") + "(" + value + ")"
	}
	return "uint64(" + value + ")"
}

// fromWire returns an expression for the Go value of f, given the results of onepass.Cut. f must not be a message.
func (g generator) fromWire(f *protogen.Field, number, data string) string {
	switch f.Desc.Kind() {
	case protoreflect.StringKind:
		return "d.String(" + data + ")"
	case protoreflect.BytesKind:
		return g.ident("bytes", "Clone") + "(" + data + ")"
	case protoreflect.BoolKind:
		return number + " != 0"
	case protoreflect.Sint64Kind:
		return g.ident(protowirePackage, "DecodeZigZag") + "(" + number + ")"
	case protoreflect.DoubleKind:
		return g.ident("math", "Float64frombits") + "(" + number + ")"
	}
	return g.goType(f) + "(" + number + ")"
}

// goType returns the Go type of one value of f, which must be an integer, an enum, a string or a message.
func (g generator) goType(f *protogen.Field) string {
	switch f.Desc.Kind() {
	case protoreflect.EnumKind:
		return g.QualifiedGoIdent(f.Enum.GoIdent)
	case protoreflect.MessageKind:
		return "*" + g.QualifiedGoIdent(f.Message.GoIdent)
	case protoreflect.StringKind:
		return "string"
	}
	return integerTypes[f.Desc.Kind()]
}
