package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type counterStore interface {
	IncrBy(ctx context.Context, incs []graph.Increment, requestID string) ([]graph.IncrResult, *graph.Token, error)
	SetCounter(ctx context.Context, ref graph.CounterRef, value, expireAt int64, requestID string) (*graph.Token, error)
	DeleteCounter(ctx context.Context, ref graph.CounterRef, requestID string) (changed bool, token *graph.Token, err error)
}

// counterService implements liana.v1.Counters.
type counterService struct {
	pb.UnimplementedCountersServer
	sessions *sessions
	lookups  *lookups
	ids      idCodec
	backend  counterStore
	log      *slog.Logger
}

// The backend validates a single-counter request as a batch of one. These maps convert the field
// paths in its errors to those of the client's request.
var (
	incrementFields = fieldMap{"increments[0]", "increment", "expire_at", "increment.expire_at"}
	counterFields   = fieldMap{"counters[0]", "counter"}
)

func (s *counterService) IncrBy(ctx context.Context, req *pb.IncrByRequest) (*pb.IncrByResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	var inc graph.Increment
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		inc, err = decodeIncrement(sc, "increment", req.GetIncrement())
		return err
	}, func(md *graph.Metadata) error {
		return incrementFields.rename(md.ValidateIncrements([]graph.Increment{inc}, req.GetRequestId()))
	})
	if err != nil {
		return nil, err
	}
	results, token, err := s.backend.IncrBy(ctx, []graph.Increment{inc}, req.GetRequestId())
	if err == nil {
		err = results[0].Err
	}
	if errors.Is(err, graph.ErrOverflow) {
		return nil, rpcerr.WithMetadata(err, "field", "increment.delta",
			"limit", "a sum of -9223372036854775808 to 9223372036854775807")
	}
	if err != nil {
		return nil, incrementFields.rename(err)
	}
	return &pb.IncrByResponse{Value: results[0].Value, Changed: results[0].Changed, Token: session.extend(ctx, token)}, nil
}

func (s *counterService) IncrByBatch(ctx context.Context, req *pb.IncrByBatchRequest) (*pb.IncrByBatchResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	if len(req.GetIncrements()) == 0 || len(req.GetIncrements()) > graph.MaxBatch {
		return nil, batchSizeError("increments", len(req.GetIncrements()))
	}
	incs := make([]graph.Increment, len(req.GetIncrements()))
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		for i, p := range req.GetIncrements() {
			if incs[i], err = decodeIncrement(sc, "increment", p); err != nil {
				_, err = decodeIncrement(sc, elementPath("increments", i), p) // Format the field path only on failure.
				return err
			}
		}
		return nil
	}, func(md *graph.Metadata) error {
		return md.ValidateIncrements(incs, req.GetRequestId())
	})
	if err != nil {
		return nil, err
	}
	results, token, err := s.backend.IncrBy(ctx, incs, req.GetRequestId())
	if err == nil && !slices.ContainsFunc(results, func(r graph.IncrResult) bool { return !errors.Is(r.Err, graph.ErrSchemaChanged) }) {
		err = graph.ErrSchemaChanged // No increment was applied, so the whole batch can be repeated.
	}
	if err != nil {
		return nil, err
	}
	resp := &pb.IncrByBatchResponse{Results: make([]*pb.IncrementResult, len(results)), Token: session.extend(ctx, token)}
	for i, r := range results {
		resp.Results[i] = &pb.IncrementResult{Value: r.Value, Changed: r.Changed}
		if r.Err != nil {
			v := rpcerr.Report(ctx, s.log, r.Err)
			resp.Results[i].Limit, resp.Results[i].ResetAt = v.Limit, v.ResetAt
			resp.Results[i].ErrorReason, resp.Results[i].ErrorMessage = v.Reason, v.Message
			resp.Results[i].Retryable = v.Retryable()
		}
	}
	return resp, nil
}

func decodeIncrement(sc schemaCodec, field string, p *pb.Increment) (graph.Increment, error) {
	ref, err := sc.creating(true).decodeWritableCounter(field+".counter", p.GetCounter())
	if err != nil {
		return graph.Increment{}, err
	}
	inc := graph.Increment{Counter: ref, Delta: p.GetDelta(), ExpireAt: p.GetExpireAt(), Quota: decodeQuota(p.GetQuota())}
	if p.Min != nil {
		inc.Min, inc.HasMin = *p.Min, true
	}
	if p.Max != nil {
		inc.Max, inc.HasMax = *p.Max, true
	}
	return inc, nil
}

func (s *counterService) Get(ctx context.Context, req *pb.GetCounterRequest) (_ *pb.GetCounterResponse, err error) {
	var requested []*pb.CounterRef
	resp := &pb.GetCounterResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) (err error) {
		requested, err = decodeGet(sc, b, req)
		return err
	}, func(results []graph.LookupResult) error {
		resp.Counters = encodeCounters(requested, results)
		return nil
	})
	return resp, err
}

