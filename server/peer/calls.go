package peer

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// Local serves requests from the replicas on this node.
type Local interface {
	router.Service
	Checker
	BackupSource
	Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error)
}

// calls serves the Calls of other nodes: decode, call, encode.
type calls struct {
	peerv1.UnimplementedCallsServer
	local Local
}

func (c *calls) Mutate(ctx context.Context, req *peerv1.MutateRequest) (*peerv1.MutateResponse, error) {
	res, token, err := c.local.Mutate(ctx, mapSlice(req.GetMutations(), mutationFromProto), graph.Wait(req.GetWait()))
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.MutateResponse{Results: mapSlice(res, mutationResultToProto), Token: token}, nil
}

func (c *calls) HasEdges(ctx context.Context, req *peerv1.HasEdgesRequest) (*peerv1.HasEdgesResponse, error) {
	exists := make([]bool, len(req.GetDsts()))
	token, err := c.local.HasEdges(ctx, readOptionsFromProto(req.GetOptions()), graph.EdgeType(req.GetType()), req.GetSrcs(), req.GetDsts(), exists)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.HasEdgesResponse{Exists: exists, Token: token}, nil
}

func (c *calls) GetEdge(ctx context.Context, req *peerv1.GetEdgeRequest) (*peerv1.GetEdgeResponse, error) {
	e, token, err := c.local.GetEdge(ctx, readOptionsFromProto(req.GetOptions()), graph.EdgeType(req.GetType()), req.GetSrc(), req.GetDst())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.GetEdgeResponse{Edge: edgeToProto(e), Token: token}, nil
}

func (c *calls) CountEdges(ctx context.Context, req *peerv1.CountEdgesRequest) (*peerv1.CountEdgesResponse, error) {
	counts := make([]uint64, len(req.GetLists()))
	token, err := c.local.CountEdges(ctx, readOptionsFromProto(req.GetOptions()), mapSlice(req.GetLists(), listKeyFromProto), windowFromProto(req.GetWindow()), counts)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.CountEdgesResponse{Counts: counts, Token: token}, nil
}

func (c *calls) ListEdges(ctx context.Context, req *peerv1.ListEdgesRequest) (*peerv1.ListEdgesResponse, error) {
	page, err := c.local.ListEdges(ctx, readOptionsFromProto(req.GetOptions()), graph.ListQuery{
		List: listKeyFromProto(req.GetList()), Order: graph.Order(req.GetOrder()), PageSize: int(req.GetPageSize()),
		PageToken: req.GetPageToken(), Skip: req.GetSkip(), Window: windowFromProto(req.GetWindow()),
	})
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.ListEdgesResponse{Edges: mapSlice(page.Edges, edgeToProto), NextPageToken: page.Next, Token: page.Token}, nil
}

func (c *calls) Increment(ctx context.Context, req *peerv1.IncrementRequest) (*peerv1.IncrementResponse, error) {
	ordinals := mapSlice(req.GetIncrements(), (*peerv1.Increment).GetOrdinal)
	res, token, err := c.local.IncrPart(ctx, mapSlice(req.GetIncrements(), incrementFromProto), ordinals, req.GetRequestId())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.IncrementResponse{Results: mapSlice(res, incrResultToProto), Token: token}, nil
}

func (c *calls) GetCounters(ctx context.Context, req *peerv1.GetCountersRequest) (*peerv1.GetCountersResponse, error) {
	values, token, err := c.local.GetCounters(ctx, readOptionsFromProto(req.GetOptions()), mapSlice(req.GetCounters(), counterRefFromProto))
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.GetCountersResponse{Values: mapSlice(values, counterValueToProto), Token: token}, nil
}

func (c *calls) SetCounter(ctx context.Context, req *peerv1.SetCounterRequest) (*peerv1.SetCounterResponse, error) {
	token, err := c.local.SetCounter(ctx, counterRefFromProto(req.GetCounter()), req.GetValue(), req.GetExpireAt())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.SetCounterResponse{Token: token}, nil
}

func (c *calls) DeleteCounter(ctx context.Context, req *peerv1.DeleteCounterRequest) (*peerv1.DeleteCounterResponse, error) {
	existed, token, err := c.local.DeleteCounter(ctx, counterRefFromProto(req.GetCounter()))
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.DeleteCounterResponse{Existed: existed, Token: token}, nil
}

func (c *calls) EditCounters(ctx context.Context, req *peerv1.EditCountersRequest) (*peerv1.EditCountersResponse, error) {
	res, err := c.local.EditCounters(ctx, mapSlice(req.GetEdits(), counterEditFromProto))
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.EditCountersResponse{Results: mapSlice(res, editResultToProto)}, nil
}

func (c *calls) Deliver(ctx context.Context, req *peerv1.DeliverRequest) (*peerv1.DeliverResponse, error) {
	answer, err := c.local.Deliver(ctx, req.GetTo(), req.GetDelivery())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.DeliverResponse{Answer: answer}, nil
}
