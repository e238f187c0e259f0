package verify

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// lookupBatch is the number of edges looked up per batch. lookupConcurrency limits the parallel calls.
	lookupBatch       = 200
	lookupConcurrency = 16
	// maxInactive bounds the cache of inactive vertices to a few tens of MB.
	maxInactive = 500_000
)

type vertexID struct {
	vertexType string
	id         string
}

// inactiveVertices finds the vertices that are hidden, or are being hidden, unhidden or deleted.
// Liana does not return their edges, so those edges cannot be verified. Active vertices are not
// cached, because they may become hidden at any moment.
type inactiveVertices struct {
	client lianav1.GraphClient
	known  map[vertexID]bool
}

// cached reports whether any of the vertices was found to be inactive earlier.
func (s *inactiveVertices) cached(vertices []vertexID) bool {
	return slices.ContainsFunc(vertices, func(v vertexID) bool { return s.known[v] })
}

// withoutInactive filters items in place. It drops each item that refers to a vertex that is
// hidden, or is being unhidden or deleted.
func withoutInactive[T any](
	ctx context.Context, s *inactiveVertices, items []T, verticesOf func(T) []vertexID,
) ([]T, error) {
	if s.known == nil || len(s.known) > maxInactive {
		s.known = make(map[vertexID]bool)
	}

	states := make(map[vertexID]*lianav1.VertexState)
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(lookupConcurrency)
	for _, item := range items {
		vertices := verticesOf(item)
		for _, v := range vertices {
			if states[v] != nil || s.cached(vertices) {
				continue
			}

			state := new(lianav1.VertexState)
			states[v] = state
			workers.Go(func() error {
				job, err := s.client.GetVertexJob(ctx,
					&lianav1.GetVertexJobRequest{Vertex: &lianav1.Vertex{Type: v.vertexType, Id: v.id}})
				*state = job.GetState()
				return err
			})
		}
	}
	if err := workers.Wait(); err != nil {
		return nil, err
	}

	for v, state := range states {
		if *state != lianav1.VertexState_VERTEX_ACTIVE {
			s.known[v] = true
		}
	}
	return slices.DeleteFunc(items, func(item T) bool { return s.cached(verticesOf(item)) }), nil
}

// listHidden sets v.hidden.
func (v *verifier) listHidden(ctx context.Context) error {
	if len(v.types) == 0 {
		return nil
	}

	v.hidden = make(map[vertexID]bool)
	add := func(resp *lianav1.ListHiddenVerticesResponse) error {
		for _, hidden := range resp.GetVertices() {
			name := hidden.GetVertex().GetType()
			if slices.ContainsFunc(v.types, func(t comparedType) bool { return t.from == name || t.to == name }) {
				v.hidden[vertexID{name, hidden.GetVertex().GetId()}] = true
				v.report.HiddenVertices++
			}
		}
		return nil
	}
	return cli.Receive(ctx, cmp.Or(v.target.StallTimeout, time.Minute), v.target.Admin.ListHiddenVertices,
		new(lianav1.ListHiddenVerticesRequest), add)
}

// isHidden reports whether a vertex of the edge was hidden at the start of a full comparison.
func (v *verifier) isHidden(id edgeID) bool {
	return len(v.hidden) > 0 && slices.ContainsFunc(v.endpoints(id), func(e vertexID) bool { return v.hidden[e] })
}

// compareHidden reports the difference of a hidden edge at once. Only an export returns such an edge, so it can be
// neither rechecked nor repaired. Either side may be nil.
func (v *verifier) compareHidden(id edgeID, source, stored *edgeRecord) {
	if d := v.describeRecords(id, source, stored); d != nil {
		v.addDifference(*d)
		v.report.HiddenDifferences++
	}
}
