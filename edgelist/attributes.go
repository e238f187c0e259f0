package edgelist

import "encoding/binary"

// Attributes are the parts of Edge.Props. An edge without labels and expiry stores only Data. Other
// edges store a header before it:
//
//	props := 0x00 [1] | expiry uvarint | n [1] | n × (length [1] | label) | data
//
// Props that do not start with a complete, nonempty header are all data.
type Attributes struct {
	ExpireAt int64    // microseconds since the epoch, or 0 for never
	Labels   []string // sorted and distinct; at most 255, of 1 to 255 bytes each
	Data     []byte   // must not start with 0x00
}

// Encode returns the value for Edge.Props. The result may alias a.Data.
func (a Attributes) Encode() []byte {
	if a.ExpireAt == 0 && len(a.Labels) == 0 {
		return a.Data
	}
	b := binary.AppendUvarint(make([]byte, 1, 32+len(a.Data)), uint64(a.ExpireAt))
	b = append(b, byte(len(a.Labels)))
	for _, label := range a.Labels {
		b = append(append(b, byte(len(label))), label...)
	}
	return append(b, a.Data...)
}

// ParseAttributes is the inverse of Attributes.Encode. The Data of the result aliases props.
func ParseAttributes(props []byte) (a Attributes) {
	var labels labelSet
	a.ExpireAt, labels, a.Data = splitProps(props)
	for label := range labels.all {
		a.Labels = append(a.Labels, string(label))
	}
	return a
}

// ExpireAt returns Attributes.ExpireAt of the edge without allocating.
func (e Edge) ExpireAt() int64 {
	expireAt, _, _ := splitProps(e.Props)
	return expireAt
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
	_, labels, _ := splitProps(props)
	return labels
}

func splitProps(props []byte) (expireAt int64, labels labelSet, data []byte) {
	if len(props) == 0 || props[0] != 0 {
		return 0, nil, props
	}
	at, size := binary.Uvarint(props[1:])
	start := 2 + size
	if size <= 0 || start > len(props) || at == 0 && props[start-1] == 0 {
		return 0, nil, props
	}
	end := start
	for range props[start-1] {
		if end >= len(props) || props[end] == 0 || end+int(props[end]) >= len(props) {
			return 0, nil, props
		}
		end += 1 + int(props[end])
	}
	return int64(at), props[start:end], props[end:]
}
