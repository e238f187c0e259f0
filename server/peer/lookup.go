package peer

import (
	"cmp"
	"context"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Lookup implements router.Service.
func (c *Client) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	req := lookupsToProto(graph.SplitRows(qs))
	req.Window = windowToProto(w)
	res, err := c.lookup(ctx, ro, req, results)
	if err != nil {
		return nil, err
	}
	return c.token(res.GetToken())
}

// LookupVersioned implements router.Service.
func (c *Client) LookupVersioned(
	ctx context.Context, qs []graph.Lookup, results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	req := lookupsToProto(qs)
	req.Versioned = true
	res, err := c.lookup(ctx, graph.ReadOptions{}, req, results)
	if err != nil {
		return err
	}

	r := res.GetLookup()
	if err := cmp.Or(c.checkLen(len(r.GetApplied()), len(qs)), c.checkLen(len(r.GetChanged()), len(qs))); err != nil {
		return err
	}

	for i := range qs {
		versions[i] = graph.ReadVersion{
			Applied: graph.Position(r.Applied[i]),
			Changed: graph.Position(r.Changed[i]),
		}
	}
	return nil
}

func lookupsToProto(qs []graph.Lookup) *peerv1.LookupRequest {
	n := len(qs)
	req := &peerv1.LookupRequest{
		Selectors: make([]uint64, n),
		VertexIds: make([]uint64, n),
		Neighbors: make([]uint64, n),
	}

	for i := range qs {
		q := &qs[i]
		req.Selectors[i] = packSelector(q)
		req.VertexIds[i] = q.List.Vertex.ID
		req.Neighbors[i] = q.Neighbor
		if q.Key != "" {
			if req.Keys == nil {
				req.Keys = map[uint32][]byte{}
			}
			req.Keys[uint32(i)] = []byte(q.Key)
		}
	}

	return req
}

func (c *Client) lookup(
	ctx context.Context, ro graph.ReadOptions, req *peerv1.LookupRequest, results []graph.LookupResult,
) (*peerv1.Response, error) {
	n := len(req.Selectors)
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_Lookup{Lookup: req}})
	if err != nil {
		return nil, err
	}

	r := res.GetLookup()
	err = cmp.Or(c.checkLen(len(r.GetFound()), n), c.checkLen(len(r.GetValues()), n), c.checkLen(len(r.GetTimes()), n))
	if err != nil {
		return nil, err
	}

	for i := range n {
		results[i] = graph.LookupResult{
			Found: r.Found[i],
			Value: r.Values[i],
			Time:  r.Times[i],
			Props: r.Properties[uint32(i)],
		}
	}
	return res, nil
}

func serveLookup(
	ctx context.Context, local Local, ro graph.ReadOptions, req *peerv1.LookupRequest,
) (*peerv1.Response, error) {
	n := len(req.GetSelectors())
	if len(req.GetVertexIds()) != n || len(req.GetNeighbors()) != n {
		return nil, graph.Invalidf("selectors", "as many as vertex_ids and peers", "the list has %d elements", n)
	}

	qs := make([]graph.Lookup, n)
	results := make([]graph.LookupResult, n)
	for i, selector := range req.GetSelectors() {
		q := &qs[i]
		unpackSelector(q, selector)
		q.List.Vertex.ID = req.VertexIds[i]
		q.Neighbor = req.Neighbors[i]
		q.Key = string(req.Keys[uint32(i)])
	}

	if req.GetVersioned() {
		return serveVersionedLookup(ctx, local, qs, results)
	}

	token, err := local.Lookup(ctx, ro, qs, windowFromProto(req.GetWindow()), results)
	if err != nil {
		return nil, err
	}
	return &peerv1.Response{Token: token.Encode(), Lookup: lookupResultsToProto(results)}, nil
}

func serveVersionedLookup(
	ctx context.Context, local Local, qs []graph.Lookup, results []graph.LookupResult,
) (*peerv1.Response, error) {
	versions := make([]graph.ReadVersion, len(qs))
	if err := local.LookupVersioned(ctx, qs, results, versions); err != nil {
		return nil, err
	}
	res := lookupResultsToProto(results)
	res.Applied = make([]uint64, len(qs))
	res.Changed = make([]uint64, len(qs))
	for i, v := range versions {
		res.Applied[i], res.Changed[i] = uint64(v.Applied), uint64(v.Changed)
	}
	return &peerv1.Response{Lookup: res}, nil
}

func lookupResultsToProto(results []graph.LookupResult) *peerv1.LookupResponse {
	n := len(results)
	res := &peerv1.LookupResponse{
		Found:      make([]bool, n),
		Values:     make([]int64, n),
		Times:      make([]int64, n),
		Properties: map[uint32][]byte{},
	}
	for i, r := range results {
		res.Found[i], res.Values[i], res.Times[i] = r.Found, r.Value, r.Time
		if len(r.Props) > 0 {
			res.Properties[uint32(i)] = r.Props
		}
	}
	return res
}
