package tiers

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/lianadb/liana/graph"
)

const (
	// hitSampleInterval is the number of requests that one sampled request stands for.
	hitSampleInterval = 16
	// maxSampledRows limits the cost of sampling a large batch.
	maxSampledRows = 4
)

// A HitFunc adds n reads of a key to the node's hot vertices. Storage counts only the reads that reach it, so the
// tiers report a sample of those that they serve.
type HitFunc func(key graph.HotKey, n uint64)

func isSampled() bool { return rand.Uint32N(hitSampleInterval) == 0 }

// A HitSample holds some rows of one lookup request, until they turn out to be misses. A nil HitSample has no rows.
type HitSample struct {
	rows   []graph.Lookup
	weight uint64 // the number of reads that a row stands for
}

type hitSampleKey struct{}

// SampleHits returns a sample of qs, and the context with which the tiers must read qs. For most requests, it returns
// ctx and nil.
func SampleHits(ctx context.Context, qs []graph.Lookup) (context.Context, *HitSample) {
	if !isSampled() || len(qs) == 0 {
		return ctx, nil
	}

	stride := (graph.CountRows(qs) + maxSampledRows - 1) / maxSampledRows
	s := &HitSample{rows: make([]graph.Lookup, 0, maxSampledRows), weight: uint64(hitSampleInterval * stride)}
	row := rand.IntN(stride)
	for i := range qs {
		for ; row < qs[i].Rows(); row += stride {
			s.rows = append(s.rows, qs[i].Row(row))
		}
		row -= qs[i].Rows()
	}
	return context.WithValue(ctx, hitSampleKey{}, s), s
}

// Report passes the rows that have not reached storage to add. Call it after the read has succeeded.
func (s *HitSample) Report(add HitFunc) {
	if s == nil {
		return
	}
	for i := range s.rows {
		add(graph.HotKey{Vertex: s.rows[i].List.Vertex}, s.weight) // No tier holds a counter with a free-form key.
	}
}

// dropMisses removes the rows of misses from the sample of ctx, if it has one.
func dropMisses(ctx context.Context, misses []graph.Lookup) {
	s, ok := ctx.Value(hitSampleKey{}).(*HitSample)
	if !ok {
		return
	}

	for i := range misses {
		s.rows = slices.DeleteFunc(s.rows, func(row graph.Lookup) bool { return hasRow(&misses[i], &row) })
	}
}

func hasRow(q, row *graph.Lookup) bool {
	if !row.SameColumn(q) {
		return false
	}

	id := row.List.Vertex.ID
	if row.ReadsEdges() {
		id = row.Neighbor
	}
	if len(q.IDs) > 0 {
		return slices.Contains(q.IDs, id)
	}
	return row.List == q.List && row.Neighbor == q.Neighbor
}
