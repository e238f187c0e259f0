package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type counterStore interface {
	// EditCounters returns one result per edit. Edits on the same shard are applied together, in order.
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
}

// counterService implements liana.v1.Counters.
type counterService struct {
	pb.UnimplementedCountersServer
	sessions *sessions
	lookups  *lookups
	ids      idCodec
	backend  counterStore
	combiner *combiner
	log      *slog.Logger
	hints    hinter
}

// These maps convert the field paths in the backend's errors to those of the client's request.
var (
	incrementFields  = fieldMap{"edits[0]", "increment", "expire_at", "increment.expire_at"}
	incrementsFields = fieldMap{"edits", "increments"}
	overwriteFields  = fieldMap{"edits[0].counter", "counter", "edits[0].expire_at", "expire_at"}
)

// writeRequest provides the fields that are common to all requests that write counters.
type writeRequest interface {
	GetToken() string
	identified
}

// edit applies es after decode has filled in their counters, and returns the token for the response. An error
// means that no edit was applied, unless its outcome is unknown.
func (s *counterService) edit(
	ctx context.Context, req writeRequest, es []graph.CounterEdit, fields fieldMap, decode func(schemaCodec) error,
) ([]graph.EditResult, string, error) {
	session, err := s.sessions.write(req.GetToken())
	id, idErr := decodeWriteID(req)
	if err := cmp.Or(err, idErr); err != nil {
		return nil, "", err
	}
	for i := range es {
		es[i].ID = id
		es[i].ID.Ordinal = uint32(i)
	}
	ctx, err = s.ids.write(ctx, decode, func(md *graph.Metadata) error { return fields.rename(md.ValidateEdits(es)) })
	if err != nil {
		return nil, "", err
	}
	var results []graph.EditResult
	if len(es) == 1 {
		results = make([]graph.EditResult, 1)
		results[0], err = s.combiner.edit(ctx, es[0])
	} else {
		results, err = s.backend.EditCounters(ctx, es)
	}
	if err != nil {
		return nil, "", fields.rename(err)
	}
	token, err := graph.EditsToken(es, results)
	return results, session.extend(ctx, token), err
}

// editOne applies e to the counter ref, which has the given field path in the request.
func (s *counterService) editOne(
	ctx context.Context, req writeRequest, e graph.CounterEdit, field string, ref *pb.CounterRef, fields fieldMap,
) (graph.EditResult, string, error) {
	es := []graph.CounterEdit{e}
	results, token, err := s.edit(ctx, req, es, fields, func(sc schemaCodec) (err error) {
		// A removal with a write ID assigns an internal ID even to an unknown string ID. A retry then
		// refers to the same internal ID and is recognized as a duplicate.
		creating := es[0].Kind != counter.Remove || es[0].ID.IsSet()
		es[0].Counter, err = sc.creating(creating).decodeWritableCounter(field, ref)
		return err
	})
	if err != nil {
		return graph.EditResult{}, "", err
	}
	return results[0], token, fields.rename(results[0].Err)
}

func (s *counterService) IncrBy(ctx context.Context, req *pb.IncrByRequest) (*pb.IncrByResponse, error) {
	inc := req.GetIncrement()
	res, token, err := s.editOne(ctx, req, decodeIncrement(inc), "increment.counter", inc.GetCounter(), incrementFields)
	if errors.Is(err, graph.ErrOverflow) {
		return nil, rpcerr.WithMetadata(err, "field", "increment.delta",
			"limit", "a sum of -9223372036854775808 to 9223372036854775807")
	}
	if err != nil {
		return nil, err
	}
	return &pb.IncrByResponse{Value: res.Value, Changed: res.Changed, Token: token, Hint: s.hints.forAll()}, nil
}

func (s *counterService) IncrByBatch(ctx context.Context, req *pb.IncrByBatchRequest) (*pb.IncrByBatchResponse, error) {
	if len(req.GetIncrements()) == 0 || len(req.GetIncrements()) > graph.MaxBatch {
		return nil, batchSizeError("increments", len(req.GetIncrements()))
	}
	es := make([]graph.CounterEdit, len(req.GetIncrements()))
	for i, p := range req.GetIncrements() {
		es[i] = decodeIncrement(p)
	}
	results, token, err := s.edit(ctx, req, es, incrementsFields, func(sc schemaCodec) (err error) {
		sc = sc.creating(true)
		for i, p := range req.GetIncrements() {
			if es[i].Counter, err = sc.decodeWritableCounter("counter", p.GetCounter()); err != nil {
				// Format the field path only on failure.
				_, err = sc.decodeWritableCounter(elementPath("increments", i)+".counter", p.GetCounter())
				return err
			}
		}
		return nil
	})
	if err == nil && !slices.ContainsFunc(results, func(r graph.EditResult) bool {
		return !errors.Is(r.Err, graph.ErrSchemaChanged)
	}) {
		err = graph.ErrSchemaChanged // No increment was applied, so the whole batch can be repeated.
	}
	if err != nil {
		return nil, err
	}
	resp := &pb.IncrByBatchResponse{
		Results: make([]*pb.IncrementResult, len(results)), Token: token, Hint: s.hints.forAll(),
	}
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

// decodeIncrement decodes all fields of p except its counter.
func decodeIncrement(p *pb.Increment) graph.CounterEdit {
	if p == nil {
		p = &pb.Increment{}
	}
	return graph.CounterEdit{
		Kind: counter.Add, Value: p.Delta, Bounds: counter.BoundsOf(p.Min, p.Max), ExpireAt: p.ExpireAt,
		Quota: decodeQuota(p.Quota), Receipt: p.Receipt,
	}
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
			return nil, graph.Invalidf("metrics", "only with counter.vertex",
				"metric names cannot be used without a vertex")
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
		b.addCounter(graph.CounterRef{Vertex: v, Metric: m})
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
		return graph.Invalidf(field, fmt.Sprintf("at most %d bytes of keys", maxKeyBytes),
			"the request has %d bytes of keys, IDs and names", n)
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
	b.addCounter(c)
	return sc.Schema.ValidateCounter("counter", &c, false)
}

func encodeCounters(requested []*pb.CounterRef, values []graph.LookupResult) []*pb.Counter {
	out := make([]*pb.Counter, len(values))
	for i, v := range values {
		out[i] = &pb.Counter{Counter: requested[i], Value: v.Value, Exists: v.Found, ExpireAt: v.Time}
	}
	return out
}

func (s *counterService) Set(ctx context.Context, req *pb.SetCounterRequest) (*pb.SetCounterResponse, error) {
	e := graph.CounterEdit{
		Kind: counter.Put, Value: req.GetValue(), ExpireAt: req.GetExpireAt(), RejectPastExpiry: true,
	}
	res, token, err := s.editOne(ctx, req, e, "counter", req.GetCounter(), overwriteFields)
	if err != nil {
		return nil, err
	}
	if res.Outcome == counter.Capped {
		return nil, graph.Invalidf("value", "a value between the metric's min and max", "%d is out of range", e.Value)
	}
	return &pb.SetCounterResponse{Token: token}, nil
}

func (s *counterService) Delete(ctx context.Context, req *pb.DeleteCounterRequest) (*pb.DeleteCounterResponse, error) {
	e := graph.CounterEdit{Kind: counter.Remove}
	res, token, err := s.editOne(ctx, req, e, "counter", req.GetCounter(), overwriteFields)
	if err != nil {
		return nil, err
	}
	return &pb.DeleteCounterResponse{Changed: res.Changed, Token: token}, nil
}
