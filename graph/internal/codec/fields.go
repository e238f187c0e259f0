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
		for i := range v.NumField() {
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
		for i := range v.NumField() {
			readValue(d, v.Field(i))
		}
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
		if v.OverflowUint(n) || v.Type() == reflect.TypeFor[graph.Slot]() && n >= graph.NumSlots {
			d.Failf("%d is not a valid %v", n, v.Type())
		}
		v.SetUint(n)
	}
}
