package lianav1

// PackedStringsHeader is the gRPC header with which a caller says that it reads PackedEdges.NeighborStringIds. Its
// value is "1". It is not a field of the request, because a server rejects the fields that it does not know.
const PackedStringsHeader = "liana-packed-strings"

// Unpack replaces r.Packed, if it is present, with r.Edges. owner is the vertex of the request, which the edges then
// share. Unpack returns false if the page is malformed.
func (r *ListEdgesResponse) Unpack(owner *Vertex) (ok bool) {
	if r.GetPacked() == nil {
		return true
	}

	r.Edges, ok = r.Packed.edges(owner)
	r.Packed = nil
	return ok
}

// edges converts p to messages, which it allocates in bulk.
func (p *PackedEdges) edges(owner *Vertex) (_ []*Edge, ok bool) {
	ids := p.Neighbors()
	neighbors := make([]Vertex, len(ids))
	messages := make([]Edge, len(ids))
	edges := make([]*Edge, len(ids))

	ok = p.Unpack(func(i int, details PackedDetails) {
		neighbor := &neighbors[i]
		neighbor.Type, neighbor.Id = p.NeighborType, ids[i]

		e := &messages[i]
		e.Src, e.Dst = owner, neighbor
		if p.Incoming {
			e.Src, e.Dst = neighbor, owner
		}

		e.Type, e.Time = p.Type, p.Times[i]
		e.Labels, e.Properties, e.ExpireAt = details.Labels, details.Properties, details.ExpireAt
		edges[i] = e
	})
	if !ok {
		return nil, false
	}
	return edges, true
}

// Neighbors returns the ID of each edge's neighbor, in the form that Vertex.Id uses.
func (p *PackedEdges) Neighbors() []string {
	return joinIDs(p.GetNeighborIds(), p.GetNeighborStringIds())
}

// joinIDs returns the IDs of whichever of two columns is in use. It returns nil if both are.
func joinIDs(numbers []uint64, texts []string) []string {
	switch {
	case len(numbers) == 0:
		return texts
	case len(texts) == 0:
		return FormatIDs(numbers)
	}
	return nil
}

// PackedDetails holds the attributes of one edge of a PackedEdges.
type PackedDetails struct {
	Labels     []string
	Properties map[string]string
	ExpireAt   int64 // Unix microseconds, or 0 for never
}

// Unpack calls visit with the index and the attributes of each edge of p, which may be nil. It returns false if p
// is malformed. visit may have been called for some of the edges in that case.
func (p *PackedEdges) Unpack(visit func(i int, details PackedDetails)) (ok bool) {
	n := len(p.GetTimes())
	numbers, texts := len(p.GetNeighborIds()), len(p.GetNeighborStringIds())
	if numbers+texts != n {
		return false
	}
	for _, length := range []int{
		numbers, texts, len(p.GetExpireAt()), len(p.GetLabelCounts()), len(p.GetPropertyCounts()),
	} {
		if length != 0 && length != n {
			return false
		}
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