// decodeGet adds a lookup for each requested counter and returns the counters. If the request names a
// vertex but no metric, it requests every metric of the vertex.
func decodeGet(sc schemaCodec, b *lookupBatch, req *pb.GetCounterRequest) ([]*pb.CounterRef, error) {
	ref := req.GetCounter()
	wanted := req.GetMetrics()
	if len(wanted) > graph.MaxBatch {
		return nil, batchSizeError("metrics", len(wanted))
	}
	if counterKey(ref) != "" || ref.GetVertex() == nil {
		if len(wanted) > 0 {
			return nil, graph.Invalidf("metrics", "only with counter.vertex", "metric names cannot be used without a vertex")
		}
		return []*pb.CounterRef{ref}, sc.addCounterLookup(b, ref)
	}
	v, err := sc.decodeVertex("counter.vertex", ref.GetVertex())
	if err != nil {
		return nil, err
	}
	if ref.GetMetric() != "" {
		if _, err := sc.decodeMetric("counter.metric", v.Type, ref.GetMetric()); err != nil {
			return nil, err
		}
		wanted = append([]string{ref.GetMetric()}, wanted...)
	}
	if len(wanted) == 0 {
		for _, m := range sc.Metrics(v.Type) {
			wanted = append(wanted, m.Name)
		}
	}
	requested := make([]*pb.CounterRef, len(wanted))
	for i, name := range wanted {
		m, err := sc.decodeMetric(elementPath("metrics", i), v.Type, name)
		if err != nil {
			return nil, err
		}
		requested[i] = &pb.CounterRef{Vertex: ref.GetVertex(), Metric: name}
		b.add(graph.CounterLookup(graph.CounterRef{Vertex: v, Metric: m}))
	}
	return requested, checkKeyBytes("metrics", requested)
}

// maxKeyBytes limits the total size of the keys, IDs and names in a read request. The response
// echoes them and must stay below gRPC's 4 MiB message limit.
const maxKeyBytes = 3 << 20

func checkKeyBytes(field string, refs []*pb.CounterRef) error {
	n := 0
	for _, ref := range refs {
		n += len(counterKey(ref)) + len(ref.GetVertex().GetType()) + len(ref.GetVertex().GetId()) + len(ref.GetMetric())
	}
	if n > maxKeyBytes {
		return graph.Invalidf(field, fmt.Sprintf("at most %d bytes of keys", maxKeyBytes), "the request has %d bytes of keys, IDs and names", n)
	}
	return nil
}

func (s *counterService) BatchGet(
	ctx context.Context, req *pb.BatchGetCountersRequest,
) (_ *pb.BatchGetCountersResponse, err error) {
	requested := req.GetCounters()
	if len(requested) == 0 || len(requested) > graph.MaxBatch {
		return nil, batchSizeError("counters", len(requested))
	}
	resp := &pb.BatchGetCountersResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) error {
		for i, ref := range requested {
			if err := sc.addCounterLookup(b, ref); err != nil {
				return fieldMap{"counter", elementPath("counters", i)}.rename(err)
			}
		}
		return checkKeyBytes("counters", requested)
	}, func(results []graph.LookupResult) error {
		resp.Counters = encodeCounters(requested, results)
		return nil
	})
	return resp, err
}

func (sc schemaCodec) addCounterLookup(b *lookupBatch, ref *pb.CounterRef) error {
	c, err := sc.decodeCounter("counter", ref)
	if err != nil {
		return err
	}
	b.add(graph.CounterLookup(c))
	return graph.ValidateCounter(sc.Schema, "counter", &c, false)
}

func encodeCounters(requested []*pb.CounterRef, values []graph.LookupResult) []*pb.Counter {
	out := make([]*pb.Counter, len(values))
	for i, v := range values {
		out[i] = &pb.Counter{Counter: requested[i], Value: v.Value, Exists: v.Found, ExpireAt: v.Time}
	}
	return out
}

func (s *counterService) Set(ctx context.Context, req *pb.SetCounterRequest) (*pb.SetCounterResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	var ref graph.CounterRef
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		ref, err = sc.creating(true).decodeWritableCounter("counter", req.GetCounter())
		return err
	}, func(md *graph.Metadata) error {
		return md.ValidateOverwrite(req.GetExpireAt(), req.GetRequestId())
	})
	if err != nil {
		return nil, err
	}
	token, err := s.backend.SetCounter(ctx, ref, req.GetValue(), req.GetExpireAt(), req.GetRequestId())
	if err != nil {
		return nil, counterFields.rename(err)
	}
	return &pb.SetCounterResponse{Token: session.extend(ctx, token)}, nil
}

func (s *counterService) Delete(ctx context.Context, req *pb.DeleteCounterRequest) (*pb.DeleteCounterResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	var ref graph.CounterRef
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		// If the request has a request ID, assign an internal ID even to an unknown string vertex ID. A
		// retry then refers to the same internal ID and is recognized as a duplicate.
		ref, err = sc.creating(req.GetRequestId() != "").decodeWritableCounter("counter", req.GetCounter())
		return err
	}, func(md *graph.Metadata) error {
		return md.ValidateOverwrite(0, req.GetRequestId())
	})
	if err != nil {
		return nil, err
	}
	changed, token, err := s.backend.DeleteCounter(ctx, ref, req.GetRequestId())
	if err != nil {
		return nil, counterFields.rename(err)
	}
	return &pb.DeleteCounterResponse{Changed: changed, Token: session.extend(ctx, token)}, nil
}
