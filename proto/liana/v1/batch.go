package lianav1

import "slices"

// NewVertexBatch returns a batch that holds the given vertices.
func NewVertexBatch(vertices ...*Vertex) *VertexBatch { return new(VertexBatch).Append(vertices...) }

// Append adds vertices to b and returns b. If b is nil, it returns a new batch. b must not have
// PackedIds. As long as all vertices have the same type, the batch names that type only once.
func (b *VertexBatch) Append(vertices ...*Vertex) *VertexBatch {
	if b == nil {
		b = new(VertexBatch)
	}
	b.Ids = slices.Grow(b.Ids, len(vertices))
	for _, v := range vertices {
		if len(b.Types) != 1 {
			b.Types = append(b.Types, v.GetType())
		} else if b.Types[0] != v.GetType() {
			b.Types = append(slices.Repeat(b.Types, len(b.Ids)), v.GetType())
		}
		b.Ids = append(b.Ids, v.GetId())
	}
	return b
}

// Len returns the number of vertices in b, which may be nil.
func (b *VertexBatch) Len() int { return max(len(b.GetIds()), len(b.GetPackedIds())) }

// At returns vertex i of a valid batch.
func (b *VertexBatch) At(i int) *Vertex {
	t := b.Types[min(i, len(b.Types)-1)]
	if len(b.PackedIds) > 0 {
		return &Vertex{Type: t, Id: FormatID(b.PackedIds[i])}
	}
	return &Vertex{Type: t, Id: b.Ids[i]}
}

// Answers reports whether r has exactly the columns and rows that req asks for.
func (r *GetVerticesResponse) Answers(req *GetVerticesRequest) bool {
	n := req.Vertices.Len()
	badValues := func(c *ValueColumn) bool { return len(c.Values) != n }
	badEdges := func(c *ViewerEdgeColumn) bool { return !c.hasRows(n, req.IncludeDetails) }
	badLabels := func(c *LabelsColumn) bool { return !c.hasRows(n) }
	badNeighbors := func(c *NeighborsColumn) bool { return len(c.Values) != n }
	badWindow := func(c *WindowColumn) bool { return len(c.Values) != n }
	return len(r.Counts) == len(req.Counts) && !slices.ContainsFunc(r.Counts, badValues) &&
		len(r.Metrics) == len(req.Metrics) && !slices.ContainsFunc(r.Metrics, badValues) &&
		len(r.MetricWindows) == len(req.MetricWindows) && !slices.ContainsFunc(r.MetricWindows, badWindow) &&
		len(r.ViewerEdges) == len(req.ViewerEdges) && !slices.ContainsFunc(r.ViewerEdges, badEdges) &&
		len(r.TopLabels) == len(req.TopLabels) && !slices.ContainsFunc(r.TopLabels, badLabels) &&
		len(r.NewestNeighbors) == len(req.NewestNeighbors) && !slices.ContainsFunc(r.NewestNeighbors, badNeighbors)
}

func (c *ViewerEdgeColumn) hasRows(n int, withDetails bool) bool {
	details := 0
	if withDetails {
		details = countTrue(c.Exists)
	}
	return len(c.Exists) == n && len(c.Details) == details
}

// DetailsByRow returns one element per vertex: the details of the edge to it, or nil if there is no such edge. c must
// be a valid column. If it has no details, the result is empty.
func (c *ViewerEdgeColumn) DetailsByRow() []*EdgeDetails {
	if len(c.Details) == 0 {
		return nil
	}

	rows := make([]*EdgeDetails, len(c.Exists))
	next := 0
	for i, exists := range c.Exists {
		if exists {
			rows[i] = c.Details[next]
			next++
		}
	}
	return rows
}

func countTrue(values []bool) (n int) {
	for _, v := range values {
		if v {
			n++
		}
	}
	return n
}

func (c *LabelsColumn) hasRows(n int) bool {
	if len(c.Other) != n || len(c.Offsets) != n+1 || len(c.LabelIndexes) != len(c.Counts) {
		return false
	}
	if !slices.IsSorted(c.Offsets) || int(c.Offsets[n]) != len(c.Counts) {
		return false
	}
	return !slices.ContainsFunc(c.LabelIndexes, func(i uint32) bool { return i >= uint32(len(c.Labels)) })
}

// At returns the labels of vertex i in a valid column.
func (c *LabelsColumn) At(i int) *LabelCounts {
	counts := &LabelCounts{Other: c.Other[i]}
	for j := c.Offsets[i]; j < c.Offsets[i+1]; j++ {
		counts.Top = append(counts.Top, &LabelCount{Label: c.Labels[c.LabelIndexes[j]], Count: c.Counts[j]})
	}
	return counts
}

// ErrorAt returns the error of increment i, or nil if it succeeded. r.Errors must be in request order.
func (r *BatchIncrByResponse) ErrorAt(i int) *ItemError {
	j, found := slices.BinarySearchFunc(r.Errors, i, func(e *ItemError, i int) int { return int(e.Index) - i })
	if !found {
		return nil
	}
	return r.Errors[j]
}
