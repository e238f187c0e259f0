package lianav1

// PackedDetails holds the attributes of one edge of a PackedEdges.
type PackedDetails struct {
	Labels     []string
	Properties map[string]string
	ExpireAt   int64 // Unix microseconds, or 0 for never
}

// Unpack calls visit with the index and the attributes of each edge of p, which may be nil. It returns false if p
// is malformed. visit may have been called for some of the edges in that case.
func (p *PackedEdges) Unpack(visit func(i int, details PackedDetails)) (ok bool) {
	n := len(p.GetNeighborIds())
	isColumn := func(length int) bool { return length == 0 || length == n }
	if len(p.GetTimes()) != n || !isColumn(len(p.GetExpireAt())) ||
		!isColumn(len(p.GetLabelCounts())) || !isColumn(len(p.GetPropertyCounts())) {
		return false
	}

	text := packedText{rest: string(p.GetText()), lengths: p.GetTextLengths()}
	for i := range n {
		labels := uint64(elementOrZero(p.LabelCounts, i))
		properties := uint64(elementOrZero(p.PropertyCounts, i))
		if !text.has(labels + 2*properties) {
			return false
		}

		details := PackedDetails{ExpireAt: elementOrZero(p.ExpireAt, i)}
		for range labels {
			details.Labels = append(details.Labels, text.next())
		}
		if properties > 0 {
			details.Properties = make(map[string]string, properties)
		}
		for range properties {
			name := text.next()
			details.Properties[name] = text.next()
		}
		visit(i, details)
	}
	return len(text.lengths) == 0 && text.rest == ""
}

func elementOrZero[T int64 | uint32](list []T, i int) T {
	if len(list) == 0 {
		return 0
	}
	return list[i]
}

// packedText holds the strings of a PackedEdges that have not been read yet.
type packedText struct {
	rest    string
	lengths []uint32
}

// has reports whether next may be called n times.
func (t *packedText) has(n uint64) bool {
	if n > uint64(len(t.lengths)) {
		return false
	}

	var total uint64
	for _, length := range t.lengths[:n] {
		total += uint64(length)
	}
	return total <= uint64(len(t.rest))
}

func (t *packedText) next() string {
	s := t.rest[:t.lengths[0]]
	t.rest = t.rest[len(s):]
	t.lengths = t.lengths[1:]
	return s
}
