package peer

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// serveWrite executes a request of class WRITE.
func serveWrite(ctx context.Context, local Local, req *peerv1.Request) (*peerv1.Response, error) {
	switch body := req.GetBody().(type) {
	case *peerv1.Request_Mutate:
		r := body.Mutate
		ms := mapSlice(r.GetMutations(), mutationFromProto)
		for i := range ms {
			ms[i].Single = r.GetSingle()
		}
		results, token, err := local.Mutate(ctx, ms, graph.Wait(r.GetWait()))
		return &peerv1.Response{Token: token.Encode(), Mutations: mapSlice(results, mutationResultToProto)}, err

	case *peerv1.Request_EditCounters:
		es := mapSlice(body.EditCounters.GetEdits(), counterEditFromProto)
		results, err := local.EditCounters(ctx, es)
		return &peerv1.Response{Edits: mapSlice(results, editResultToProto)}, err

	case *peerv1.Request_InternIds:
		return serveInternIDs(ctx, local, body.InternIds)

	case *peerv1.Request_Deliver:
		ack, err := local.Deliver(ctx, body.Deliver.GetTo(), body.Deliver.GetDelivery())
		return &peerv1.Response{Ack: ack}, err

	case *peerv1.Request_VertexJobs:
		results, err := local.VertexJobs(ctx, mapSlice(body.VertexJobs.GetRequests(), jobRequestFromProto))
		return &peerv1.Response{Jobs: mapSlice(results, func(r graph.JobResult) *peerv1.JobResult {
			return &peerv1.JobResult{Job: vertexJobToProto(r.Job), Error: encodeError(r.Err)}
		})}, err
	}

	return nil, errUnsupportedRequest
}

func (c *Client) write(ctx context.Context, req *peerv1.Request) (*peerv1.Response, error) {
	req.Class = peerv1.Request_WRITE
	return c.call(ctx, true, req)
}

// Mutate implements router.Service.
func (c *Client) Mutate(
	ctx context.Context, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	req := &peerv1.MutateRequest{Mutations: mapSlice(ms, mutationToProto), Wait: uint32(wait)}
	if len(ms) > 0 {
		req.Single = ms[0].Single
	}

	res, err := c.write(ctx, &peerv1.Request{Body: &peerv1.Request_Mutate{Mutate: req}})
	if err != nil {
		return nil, nil, err
	}

	token, err := c.token(res.GetToken())
	if err != nil {
		return nil, nil, err
	}
	if err := c.checkLen(len(res.GetMutations()), len(ms)); err != nil {
		return nil, nil, err
	}

	results := make([]graph.MutationResult, len(ms))
	for i, r := range res.GetMutations() {
		results[i] = graph.MutationResult{
			Outcome:       graph.Outcome(r.GetOutcome()),
			Changed:       r.GetChanged(),
			Created:       r.GetCreated(),
			Err:           decodeError(c.node, r.GetError()),
			Count:         r.Count,
			PreviousLabel: r.GetPreviousLabel(),
			Quota:         quotaStatusFromProto(r.GetQuota()),
		}
		if results[i].Token, err = c.token(r.GetToken()); err != nil {
			return nil, nil, err
		}
	}

	return results, token, nil
}

// EditCounters implements router.Service.
func (c *Client) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	req := &peerv1.EditCountersRequest{Edits: mapSlice(es, counterEditToProto)}
	res, err := c.write(ctx, &peerv1.Request{Body: &peerv1.Request_EditCounters{EditCounters: req}})
	if err != nil {
		return nil, err
	}
	if err := c.checkLen(len(res.GetEdits()), len(es)); err != nil {
		return nil, err
	}

	return mapSlice(res.GetEdits(), func(r *peerv1.EditResult) graph.EditResult {
		return graph.EditResult{
			EditResult: counter.EditResult{
				Before:  counterValueFromProto(r.GetBefore()),
				Value:   r.GetValue(),
				Outcome: counter.Outcome(r.GetOutcome()),
				Changed: r.GetChanged(),
			},
			Position: graph.Position(r.GetPosition()),
			Quota:    quotaStatusFromProto(r.GetQuota()),
			Err:      decodeError(c.node, r.GetError()),
		}
	}), nil
}

// Deliver applies an encoded batch of cross-shard updates to a shard that the remote node leads,
// and returns the encoded acknowledgment.
func (c *Client) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	req := &peerv1.DeliverRequest{To: to, Delivery: delivery}
	res, err := c.write(ctx, &peerv1.Request{Body: &peerv1.Request_Deliver{Deliver: req}})
	return res.GetAck(), err
}

// VertexJobs implements router.Service.
func (c *Client) VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	isWrite := slices.ContainsFunc(reqs, func(req graph.JobRequest) bool { return !req.Op.IsRead() })
	body := &peerv1.VertexJobsRequest{Requests: mapSlice(reqs, jobRequestToProto)}
	res, err := c.call(ctx, isWrite,
		&peerv1.Request{Class: peerv1.Request_WRITE, Body: &peerv1.Request_VertexJobs{VertexJobs: body}})
	if err != nil {
		return nil, err
	}
	if err := c.checkLen(len(res.GetJobs()), len(reqs)); err != nil {
		return nil, err
	}

	return mapSlice(res.GetJobs(), func(r *peerv1.JobResult) graph.JobResult {
		return graph.JobResult{Job: vertexJobFromProto(r.GetJob()), Err: decodeError(c.node, r.GetError())}
	}), nil
}

func jobRequestToProto(req graph.JobRequest) *peerv1.JobRequest {
	return &peerv1.JobRequest{
		Op:         uint32(req.Op),
		VertexType: uint32(req.Vertex.Type),
		VertexId:   req.Vertex.ID,
		EdgeType:   uint32(req.Clear.Type),
		Direction:  uint32(req.Clear.Dir),
		Since:      req.Clear.Since,
		Until:      req.Clear.Until,
		Caller:     req.Caller,
		RequestId:  req.ID.Request,
		Ordinal:    req.ID.Ordinal,
		Sequence:   req.ID.Sequence,
		AgeMillis:  ageMillis(&req.ID),
		WriterHigh: binary.BigEndian.Uint64(req.ID.Writer[:]),
		WriterLow:  binary.BigEndian.Uint64(req.ID.Writer[8:]),
	}
}

func jobRequestFromProto(r *peerv1.JobRequest) graph.JobRequest {
	return graph.JobRequest{
		Op:     graph.VertexOp(r.GetOp()),
		Vertex: vertexFromProto(r),
		Clear: graph.Clear{
			Type:  graph.EdgeType(r.GetEdgeType()),
			Dir:   graph.Direction(r.GetDirection()),
			Since: r.GetSince(),
			Until: r.GetUntil(),
		},
		Caller: r.GetCaller(),
		ID:     writeIDFromProto(r),
	}
}
