package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	pb "github.com/lianadb/liana/proto/liana/v1"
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
	owners   func() graph.Owners
	log      *slog.Logger
	hints    hinter
}

// These maps convert the field paths in the backend's errors to those of the client's request.
var (
	incrementFields  = fieldMap{"edits[0]", "increment", "expire_at", "increment.expire_at"}
	incrementsFields = fieldMap{"edits", "increments"}
	overwriteFields  = fieldMap{"edits[0].counter", "counter", "edits[0].expire_at", "expire_at"}
)

// writeRequest provides the fields that are common to all requests that write edges or counters.
type writeRequest interface {
	GetToken() string
	identified
}

// decodeEditID sets the cause and the write ID of the only edit of a request.
func decodeEditID(req writeRequest, e *graph.CounterEdit) (err error) {
	if e.ID, err = decodeWriteID(req); err != nil {
		return err
	}
	if req, ok := req.(withCause); ok {
		e.Cause, err = decodeCause(req)
	}
	return err
}

func (s *counterService) BatchIncrBy(ctx context.Context, req *pb.BatchIncrByRequest) (*pb.BatchIncrByResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	id, err := decodeWriteID(req)
	if err != nil {
		return nil, err
	}
	cause, err := decodeCause(req)
	if err != nil {
		return nil, err
	}

	increments := req.GetIncrements()
	ctx, batch, err := decodeItems(ctx, s.ids, "increments", len(increments),
		func(sc schemaCodec, v graph.WriteValidator, i int, out *graph.CounterEdit) (err error) {
			*out = decodeIncrement(increments[i])
			out.Cause = cause

			// The increments share the request's ID. The ordinal gives each its own saved result for a retry.
			out.ID = id
			out.ID.Ordinal = uint32(i)

			ref := increments[i].GetCounter()
			out.Counter, err = sc.creating(true).decodeWritableCounter("counter", ref)
			if errors.Is(err, graph.ErrDerived) { // It is no InvalidError, so its path cannot be completed later.
				_, err = sc.decodeWritableCounter(elementPath("increments", i)+".counter", ref)
			}
			if err != nil {
				return err
			}
			return v.ValidateEdit(out)
		})
	if err != nil {
		return nil, err
	}

	results, err := s.applyEdits(ctx, batch.valid)
	if err != nil {
		return nil, err
	}
	token := graph.EditsToken(batch.valid, results)

	failed := func(err error) graph.EditResult { return graph.EditResult{Err: err} }
	results = withInvalidItems(results, batch.invalid, failed)

	resp := &pb.BatchIncrByResponse{
		Results: make([]*pb.IncrementResult, len(results)),
		Token:   session.extend(ctx, token),
		Hint:    s.hints.forAll(),
	}
	for i, r := range results {
		resp.Results[i] = &pb.IncrementResult{Value: r.Value, Changed: r.Changed, Quota: encodeQuotaStatus(r.Quota)}
		if r.Err != nil {
			resp.Errors = append(resp.Errors, reportItemError(ctx, s.log, i, r.Err))
		}
	}
	return resp, nil
}

// applyEdits applies the valid increments of a batch, if it has any. An error means that none was applied.
func (s *counterService) applyEdits(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	if len(es) == 0 {
		return nil, nil
	}

	results, err := s.backend.EditCounters(ctx, es)
	if err != nil {
		return nil, incrementsFields.rename(err)
	}

	usedCurrentSchema := func(r graph.EditResult) bool { return !errors.Is(r.Err, graph.ErrSchemaChanged) }
	if !slices.ContainsFunc(results, usedCurrentSchema) {
		return nil, graph.ErrSchemaChanged // No increment was applied, so the whole batch can be repeated.
	}
	return results, nil
}

// decodeIncrement decodes all fields of p except its counter.
func decodeIncrement(p *pb.Increment) graph.CounterEdit {
	if p == nil {
		p = &pb.Increment{}
	}
	return graph.CounterEdit{
		Kind:              counter.Add,
		Value:             p.Delta,
		Bounds:            counter.BoundsOf(p.Min, p.Max),
		ExpireAt:          p.ExpireAt,
		Quota:             decodeQuota(p.Quota),
		Receipt:           p.Receipt,
		ReceiptTTLSeconds: p.ReceiptTtlSeconds,
		Time:              p.Time,
		TotalOnly:         p.TotalOnly,
	}
}

