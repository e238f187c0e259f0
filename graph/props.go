package graph

import (
	"fmt"
	"sort"
	"unicode/utf8"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// EncodeProps makes the stored form of properties: pairs of length-prefixed
// name and value, sorted by name, so that equal properties have equal bytes.
// None encode as nil.
func EncodeProps(m map[string]string) ([]byte, error) {
	if len(m) == 0 {
		return nil, nil
	}
	names := make([]string, 0, len(m))
	size := 0
	for k, v := range m {
		if k == "" || !utf8.ValidString(k) || !utf8.ValidString(v) {
			return nil, Invalidf("properties", "non-empty names, UTF-8", "property %q", k)
		}
		names = append(names, k)
		size += len(k) + len(v) + 2
	}
	limit := fmt.Sprintf("at most %d bytes encoded", MaxProps)
	if size > MaxProps {
		return nil, Invalidf("properties", limit, "%d bytes", size)
	}
	sort.Strings(names)
	b := make([]byte, 0, size)
	for _, k := range names {
		b = wire.AppendBytes(b, k)
		b = wire.AppendBytes(b, m[k])
	}
	if len(b) > MaxProps {
		return nil, Invalidf("properties", limit, "%d bytes", len(b))
	}
	return b, nil
}

// DecodeProps is the inverse of EncodeProps. Bytes that it did not make are an
// error marked kv.ErrCorruption.
func DecodeProps(b []byte) (map[string]string, error) {
	if len(b) == 0 {
		return nil, nil
	}
	m := map[string]string{}
	last := ""
	for len(b) > 0 {
		k, rest, ok := wire.CutBytes(b)
		if !ok {
			return nil, kv.Corruptionf("properties: cut short")
		}
		v, rest, ok := wire.CutBytes(rest)
		if !ok || string(k) <= last {
			return nil, kv.Corruptionf("properties: cut short or out of order")
		}
		last = string(k)
		m[last] = string(v)
		b = rest
	}
	return m, nil
}
