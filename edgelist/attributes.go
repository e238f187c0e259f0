package edgelist

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Attributes are the parts of Edge.Props. An edge without labels and expiry stores only Data. Other
// edges store a header before it:
//
//	props := 0x00 [1] | flags uvarint | expiry uvarint | n [1] | n × (length [1] | label) | data
//
// The expiry and the labels are present only if their flags are set. A list stores any bytes as Props, so
// its user must call CheckAttributes on those that it receives.
type Attributes struct {
	ExpireAt int64    // microseconds since the epoch, or 0 for never
	Labels   []string // sorted and distinct; at most 255, of 1 to 255 bytes each
	Data     []byte   // must not start with 0x00
}

// These flags announce the fields of the header. The values are stored, so a new flag goes directly before
// attributeFlagsEnd, and its field goes last in the header.
const (
	attributeExpiry = 1 << iota
	attributeLabels
	attributeFlagsEnd
)

var errMalformedAttributes = errors.New("the attributes of an edge are malformed")

func (a *Attributes) flags() (flags uint64) {
	if a.ExpireAt != 0 {
		flags |= attributeExpiry
	}
	if len(a.Labels) > 0 {
		flags |= attributeLabels
	}
	return flags
}

// Encode returns the value for Edge.Props. The result may alias a.Data.
func (a Attributes) Encode() []byte {
	flags := a.flags()
	if flags == 0 {
		return a.Data
	}
	b := binary.AppendUvarint(make([]byte, 1, 32+len(a.Data)), flags)
	if flags&attributeExpiry != 0 {
		b = binary.AppendUvarint(b, uint64(a.ExpireAt))
	}
	if flags&attributeLabels != 0 {
		b = append(b, byte(len(a.Labels)))
		for _, label := range a.Labels {
			b = append(b, byte(len(label)))
			b = append(b, label...)
		}
	}
	return append(b, a.Data...)
}

// CheckAttributes returns an error if the header of props is malformed or has an unknown flag.
func CheckAttributes(props []byte) error {
	_, err := splitProps(props)
	return err
}

// ParseAttributes is the inverse of Attributes.Encode. The Data of the result aliases props. The result is
// empty if CheckAttributes rejects props.
func ParseAttributes(props []byte) Attributes {
	var a Attributes
	a.ExpireAt, a.Data, _ = VisitAttributes(props, func(label []byte) {
		a.Labels = append(a.Labels, string(label))
	})
	return a
}

// VisitAttributes is like ParseAttributes, but passes each label to visit instead of allocating. It returns the
// error of CheckAttributes.
func VisitAttributes(props []byte, visit func(label []byte)) (expireAt int64, data []byte, err error) {
	parts, err := splitProps(props)
	if err != nil {
		return 0, nil, err
	}

	for label := range parts.labels.all {
		visit(label)
	}
	return parts.expireAt, parts.data, nil
}

// ExpireAt returns Attributes.ExpireAt of the edge without allocating.
func (e Edge) ExpireAt() int64 {
	parts, _ := splitProps(e.Props)
	return parts.expireAt
}

// labelSet holds the encoded labels of an edge, without their number.
type labelSet []byte

func (s labelSet) all(yield func([]byte) bool) {
	for len(s) > 0 && yield(s[1:][:s[0]]) {
		s = s[1:][s[0]:]
	}
}

// distinct is like all, but skips repeated labels, so malformed props cannot corrupt the label index.
func (s labelSet) distinct(yield func([]byte) bool) {
	for i := 0; i < len(s); i += 1 + int(s[i]) {
		if label := s[i+1:][:s[i]]; !s[:i].has(label) && !yield(label) {
			return
		}
	}
}

func (s labelSet) has(label []byte) bool {
	for other := range s.all {
		if string(other) == string(label) {
			return true
		}
	}
	return false
}

func labelsOf(props []byte) labelSet {
	parts, _ := splitProps(props)
	return parts.labels
}

// propsParts is like Attributes, but its labels are still encoded.
type propsParts struct {
	expireAt int64
	labels   labelSet
	data     []byte
}

func splitProps(props []byte) (propsParts, error) {
	if len(props) == 0 || props[0] != 0 {
		return propsParts{data: props}, nil
	}

	flags, rest := cutUvarint(props[1:])
	if flags == 0 {
		return propsParts{}, errMalformedAttributes
	}
	if unknown := flags &^ (attributeFlagsEnd - 1); unknown != 0 {
		return propsParts{}, fmt.Errorf("an edge has unknown attribute flags %#x", unknown)
	}

	var parts propsParts
	if flags&attributeExpiry != 0 {
		var expireAt uint64
		if expireAt, rest = cutUvarint(rest); expireAt == 0 {
			return propsParts{}, errMalformedAttributes
		}
		parts.expireAt = int64(expireAt)
	}
	if flags&attributeLabels != 0 {
		if parts.labels, rest = cutLabels(rest); len(parts.labels) == 0 {
			return propsParts{}, errMalformedAttributes
		}
	}
	parts.data = rest
	return parts, nil
}

// cutUvarint splits a uvarint off the front of b. It returns 0 if the uvarint is malformed.
func cutUvarint(b []byte) (v uint64, rest []byte) {
	v, size := binary.Uvarint(b)
	if size <= 0 {
		return 0, nil
	}
	return v, b[size:]
}

// cutLabels splits the labels and their number off the front of b. It returns no labels if they are malformed.
func cutLabels(b []byte) (labels labelSet, rest []byte) {
	if len(b) == 0 {
		return nil, nil
	}
	end := 1
	for range b[0] {
		if end >= len(b) || b[end] == 0 || end+int(b[end]) >= len(b) {
			return nil, nil
		}
		end += 1 + int(b[end])
	}
	return b[1:end], b[end:]
}
