package edgelist

import "cmp"

// Part is an input of Merge. Tag identifies the list. Several inputs may share a tag only if they have no neighbor
// in common, and then count as one list.
type Part struct {
	List *List
	Tag  uint16
}

// MergeIterator iterates over several lists as if they were one. Edges from different lists that
// have equal sort keys are ordered by Part.Tag.
type MergeIterator struct {
	current mergeInput   // the input that holds the current edge
	waiting []mergeInput // the other inputs, each positioned at an edge that was not returned yet
	done    bool         // Query.Skip has passed all edges, or has failed
	err     error
}

type mergeInput struct {
	*Iterator
	tag uint16
}

// Merge returns an iterator positioned before the first edge that q selects from the lists. fromTag is the
// Part.Tag of the list that q.From came from; it breaks ties between equal keys. For k nonempty lists,
// q.Skip costs O(k² log q.Skip) seeks. If only one list has edges, the cost is that of List.Iter.
func Merge(parts []Part, q Query, fromTag uint16) MergeIterator {
	var m MergeIterator
	for _, p := range parts {
		if p.List.Count() == 0 {
			continue
		}
		if m.current.Iterator != nil {
			m.waiting = append(m.waiting, m.current)
		}
		q.IncludeFrom = p.Tag != fromTag && (p.Tag < fromTag) == q.Descending
		m.current = mergeInput{p.List.Iter(q), p.Tag}
	}

	if len(m.waiting) == 0 {
		return m
	}
	if q.Skip > 0 && !m.distributeSkip(append(m.waiting, m.current), q.Skip) {
		return MergeIterator{current: m.current, done: true, err: m.err}
	}

	inputs := m.waiting
	m.waiting = inputs[:0]
	for _, in := range inputs {
		if m.advance(in) {
			m.waiting = append(m.waiting, in)
		}
	}
	return m
}

// distributeSkip computes how many edges each input must skip so that the total skipped in merged
// order equals skip. The inputs must not have been advanced yet. It returns false if they have too
// few edges, or on an error.
//
// Each round picks a step size s, examines the next s-th edge of each of the k inputs, and selects
// the earliest. At most k × (s - 1) edges precede that edge, which is fewer than remain to be
// skipped. The selected input can therefore safely skip s edges.
func (m *MergeIterator) distributeSkip(inputs []mergeInput, skip uint64) bool {
	for _, in := range inputs {
		in.q.Skip = 0
	}

	for skip > 0 {
		step := (skip-1)/uint64(len(inputs)) + 1
		var earliest mergeInput
		var selected *Iterator
		for _, in := range inputs {
			q := in.q
			q.Skip += step - 1
			probe := mergeInput{in.list.Iter(q), in.tag}
			if m.advance(probe) && (selected == nil || probe.before(earliest)) {
				earliest = probe
				selected = in.Iterator
			}
		}
		if selected == nil || m.err != nil {
			return false
		}

		selected.q.Skip += step
		skip -= step
	}
	return true
}

// before reports whether input a's current edge precedes input b's in iteration order.
func (i mergeInput) before(b mergeInput) bool {
	c := i.q.Order.compare(Key{Time: i.edge.Time, ID: i.edge.Neighbor}, Key{Time: b.edge.Time, ID: b.edge.Neighbor})
	return (cmp.Or(c, cmp.Compare(i.tag, b.tag)) > 0) == i.q.Descending
}

// advance moves an input to its next edge. On an error, it stores the input in m.current so that
// Tag identifies the list that failed.
func (m *MergeIterator) advance(in mergeInput) bool {
	ok := in.Next()
	if in.err != nil {
		m.current = in
		m.err = in.err
	}
	return ok
}

// Next advances to the next edge. It returns false at the end or on an error.
func (m *MergeIterator) Next() bool {
	if m.current.Iterator == nil || m.done {
		return false
	}
	if !m.advance(m.current) {
		if m.err != nil || len(m.waiting) == 0 {
			return false
		}
		m.current = m.waiting[0]
		m.waiting = m.waiting[1:]
	}
	for i, in := range m.waiting {
		if in.before(m.current) {
			m.current, m.waiting[i] = in, m.current
		}
	}
	return true
}

// Edge returns the current edge. The caller must not modify its properties.
func (m *MergeIterator) Edge() Edge { return m.current.edge }

// Tag identifies the list of the current edge or, after an error, the list that caused it.
func (m *MergeIterator) Tag() uint16 { return m.current.tag }

// List returns the list of the current edge or, after an error, the list that caused it.
func (m *MergeIterator) List() *List { return m.current.list }

// Err returns the error that stopped the iteration, if any.
func (m *MergeIterator) Err() error { return m.err }