func (s *counterService) Get(ctx context.Context, req *pb.GetCounterRequest) (_ *pb.GetCounterResponse, err error) {
	resp := &pb.GetCounterResponse{}
	var seriesLengths []int
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) (err error) {
		requested, err := decodeGet(sc, b, req)
		if err != nil {
			return err
		}

		resp.Counters = newCounters(requested)
		if !readsPeriods(req) {
			return nil
		}
		seriesLengths, err = selectPeriods(sc, b, req, resp.Counters)
		return err
	}, func(results []graph.LookupResult) error {
		return setCounters(resp.Counters, results, seriesLengths)
	})
	return resp, err
}

func readsPeriods(req *pb.GetCounterRequest) bool { return req.GetWindow() != nil || req.GetByPeriod() }

// selectPeriods makes the lookups of b read the window of req instead of totals. It sets the range of each counter. If
// req asks for series, it returns their lengths.
func selectPeriods(
	sc schemaCodec, b *lookupBatch, req *pb.GetCounterRequest, counters []*pb.Counter,
) (seriesLengths []int, err error) {
	kind := graph.LookupPeriods
	if req.GetByPeriod() {
		kind = graph.LookupSeries
	}

	periods := 0
	for i, total := range b.qs {
		def, isMetric := sc.MetricByID(total.List.Vertex.Type, total.Metric)
		if !isMetric {
			return nil, graph.Invalidf("window", "only for a metric with periods",
				"a counter with a key keeps no periods")
		}

		b.qs[i], counters[i].Range, err = b.periodsLookup(kind, total.List.Vertex, def, req.GetWindow())
		if err != nil {
			return nil, err
		}

		length := def.Periods.Len(b.qs[i].Periods)
		periods += length
		if req.GetByPeriod() {
			seriesLengths = append(seriesLengths, length)
		}
	}

	return seriesLengths, checkPeriodReads("metrics", periods, maxGetPeriods)
}

// decodeGet adds a lookup for each requested counter and returns the counters. If the request names a
// vertex but no metric, it requests every metric of the vertex that it can apply to.
func decodeGet(sc schemaCodec, b *lookupBatch, req *pb.GetCounterRequest) ([]*pb.CounterRef, error) {
	ref := req.GetCounter()
	wanted := req.GetMetrics()
	if len(wanted) > graph.MaxBatch {
		return nil, batchSizeError("metrics", len(wanted))
	}
	if ref != nil && ref.Period != nil {
		return nil, graph.Invalidf("counter.period", "only in BatchGet or an increment", "use a window instead")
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
		for _, m := range sc.ListedMetrics(v.Type) {
			if m.Periods != nil || !readsPeriods(req) {
				wanted = append(wanted, m.Name)
			}
		}
	}
	if len(wanted) == 0 && readsPeriods(req) {
		return nil, graph.Invalidf("window", "only for a metric with periods", "no metric of %s keeps periods; "+
			"add `periods: {step: 1d, keep: 90d}` to one in the schema", sc.VertexTypeName(v.Type))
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
	if len(requested) > graph.MaxBatch {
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
		resp.Counters = newCounters(requested)
		return setCounters(resp.Counters, results, nil)
	})
	return resp, err
}

func (sc schemaCodec) addCounterLookup(b *lookupBatch, ref *pb.CounterRef) error {
	c, err := sc.decodeCounter("counter", ref)
	if err != nil {
		return err
	}
	if err := sc.Schema.ValidateCounter("counter", &c, false); err != nil {
		return err
	}
	if c.Period == 0 {
		b.addCounter(c)
		return nil
	}

	// Unlike a window, a period stays readable for a while after it has expired, so that a running import succeeds.
	ps := sc.PeriodsOf(c.Vertex.Type, c.Metric)
	q := graph.CounterLookup(c)
	q.Kind = graph.LookupPeriods
	q.Periods = graph.PeriodRange{Since: c.Period, Until: ps.Next(c.Period)}
	if !ps.Serves(q.Periods, b.owner.now().UnixMicro()) {
		return graph.Invalidf("counter.period", "a period that is kept and complete", "got %v", c.Period)
	}
	b.qs = append(b.qs, q)
	return nil
}

func newCounters(requested []*pb.CounterRef) []*pb.Counter {
	counters := newMessages[pb.Counter](len(requested))
	for i, ref := range requested {
		counters[i].Counter = ref
	}
	return counters
}

// setCounters copies the results of their lookups to counters. seriesLengths is nil unless they are series.
func setCounters(counters []*pb.Counter, results []graph.LookupResult, seriesLengths []int) (err error) {
	for i, c := range counters {
		c.Value = results[i].Value
		c.Exists = results[i].Found
		c.ExpireAt = results[i].Time
		if seriesLengths == nil {
			continue
		}

		if c.Periods, err = results[i].Series(seriesLengths[i]); err != nil {
			return fmt.Errorf("the step of metric %s has changed: %w", c.Counter.Metric, graph.ErrNotFresh)
		}
	}
	return nil
}
