package peer

import (
	"context"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// serveRead executes a request of class READ. A new kind of read needs a field in Request in
// calls.proto, a case here and a Client method below.
func (s *callsServer) serveRead(ctx context.Context, req *peerv1.Request) (*peerv1.Response, error) {
	local := s.local
	ro, err := readOptionsFromProto(req.GetOptions())
	if err != nil {
		return nil, err
	}

	switch body := req.GetBody().(type) {
	case *peerv1.Request_Lookup:
		return serveLookup(ctx, local, &s.lookupResults, ro, body.Lookup)

	case *peerv1.Request_ListEdges:
		r := body.ListEdges
		page, err := local.ListEdges(ctx, ro, graph.ListQuery{
			List:          listKeyFromProto(r.GetList()),
			Order:         graph.Order(r.GetOrder()),
			PageSize:      int(r.GetPageSize()),
			PageToken:     r.GetPageToken(),
			Skip:          r.GetSkip(),
			Window:        windowFromProto(r.GetWindow()),
			NeighborTypes: convertAll[graph.VertexType](r.GetNeighborTypes()),
			Label:         r.GetLabel(),
			OmitProps:     r.GetOmitProps(),
			IncludeHidden: r.GetIncludeHidden(),
		})
		edges := mapSlice(page.Edges, edgeToProto)
		return &peerv1.Response{
			Token: page.Token.Encode(),
			Page: &peerv1.EdgePage{
				Edges:         edges,
				NextPageToken: page.Next,
				NeighborTypes: convertAll[uint32](page.NeighborTypes),
			},
		}, err

	case *peerv1.Request_ReadLists:
		runs := make([]graph.ListRun, len(body.ReadLists.GetReads()))
		token, err := local.ReadLists(ctx, ro, mapSlice(body.ReadLists.GetReads(), listReadFromProto), runs)
		return &peerv1.Response{Token: token.Encode(), Runs: mapSlice(runs, listRunToProto)}, err

	case *peerv1.Request_MergeLists:
		return serveMergeLists(ctx, local, ro, body.MergeLists)

	case *peerv1.Request_FindNeighbors:
		r := body.FindNeighbors
		found := make([]graph.FoundNeighbors, len(r.GetLists()))
		token, err := local.FindNeighbors(ctx, ro, mapSlice(r.GetLists(), listKeyFromProto), r.GetNeighbors(), found)
		return &peerv1.Response{Token: token.Encode(), Found: mapSlice(found, foundNeighborsToProto)}, err

	case *peerv1.Request_LookupIds:
		return serveLookupIDs(ctx, local, ro, body.LookupIds)

	case *peerv1.Request_LookupStrings:
		return serveLookupStrings(ctx, local, ro, body.LookupStrings)

	case *peerv1.Request_ShardRanking:
		return serveShardRanking(ctx, local, body.ShardRanking)

	case *peerv1.Request_ShardTotals:
		return serveShardTotals(ctx, local, body.ShardTotals)

	case *peerv1.Request_ReadFills:
		fills := make([]graph.Fill, len(body.ReadFills.GetFills()))
		err := local.ReadFills(ctx, mapSlice(body.ReadFills.GetFills(), fillRequestFromProto), fills)
		return &peerv1.Response{Fills: mapSlice(fills, fillToProto)}, err
	}

	return nil, errUnsupportedRequest
}

func (c *Client) read(ctx context.Context, ro graph.ReadOptions, req *peerv1.Request) (*peerv1.Response, error) {
	req.Class, req.Options = peerv1.Request_READ, readOptionsToProto(ro)
	return c.call(ctx, false, req)
}

// token returns the consistency token of a response.
func (c *Client) token(text string) (*graph.Token, error) {
	t, err := graph.ParseToken(text)
	if err != nil {
		return nil, c.errMalformed(err)
	}
	return t, nil
}

// ListEdges implements router.Service.
func (c *Client) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	req := &peerv1.ListEdgesRequest{
		List:          listKeyToProto(q.List),
		Order:         uint32(q.Order),
		PageSize:      uint32(q.PageSize),
		PageToken:     q.PageToken,
		Skip:          q.Skip,
		Window:        windowToProto(q.Window),
		NeighborTypes: convertAll[uint32](q.NeighborTypes),
		Label:         q.Label,
		OmitProps:     q.OmitProps,
		IncludeHidden: q.IncludeHidden,
	}
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_ListEdges{ListEdges: req}})
	if err != nil {
		return graph.ListPage{}, err
	}

	page := graph.ListPage{
		Edges:         mapSlice(res.GetPage().GetEdges(), edgeFromProto),
		Next:          res.GetPage().GetNextPageToken(),
		NeighborTypes: convertAll[graph.VertexType](res.GetPage().GetNeighborTypes()),
	}
	if page.Token, err = c.token(res.GetToken()); err == nil && len(q.NeighborTypes) > 1 {
		err = c.checkLen(len(page.NeighborTypes), len(page.Edges))
	}
	return page, err
}

