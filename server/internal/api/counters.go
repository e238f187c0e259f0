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
	IncrBy(ctx context.Context, incs []graph.Increment, requestID string) ([]graph.IncrResult, string, error)
	// GetCounters returns one value per element of refs.
	GetCounters(ctx context.Context, opts graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error)
	SetCounter(ctx context.Context, ref graph.CounterRef, value, expireAt int64, requestID string) (string, error)
	DeleteCounter(ctx context.Context, ref graph.CounterRef, requestID string) (changed bool, token string, err error)
}

// counterService implements liana.v1.Counters.
type counterService struct {
	pb.UnimplementedCountersServer
	schema  schemaFunc
	ids     idCodec
	backend counterStore
	log     *slog.Logger
}

// The backend validates a single-counter request as a batch of one. These maps convert the field
// paths in its errors to those of the client's request.
var (
	incrementFields = fieldMap{"increments[0]", "increment", "expire_at", "increment.expire_at"}
	counterFields   = fieldMap{"token", "consistency.token", "counters[0]", "counter"}
)

func (s *counterService) IncrBy(ctx context.Context, req *pb.IncrByRequest) (*pb.IncrByResponse, error) {
	var inc graph.Increment
	ctx, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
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
	return &pb.IncrByResponse{Value: results[0].Value, Changed: results[0].Changed, Token: token}, nil
}

func (s *counterService) IncrByBatch(ctx context.Context, req *pb.IncrByBatchRequest) (*pb.IncrByBatchResponse, error) {
	if len(req.GetIncrements()) == 0 || len(req.GetIncrements()) > graph.MaxBatch {
		return nil, batchSizeError("increments", len(req.GetIncrements()))
	}
	incs := make([]graph.Increment, len(req.GetIncrements()))
	ctx, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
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
	resp := &pb.IncrByBatchResponse{Results: make([]*pb.IncrementResult, len(results)), Token: token}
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

func (s *counterService) Get(ctx context.Context, req *pb.GetCounterRequest) (*pb.GetCounterResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var requested []*pb.CounterRef
	var refs []graph.CounterRef
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		requested, refs, err = decodeGet(sc, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 { // The vertex type has no metrics.
		return &pb.GetCounterResponse{}, nil
	}
	values, token, err := s.backend.GetCounters(ctx, opts, refs)
	if err != nil {
		return nil, counterFields.rename(err)
	}
	return &pb.GetCounterResponse{Counters: encodeCounters(requested, values), Token: token}, nil
}

// decodeGet returns the requested counters as two parallel slices: API references, which use names,
// and storage references, which use numeric IDs. If the request names a vertex but no metric,
// decodeGet returns a counter for each metric of the vertex.
func decodeGet(sc schemaCodec, req *pb.GetCounterRequest) ([]*pb.CounterRef, []graph.CounterRef, error) {
	ref := req.GetCounter()
	wanted := req.GetMetrics()
	if len(wanted) > graph.MaxBatch {
		return nil, nil, batchSizeError("metrics", len(wanted))
	}
	if counterKey(ref) != "" || ref.GetVertex() == nil {
		if len(wanted) > 0 {
			return nil, nil, graph.Invalidf("metrics", "only with counter.vertex", "metric names cannot be used without a vertex")
		}
		r, err := sc.decodeCounter("counter", ref)
		return []*pb.CounterRef{ref}, []graph.CounterRef{r}, err
	}
	v, err := sc.decodeVertex("counter.vertex", ref.GetVertex())
	if err != nil {
		return nil, nil, err
	}
	if ref.GetMetric() != "" {
		if _, err := sc.decodeMetric("counter.metric", v.Type, ref.GetMetric()); err != nil {
			return nil, nil, err
		}
		wanted = append([]string{ref.GetMetric()}, wanted...)
	}
	if len(wanted) == 0 {
		for _, m := range sc.Metrics(v.Type) {
			wanted = append(wanted, m.Name)
		}
	}
	requested := make([]*pb.CounterRef, len(wanted))
	refs := make([]graph.CounterRef, len(wanted))
	for i, name := range wanted {
		m, err := sc.decodeMetric(elementPath("metrics", i), v.Type, name)
		if err != nil {
			return nil, nil, err
		}
		requested[i] = &pb.CounterRef{Vertex: ref.GetVertex(), Metric: name}
		refs[i] = graph.CounterRef{Vertex: v, Metric: m}
	}
	return requested, refs, checkKeyBytes("metrics", requested)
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

func (s *counterService) BatchGet(ctx context.Context, req *pb.BatchGetCountersRequest) (*pb.BatchGetCountersResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	requested := req.GetCounters()
	if len(requested) == 0 || len(requested) > graph.MaxBatch {
		return nil, batchSizeError("counters", len(requested))
	}
	refs := make([]graph.CounterRef, len(requested))
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		for i, ref := range requested {
			if refs[i], err = sc.decodeCounter("counter", ref); err != nil {
				return fieldMap{"counter", elementPath("counters", i)}.rename(err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if err := checkKeyBytes("counters", requested); err != nil {
		return nil, err
	}
	values, token, err := s.backend.GetCounters(ctx, opts, refs)
	if err != nil {
		return nil, readFields.rename(err)
	}
	return &pb.BatchGetCountersResponse{Counters: encodeCounters(requested, values), Token: token}, nil
}

func encodeCounters(requested []*pb.CounterRef, values []graph.CounterValue) []*pb.Counter {
	out := make([]*pb.Counter, len(values))
	for i, v := range values {
		out[i] = &pb.Counter{Counter: requested[i], Value: v.Value, Exists: v.Exists, ExpireAt: v.ExpireAt}
	}
	return out
}

func (s *counterService) Set(ctx context.Context, req *pb.SetCounterRequest) (*pb.SetCounterResponse, error) {
	var ref graph.CounterRef
	ctx, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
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
	return &pb.SetCounterResponse{Token: token}, nil
}

func (s *counterService) Delete(ctx context.Context, req *pb.DeleteCounterRequest) (*pb.DeleteCounterResponse, error) {
	var ref graph.CounterRef
	ctx, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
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
	return &pb.DeleteCounterResponse{Changed: changed, Token: token}, nil
}
