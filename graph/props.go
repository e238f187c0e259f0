package graph

import (
	"fmt"
	"slices"
	"sort"
	"unicode/utf8"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// Attributes are what an edge stores besides its vertices and its time.
type Attributes struct {
	Properties map[string]string
	Labels     []string
	ExpireAt   int64 // Unix microseconds, or 0 for never
}

// Encode validates a and returns the value for Mutation.Props. It sorts the labels and removes duplicates,
// so equal attributes have equal encodings. An empty a encodes as nil.
func (a Attributes) Encode() ([]byte, error) {
	data, err := EncodeProps(a.Properties)
	if err != nil {
		return nil, err
	}
	if len(a.Labels) == 0 && a.ExpireAt == 0 {
		return data, nil
	}

	labels := slices.Compact(slices.Sorted(slices.Values(a.Labels)))
	if len(labels) > MaxLabels {
		return nil, Invalidf("labels", fmt.Sprintf("at most %d", MaxLabels), "got %d labels", len(labels))
	}
	for _, label := range labels {
		if err := ValidateLabel("labels", label); err != nil {
			return nil, err
		}
	}

	if err := validateUnit("expire_at", a.ExpireAt, false, ""); err != nil {
		return nil, err
	}

	return edgelist.Attributes{ExpireAt: a.ExpireAt, Labels: labels, Data: data}.Encode(), nil
}

// DecodeAttributes is the inverse of Attributes.Encode. It returns kv.ErrCorruption for malformed input.
func DecodeAttributes(props []byte) (Attributes, error) {
	if err := edgelist.CheckAttributes(props); err != nil {
		return Attributes{}, kv.Corruptionf("%w", err)
	}
	a := edgelist.ParseAttributes(props)
	properties, err := DecodeProps(a.Data)
	return Attributes{Properties: properties, Labels: a.Labels, ExpireAt: a.ExpireAt}, err
}

// ValidateLabel checks that a label is 1 to MaxLabelBytes bytes of UTF-8.
func ValidateLabel(field, label string) error {
	if label == "" || len(label) > MaxLabelBytes || !utf8.ValidString(label) {
		return Invalidf(field, fmt.Sprintf("1 to %d bytes of UTF-8", MaxLabelBytes), "invalid label %.80q", label)
	}
	return nil
}

// AttributesSize returns the number of bytes of a that count toward MaxProps. The expiry does not count,
// because a type's TTL adds one to any edge.
func AttributesSize(a edgelist.Attributes) int {
	size := len(a.Data)
	for _, label := range a.Labels {
		size += 1 + len(label)
	}
	return size
}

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
		return nil, propsSizeError("properties", size)
	}

	sort.Strings(names)
	b := make([]byte, 0, size)
	for _, k := range names {
		b = wire.AppendBytes(b, k)
		b = wire.AppendBytes(b, m[k])
	}
	if len(b) > MaxProps {
		return nil, propsSizeError("properties", len(b))
	}

	return b, nil
}

func propsSizeError(field string, size int) error {
	return Invalidf(field, fmt.Sprintf("at most %d bytes encoded", MaxProps), "got %d bytes", size)
}

// DecodeProps is the inverse of EncodeProps. It returns kv.ErrCorruption for malformed input.
func DecodeProps(b []byte) (map[string]string, error) {
	if len(b) == 0 {
		return nil, nil
	}

	m := map[string]string{}
	if err := VisitProps(b, func(name, value []byte) { m[string(name)] = string(value) }); err != nil {
		return nil, err
	}
	return m, nil
}

// VisitProps is like DecodeProps, but passes each property to visit, in order of name. It does not allocate.
func VisitProps(b []byte, visit func(name, value []byte)) error {
	var previous []byte
	for len(b) > 0 {
		name, rest, ok := wire.CutBytes(b)
		if !ok {
			return kv.Corruptionf("properties are truncated")
		}
		value, rest, ok := wire.CutBytes(rest)
		if !ok || string(name) <= string(previous) {
			return kv.Corruptionf("properties are truncated or out of order")
		}

		visit(name, value)
		previous = name
		b = rest
	}
	return nil
}