// ReadLists implements router.Service.
func (c *Client) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	req := &peerv1.ReadListsRequest{Reads: mapSlice(reads, listReadToProto)}
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_ReadLists{ReadLists: req}})
	if err != nil {
		return nil, err
	}
	if err := c.checkLen(len(res.GetRuns()), len(reads)); err != nil {
		return nil, err
	}

	for i, r := range res.GetRuns() {
		if err := c.checkLen(len(r.GetTimes()), len(r.GetNeighbors())); err != nil {
			return nil, err
		}
		runs[i] = graph.ListRun{
			Neighbors: r.GetNeighbors(),
			Times:     deltaDecode(r.GetTimes()),
			More:      r.GetMore(),
			Done:      r.GetDone(),
		}
		if len(reads[i].NeighborTypes) > 1 {
			if err := c.checkLen(len(r.GetNeighborTypes()), len(r.GetNeighbors())); err != nil {
				return nil, err
			}
			runs[i].NeighborTypes = convertAll[graph.VertexType](r.GetNeighborTypes())
		}
	}

	return c.token(res.GetToken())
}

// FindNeighbors implements router.Service.
func (c *Client) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	req := &peerv1.FindNeighborsRequest{
		Lists:     mapSlice(lists, listKeyToProto),
		Neighbors: neighbors,
	}
	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_FindNeighbors{FindNeighbors: req}})
	if err != nil {
		return nil, err
	}
	if err := c.checkLen(len(res.GetFound()), len(lists)); err != nil {
		return nil, err
	}

	for i, f := range res.GetFound() {
		at := deltaDecode(f.GetAt())
		if err := c.checkLen(len(f.GetTimes()), len(at)); err != nil {
			return nil, err
		}
		for _, k := range at {
			if int(k) >= len(neighbors) {
				return nil, c.checkLen(int(k)+1, len(neighbors))
			}
		}

		found[i] = graph.FoundNeighbors{Indexes: at, Times: deltaDecode(f.GetTimes())}
	}

	return c.token(res.GetToken())
}

// ReadFills implements router.Service. It reads the data for cache entries. It uses the shared
// stream only if the response will be small.
func (c *Client) ReadFills(ctx context.Context, requests []graph.FillRequest, fills []graph.Fill) error {
	req := &peerv1.ReadFillsRequest{Fills: mapSlice(requests, fillRequestToProto)}

	call := c.call
	edges := 0
	for i := range requests {
		edges += 1 + requests[i].Edges + int(requests[i].Span/128) // An edge takes as much space as 128 bits.
	}
	if edges > graph.MaxPageSize {
		call = c.callUnbatched
	}

	res, err := call(ctx, false,
		&peerv1.Request{Class: peerv1.Request_READ, Body: &peerv1.Request_ReadFills{ReadFills: req}})
	if err != nil {
		return err
	}
	if err := c.checkLen(len(res.GetFills()), len(requests)); err != nil {
		return err
	}

	for i, e := range res.GetFills() {
		if fills[i], err = c.fillFromProto(&requests[i], e); err != nil {
			return err
		}
	}
	return nil
}

func serveShardRanking(ctx context.Context, local Local, req *peerv1.ShardRankingRequest) (*peerv1.Response, error) {
	part, err := local.ShardRanking(ctx, graph.RankingQuery{
		Key:   req.GetKey(),
		Shard: descriptorFromProto(req.GetShard()),
		Since: req.GetSince(),
		Limit: int(req.GetLimit()),
	})
	res := &peerv1.ShardRankingResponse{Since: part.Since}
	for _, v := range part.Entries {
		res.Ids, res.Counts = append(res.Ids, v.ID), append(res.Counts, v.Count)
	}
	return &peerv1.Response{ShardRanking: res}, err
}

// ShardRanking implements router.Service.
func (c *Client) ShardRanking(ctx context.Context, q graph.RankingQuery) (graph.Ranking, error) {
	req := &peerv1.ShardRankingRequest{
		Key:   q.Key,
		Shard: descriptorToProto(q.Shard),
		Since: q.Since,
		Limit: uint32(q.Limit),
	}
	res, err := c.read(ctx, graph.ReadOptions{}, &peerv1.Request{Body: &peerv1.Request_ShardRanking{ShardRanking: req}})
	if err != nil {
		return graph.Ranking{}, err
	}
	ids := res.GetShardRanking().GetIds()
	counts := res.GetShardRanking().GetCounts()
	part := graph.Ranking{Since: res.GetShardRanking().GetSince()}
	for i := range min(len(ids), len(counts)) {
		part.Entries = append(part.Entries, graph.RankedVertex{ID: ids[i], Count: counts[i]})
	}
	return part, c.checkLen(len(counts), len(ids))
}

func serveShardTotals(ctx context.Context, local Local, req *peerv1.ShardTotalsRequest) (*peerv1.Response, error) {
	q := graph.TotalsQuery{Shard: descriptorFromProto(req.GetShard()), SchemaVersion: req.GetSchemaVersion()}
	totals, err := local.ShardTotals(ctx, q)
	return &peerv1.Response{ShardTotals: mapSlice(totals, func(t graph.Total) *peerv1.ShardTotal {
		return &peerv1.ShardTotal{Id: uint32(t.ID), High: t.High, Low: t.Low}
	})}, err
}

// ShardTotals implements router.Service.
func (c *Client) ShardTotals(ctx context.Context, q graph.TotalsQuery) (graph.Totals, error) {
	req := &peerv1.ShardTotalsRequest{Shard: descriptorToProto(q.Shard), SchemaVersion: q.SchemaVersion}
	res, err := c.read(ctx, graph.ReadOptions{}, &peerv1.Request{Body: &peerv1.Request_ShardTotals{ShardTotals: req}})
	return mapSlice(res.GetShardTotals(), func(t *peerv1.ShardTotal) graph.Total {
		return graph.Total{ID: graph.TotalID(t.GetId()), High: t.GetHigh(), Low: t.GetLow()}
	}), err
}
