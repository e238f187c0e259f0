package codec

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// A validator has rules beyond the ranges of its fields. Decode checks them.
type validator interface{ validate() error }

// encode returns a command kind or row version followed by v in the field encoding.
func encode(first byte, v any) []byte { return appendValue([]byte{first}, reflect.ValueOf(v)) }

// Decode decodes the body of a command in the field encoding. The result may alias b.
func Decode[T any](b []byte) (v T, err error) {
	d := wire.Decoder{Rest: b}
	readValue(&d, reflect.ValueOf(&v).Elem())
	if err = d.Finish(); err != nil {
		return v, fmt.Errorf("decoding %T: %w", v, err)
	}
	if val, ok := any(v).(validator); ok {
		err = val.validate()
	}
	return v, err
}

// decodeRow decodes a row in the field encoding. The result does not alias row.
func decodeRow[T any](version byte, row []byte) (v T, err error) {
	if len(row) == 0 || row[0] != version {
		return v, kv.Corruptionf("the stored %T does not have format version %d", v, version)
	}
	return Decode[T](bytes.Clone(row[1:]))
}

func appendValue(b []byte, v reflect.Value) []byte {
	switch v.Kind() {
	case reflect.Bool:
		return wire.AppendBool(b, v.Bool())

	case reflect.Int64:
		return binary.AppendUvarint(b, uint64(v.Int()))

	case reflect.String:
		return wire.AppendBytes(b, v.String())

	case reflect.Pointer:
		return appendValue(b, v.Elem())

	case reflect.Struct:
		fields := trimEmpty(v, storedFields(v.Type()))
		b = binary.AppendUvarint(b, uint64(len(fields)))
		for _, i := range fields {
			b = appendValue(b, v.Field(i))
		}

	case reflect.Slice:
		if v.Type() == reflect.TypeFor[[]byte]() {
			return wire.AppendBytes(b, v.Bytes())
		}
		b = binary.AppendUvarint(b, uint64(v.Len()))
		fallthrough

	case reflect.Array:
		for i := range v.Len() {
			b = appendValue(b, v.Index(i))
		}

	default:
		return binary.AppendUvarint(b, v.Uint())
	}

	return b
}

// trimEmpty returns fields without the trailing ones that are empty in the struct v.
func trimEmpty(v reflect.Value, fields []int) []int {
	for len(fields) > 0 && isEmpty(v.Field(fields[len(fields)-1])) {
		fields = fields[:len(fields)-1]
	}
	return fields
}

// isEmpty reports whether v has the same encoding as the zero value. Unlike IsZero, it does not distinguish
// an empty slice from nil, because replicas can differ in which of the two they hold.
func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice:
		return v.Len() == 0
	case reflect.Struct:
		return len(trimEmpty(v, storedFields(v.Type()))) == 0
	case reflect.Array:
		for i := range v.Len() {
			if !isEmpty(v.Index(i)) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

func readStruct(d *wire.Decoder, v reflect.Value) {
	fields := storedFields(v.Type())
	n := d.Count()
	if n > len(fields) {
		d.Failf("%v has %d fields, but this version of Liana knows only %d", v.Type(), n, len(fields))
		return
	}
	for _, i := range fields[:n] {
		readValue(d, v.Field(i))
	}
}

func readValue(d *wire.Decoder, v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(d.Bool())

	case reflect.Int64:
		v.SetInt(int64(d.Uvarint()))

	case reflect.String:
		v.SetString(string(d.Bytes()))

	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		readValue(d, v.Elem())

	case reflect.Struct:
		readStruct(d, v)

	case reflect.Slice:
		if v.Type() == reflect.TypeFor[[]byte]() {
			v.SetBytes(d.Bytes())
			return
		}

		// The slice grows with the input that is actually there, so a false count allocates little.
		for i, n := 0, d.Count(); i < n && d.Err == nil; i++ {
			v.Grow(1)
			v.SetLen(i + 1)
			readValue(d, v.Index(i))
		}

	case reflect.Array:
		for i := range v.Len() {
			readValue(d, v.Index(i))
		}

	default:
		n := d.Uvarint()
		invalidSlot := v.Type() == reflect.TypeFor[graph.Slot]() && n >= graph.NumSlots
		if invalidSlot || v.OverflowUint(n) {
			d.Failf("%d is not a valid %v", n, v.Type())
		}
		v.SetUint(n)
	}
}
