package graph

import (
	"fmt"
	"sort"
	"unicode/utf8"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// EncodeProps encodes edge properties as length-prefixed names and values. They are sorted by name,
// so equal maps have equal encodings. An empty map encodes as nil.
func EncodeProps(m map[string]string) ([]byte, error) {
	if len(m) == 0 {
		return nil, nil
	}
	names := make([]string, 0, len(m))
	size := 0
	for k, v := range m {
		if k == "" || !utf8.ValidString(k) || !utf8.ValidString(v) {
			return nil, Invalidf("properties", "UTF-8 text, with a non-empty name", "invalid property %q", k)
		}
		names = append(names, k)
		size += len(k) + len(v) + 2
	}
	if size > MaxProps {
		return nil, propsSizeError(size)
	}
	sort.Strings(names)
	b := make([]byte, 0, size)
	for _, k := range names {
		b = wire.AppendBytes(b, k)
		b = wire.AppendBytes(b, m[k])
	}
	if len(b) > MaxProps {
		return nil, propsSizeError(len(b))
	}
	return b, nil
}

func propsSizeError(size int) error {
	return Invalidf("properties", fmt.Sprintf("at most %d bytes encoded", MaxProps), "got %d bytes", size)
}

// DecodeProps is the inverse of EncodeProps. It returns kv.ErrCorruption for malformed input.
func DecodeProps(b []byte) (map[string]string, error) {
	if len(b) == 0 {
		return nil, nil
	}
	m := map[string]string{}
	last := ""
	for len(b) > 0 {
		k, rest, ok := wire.CutBytes(b)
		if !ok {
			return nil, kv.Corruptionf("properties are truncated")
		}
		v, rest, ok := wire.CutBytes(rest)
		if !ok || string(k) <= last {
			return nil, kv.Corruptionf("properties are truncated or out of order")
		}
		last = string(k)
		m[last] = string(v)
		b = rest
	}
	return m, nil
}
