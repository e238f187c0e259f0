package peer

import (
	"encoding/binary"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// mapSlice applies f to each element. It returns nil for an empty slice.
func mapSlice[A, B any](in []A, f func(A) B) []B {
	if len(in) == 0 {
		return nil
	}
	out := make([]B, len(in))
	for i := range in {
		out[i] = f(in[i])
	}
	return out
}

func readOptionsFromProto(o *peerv1.ReadOptions) (graph.ReadOptions, error) {
	token, err := graph.ParseToken(o.GetToken())
	return graph.ReadOptions{
		Level:        graph.ReadLevel(o.GetLevel()),
		Token:        token,
		MaxStaleness: time.Duration(o.GetMaxStalenessNanos()),
	}, err
}

func readOptionsToProto(o graph.ReadOptions) *peerv1.ReadOptions {
	return &peerv1.ReadOptions{
		Level:             uint32(o.Level),
		Token:             o.Token.Encode(),
		MaxStalenessNanos: int64(o.MaxStaleness),
	}
}

// identified provides the fields that encode a graph.WriteID. They are not a message of their own, which
// would cost an allocation for each write.
type identified interface {
	GetRequestId() string
	GetOrdinal() uint32
	GetWriterHigh() uint64
	GetWriterLow() uint64
	GetSequence() uint64
	GetAgeMillis() uint64
}

func writeIDFromProto(p identified) (id graph.WriteID) {
	if p.GetSequence() > 0 {
		id = graph.WriterCall(p.GetWriterHigh(), p.GetWriterLow(), p.GetSequence(), p.GetAgeMillis())
	}
	id.Request, id.Ordinal = p.GetRequestId(), p.GetOrdinal()
	return id
}

func ageMillis(id *graph.WriteID) uint64 { return uint64(id.Age(time.Now()).Milliseconds()) }

func mutationFromProto(m *peerv1.Mutation) graph.Mutation {
	return graph.Mutation{
		Op:            graph.Op(m.GetOp()),
		Keep:          graph.EdgeFields(m.GetKeep()),
		Type:          graph.EdgeType(m.GetType()),
		Src:           m.GetSrc(),
		Dst:           m.GetDst(),
		Time:          m.GetTime(),
		Props:         m.GetProperties(),
		Quota:         quotaFromProto(m.GetQuota()),
		ID:            writeIDFromProto(m),
		DstState:      graph.VertexState(m.GetDstState()),
		ReturnCount:   m.GetReturnCount(),
		UnchangedFrom: graph.Position(m.GetUnchangedFrom()),
		AllowOld:      m.GetAllowOld(),
		Cause:         graph.Cause(m.GetCause()),
		Conditions: mapSlice(m.GetConditions(), func(c *peerv1.Condition) graph.Condition {
			return graph.Condition{Type: graph.EdgeType(c.GetType()), Reverse: c.GetReverse(), Absent: c.GetAbsent()}
		}),
	}
}

func mutationToProto(m graph.Mutation) *peerv1.Mutation {
	return &peerv1.Mutation{
		Op:            uint32(m.Op),
		Keep:          uint32(m.Keep),
		Type:          uint32(m.Type),
		Src:           m.Src,
		Dst:           m.Dst,
		Time:          m.Time,
		Properties:    m.Props,
		Quota:         quotaToProto(m.Quota),
		DstState:      uint32(m.DstState),
		ReturnCount:   m.ReturnCount,
		RequestId:     m.ID.Request,
		Ordinal:       m.ID.Ordinal,
		Sequence:      m.ID.Sequence,
		AgeMillis:     ageMillis(&m.ID),
		WriterHigh:    binary.BigEndian.Uint64(m.ID.Writer[:]),
		WriterLow:     binary.BigEndian.Uint64(m.ID.Writer[8:]),
		UnchangedFrom: uint64(m.UnchangedFrom),
		AllowOld:      m.AllowOld,
		Cause:         uint32(m.Cause),
		Conditions: mapSlice(m.Conditions, func(c graph.Condition) *peerv1.Condition {
			return &peerv1.Condition{Type: uint32(c.Type), Reverse: c.Reverse, Absent: c.Absent}
		}),
	}
}

func mutationResultToProto(r graph.MutationResult) *peerv1.MutationResult {
	return &peerv1.MutationResult{
		Outcome:       uint32(r.Outcome),
		Changed:       r.Changed,
		Created:       r.Created,
		Error:         encodeError(r.Err),
		Token:         r.Token.Encode(),
		Count:         r.Count,
		PreviousLabel: r.PreviousLabel,
		Quota:         quotaStatusToProto(r.Quota),
	}
}

func quotaFromProto(q *peerv1.Quota) *graph.Quota {
	if q == nil {
		return nil
	}
	return &graph.Quota{
		Name:             q.Name,
		Limit:            q.Limit,
		PeriodSeconds:    q.PeriodSeconds,
		UTCOffsetSeconds: q.UtcOffsetSeconds,
		TimeZone:         q.TimeZone,
	}
}

func quotaToProto(q *graph.Quota) *peerv1.Quota {
	if q == nil {
		return nil
	}
	return &peerv1.Quota{
		Name:             q.Name,
		Limit:            q.Limit,
		PeriodSeconds:    q.PeriodSeconds,
		UtcOffsetSeconds: q.UTCOffsetSeconds,
		TimeZone:         q.TimeZone,
	}
}

func quotaStatusFromProto(s *peerv1.QuotaStatus) graph.QuotaStatus {
	return graph.QuotaStatus{Remaining: s.GetRemaining(), ResetAt: s.GetResetAt()}
}

func quotaStatusToProto(s graph.QuotaStatus) *peerv1.QuotaStatus {
	if s.ResetAt == 0 {
		return nil
	}
	return &peerv1.QuotaStatus{Remaining: s.Remaining, ResetAt: s.ResetAt}
}

func edgeFromProto(e *peerv1.Edge) edgelist.Edge {
	return edgelist.Edge{Neighbor: e.GetNeighbor(), Time: e.GetTime(), Props: e.GetProperties()}
}

func edgeToProto(e edgelist.Edge) *peerv1.Edge {
	return &peerv1.Edge{Neighbor: e.Neighbor, Time: e.Time, Properties: e.Props}
}

// vertexFields provides the fields that encode a graph.Vertex, which several messages have.
type vertexFields interface {
	GetVertexType() uint32
	GetVertexId() uint64
}

func vertexFromProto(m vertexFields) graph.Vertex {
	return graph.Vertex{Type: graph.VertexType(m.GetVertexType()), ID: m.GetVertexId()}
}

func listKeyFromProto(l *peerv1.List) graph.ListKey {
	return graph.ListKey{
		Vertex: vertexFromProto(l),
		Type:   graph.EdgeType(l.GetType()),
		Dir:    graph.Direction(l.GetDirection()),
	}
}

func listKeyToProto(l graph.ListKey) *peerv1.List {
	return &peerv1.List{
		VertexType: uint32(l.Vertex.Type),
		VertexId:   l.Vertex.ID,
		Type:       uint32(l.Type),
		Direction:  uint32(l.Dir),
	}
}

func windowFromProto(w *peerv1.Window) graph.Window {
	return graph.Window{Since: w.GetSince(), Until: w.GetUntil()}
}

func windowToProto(w graph.Window) *peerv1.Window {
	return &peerv1.Window{Since: w.Since, Until: w.Until}
}

func counterRefFromProto(c *peerv1.Counter) graph.CounterRef {
	return graph.CounterRef{
		Vertex: vertexFromProto(c),
		Metric: graph.Metric(c.GetMetric()),
		Period: graph.Period(c.GetPeriod()),
		Key:    string(c.GetKey()),
	}
}

func counterRefToProto(c graph.CounterRef) *peerv1.Counter {
	return &peerv1.Counter{
		VertexType: uint32(c.Vertex.Type),
		VertexId:   c.Vertex.ID,
		Metric:     uint32(c.Metric),
		Period:     uint32(c.Period),
		Key:        []byte(c.Key),
	}
}

func counterValueFromProto(v *peerv1.CounterValue) counter.Counter {
	return counter.Counter{Value: v.GetValue(), Exists: v.GetExists(), ExpireAt: v.GetExpireAt()}
}

func counterValueToProto(v graph.CounterValue) *peerv1.CounterValue {
	return &peerv1.CounterValue{Value: v.Value, Exists: v.Exists, ExpireAt: v.ExpireAt}
}

func counterEditFromProto(e *peerv1.CounterEdit) graph.CounterEdit {
	return graph.CounterEdit{
		Counter:           counterRefFromProto(e.GetCounter()),
		Kind:              counter.EditKind(e.GetKind()),
		If:                counter.Condition(e.GetConditions()),
		Value:             e.GetValue(),
		ExpireAt:          e.GetExpireAt(),
		KeepExpiry:        e.GetKeep(),
		RejectPastExpiry:  e.GetRejectPastExpiry(),
		Receipt:           e.GetReceipt(),
		ReceiptTTLSeconds: e.GetReceiptTtlSeconds(),
		Time:              e.GetTime(),
		TotalOnly:         e.GetTotalOnly(),
		Cause:             graph.Cause(e.GetCause()),
		Bounds:            counter.BoundsOf(e.Min, e.Max),
		Quota:             quotaFromProto(e.GetQuota()),
		ID:                writeIDFromProto(e),
	}
}

func counterEditToProto(e graph.CounterEdit) *peerv1.CounterEdit {
	out := &peerv1.CounterEdit{
		Counter:           counterRefToProto(e.Counter),
		Kind:              uint32(e.Kind),
		Conditions:        uint32(e.If),
		Value:             e.Value,
		ExpireAt:          e.ExpireAt,
		Keep:              e.KeepExpiry,
		RejectPastExpiry:  e.RejectPastExpiry,
		Quota:             quotaToProto(e.Quota),
		Receipt:           e.Receipt,
		ReceiptTtlSeconds: e.ReceiptTTLSeconds,
		Time:              e.Time,
		TotalOnly:         e.TotalOnly,
		Cause:             uint32(e.Cause),
		RequestId:         e.ID.Request,
		Ordinal:           e.ID.Ordinal,
		Sequence:          e.ID.Sequence,
		AgeMillis:         ageMillis(&e.ID),
		WriterHigh:        binary.BigEndian.Uint64(e.ID.Writer[:]),
		WriterLow:         binary.BigEndian.Uint64(e.ID.Writer[8:]),
	}

	if e.Bounds.HasMin {
		out.Min = proto.Int64(e.Bounds.Min)
	}
	if e.Bounds.HasMax {
		out.Max = proto.Int64(e.Bounds.Max)
	}
	return out
}

func editResultToProto(r graph.EditResult) *peerv1.EditResult {
	return &peerv1.EditResult{
		Before:   &peerv1.CounterValue{Value: r.Before.Value, Exists: r.Before.Exists, ExpireAt: r.Before.ExpireAt},
		Value:    r.Value,
		Outcome:  uint32(r.Outcome),
		Changed:  r.Changed,
		Position: uint64(r.Position),
		Quota:    quotaStatusToProto(r.Quota),
		Error:    encodeError(r.Err),
	}
}

// convertAll converts numbers, such as vertex types, to or from their protobuf representation.
func convertAll[To, From ~uint8 | ~uint16 | ~uint32 | ~uint64](numbers []From) []To {
	return mapSlice(numbers, func(n From) To { return To(n) })
}

// convertValues is like convertAll for the positions in a map by shard.
func convertValues[To, From ~uint64](positions map[uint32]From) map[uint32]To {
	if positions == nil {
		return nil
	}
	out := make(map[uint32]To, len(positions))
	for shard, p := range positions { // any order: fills a map
		out[shard] = To(p)
	}
	return out
}

func listReadFromProto(r *peerv1.ListRead) graph.ListRead {
	out := graph.ListRead{
		List:   listKeyFromProto(r.GetList()),
		Order:  graph.Order(r.GetOrder()),
		Window: graph.AllTime(),
		Limit:  int(r.GetLimit()),
	}
	out.NeighborTypes = convertAll[graph.VertexType](r.GetNeighborTypes())
	out.FromType = graph.VertexType(r.GetFromType())
	if w := r.GetWindow(); w != nil {
		out.Window = windowFromProto(w)
	}
	if k := r.GetFrom(); k != nil {
		out.From = &edgelist.Key{Time: k.GetTime(), ID: k.GetId()}
	}
	return out
}

func listReadToProto(r graph.ListRead) *peerv1.ListRead {
	out := &peerv1.ListRead{List: listKeyToProto(r.List), Order: uint32(r.Order), Limit: uint32(r.Limit)}
	out.NeighborTypes = convertAll[uint32](r.NeighborTypes)
	out.FromType = uint32(r.FromType)
	if !r.Window.IsAll() {
		out.Window = windowToProto(r.Window)
	}
	if r.From != nil {
		out.From = &peerv1.Key{Time: r.From.Time, Id: r.From.ID}
	}
	return out
}

func listRunToProto(r graph.ListRun) *peerv1.ListRun {
	return &peerv1.ListRun{
		Neighbors:     r.Neighbors,
		Times:         deltaEncode(r.Times),
		NeighborTypes: convertAll[uint32](r.NeighborTypes),
		More:          r.More,
		Done:          r.Done,
	}
}

func foundNeighborsToProto(f graph.FoundNeighbors) *peerv1.FoundNeighbors {
	return &peerv1.FoundNeighbors{At: deltaEncode(f.Indexes), Times: deltaEncode(f.Times)}
}

// deltaEncode replaces each number with its difference from the previous one, in place.
func deltaEncode[N int64 | uint32](in []N) []N {
	for i := len(in) - 1; i > 0; i-- {
		in[i] -= in[i-1]
	}
	return in
}

func deltaDecode[N int64 | uint32](in []N) []N {
	for i := 1; i < len(in); i++ {
		in[i] += in[i-1]
	}
	return in
}

func vertexJobToProto(j graph.VertexJob) *peerv1.VertexJob {
	return &peerv1.VertexJob{
		VertexType: uint32(j.Vertex.Type),
		VertexId:   j.Vertex.ID,
		State:      uint32(j.State),
		StartTime:  j.StartTime,
		Total:      j.Total,
		Done:       j.Done,
		Clearing:   j.Clearing,
		Caller:     j.Caller,
	}
}

func vertexJobFromProto(j *peerv1.VertexJob) graph.VertexJob {
	return graph.VertexJob{
		Vertex:    vertexFromProto(j),
		State:     graph.VertexState(j.GetState()),
		StartTime: j.GetStartTime(),
		Total:     j.GetTotal(),
		Done:      j.GetDone(),
		Clearing:  j.GetClearing(),
		Caller:    j.GetCaller(),
	}
}

func descriptorToProto(c graph.ShardDescriptor) *peerv1.ShardDescriptor {
	return &peerv1.ShardDescriptor{First: uint32(c.First), Last: uint32(c.Last), Shard: c.Shard, Version: c.Version}
}

func descriptorFromProto(c *peerv1.ShardDescriptor) graph.ShardDescriptor {
	return graph.ShardDescriptor{
		First:   slotFromProto(c.GetFirst()),
		Last:    slotFromProto(c.GetLast()),
		Shard:   c.GetShard(),
		Version: c.GetVersion(),
	}
}

// slotFromProto maps out-of-range values to NumSlots, so that they cannot wrap to a valid slot.
func slotFromProto(s uint32) graph.Slot { return graph.Slot(min(s, graph.NumSlots)) }

func fillRequestFromProto(w *peerv1.FillRequest) graph.FillRequest {
	return graph.FillRequest{
		Kind: graph.FillKind(w.GetKind()),
		List: graph.ListKey{
			Vertex: vertexFromProto(w),
			Type:   graph.EdgeType(w.GetType()),
			Dir:    graph.Direction(w.GetDirection()),
		},
		MinPosition:  graph.Position(w.GetMin()),
		First:        w.GetFirst(),
		Span:         w.GetSpan(),
		MinNeighbors: w.GetMinNeighbors(),
		Edges:        int(w.GetEdges()),
	}
}

func fillRequestToProto(w graph.FillRequest) *peerv1.FillRequest {
	return &peerv1.FillRequest{
		Kind:         uint32(w.Kind),
		VertexType:   uint32(w.List.Vertex.Type),
		VertexId:     w.List.Vertex.ID,
		Type:         uint32(w.List.Type),
		Direction:    uint32(w.List.Dir),
		Min:          uint64(w.MinPosition),
		First:        w.First,
		Span:         w.Span,
		MinNeighbors: w.MinNeighbors,
		Edges:        uint32(w.Edges),
	}
}

func fillToProto(e graph.Fill) *peerv1.Fill {
	out := &peerv1.Fill{
		Present:  e.Present,
		Position: uint64(e.Position),
		Total:    e.Total,
		Bits:     e.Bits,
		Metrics: mapSlice(e.Metrics, func(m graph.CounterValue) *peerv1.Metric {
			return &peerv1.Metric{
				Metric:   uint32(m.Counter.Metric),
				Value:    m.Value,
				Exists:   m.Exists,
				ExpireAt: m.ExpireAt,
			}
		}),
		Lengths: mapSlice(e.Counts, fillCountToProto),
	}

	prev := int64(0)
	for i, edge := range e.Edges {
		out.Neighbors, out.Times = append(out.Neighbors, edge.Neighbor), append(out.Times, edge.Time-prev)
		prev = edge.Time

		if len(edge.Props) > 0 {
			out.Attributes = append(out.Attributes, make([][]byte, i-len(out.Attributes))...)
			out.Attributes = append(out.Attributes, edge.Props)
		}
	}
	return out
}

func fillCountToProto(c graph.FillCount) *peerv1.Length {
	out := &peerv1.Length{
		Type:       uint32(c.List.Type),
		Direction:  uint32(c.List.Dir),
		Count:      c.Count,
		MoreLabels: c.MoreLabels,
	}
	for _, l := range c.Labels {
		out.Labels = append(out.Labels, &peerv1.LabelCount{Label: []byte(l.Label), Count: l.Count})
	}
	return out
}

func fillCountFromProto(v graph.Vertex, c *peerv1.Length) graph.FillCount {
	list := graph.ListKey{Vertex: v, Type: graph.EdgeType(c.GetType()), Dir: graph.Direction(c.GetDirection())}
	out := graph.FillCount{ListCount: graph.ListCount{List: list, Count: c.GetCount()}, MoreLabels: c.GetMoreLabels()}
	for _, l := range c.GetLabels() {
		out.Labels = append(out.Labels, edgelist.LabelCount{Label: string(l.GetLabel()), Count: l.GetCount()})
	}
	return out
}

// fillFromProto decodes and validates another node's response to w, which is a request for the data
// of one cache entry.
func (c *Client) fillFromProto(w *graph.FillRequest, e *peerv1.Fill) (graph.Fill, error) {
	out := graph.Fill{
		Present:  e.GetPresent(),
		Position: graph.Position(e.GetPosition()),
		Total:    e.GetTotal(),
		Bits:     e.GetBits(),
		Metrics: mapSlice(e.GetMetrics(), func(m *peerv1.Metric) graph.CounterValue {
			ref := graph.CounterRef{Vertex: w.List.Vertex, Metric: graph.Metric(m.GetMetric())}
			return graph.CounterValue{
				Counter:  ref,
				Value:    m.GetValue(),
				Exists:   m.GetExists(),
				ExpireAt: m.GetExpireAt(),
			}
		}),
		Counts: mapSlice(e.GetLengths(), func(l *peerv1.Length) graph.FillCount {
			return fillCountFromProto(w.List.Vertex, l)
		}),
	}

	hasBitmap := w.Kind == graph.FillNeighbors && e.GetPresent()
	wrongBitmapSize := hasBitmap && uint64(len(e.GetBits()))*8 != w.Span
	if len(e.GetTimes()) != len(e.GetNeighbors()) || wrongBitmapSize {
		return out, &remoteError{
			c.node,
			fmt.Sprintf("malformed cache fill response from a peer: inconsistent field lengths: %d vertex IDs, "+
				"%d timestamps and %d bitmap bytes",
				len(e.GetNeighbors()), len(e.GetTimes()), len(e.GetBits())), graph.ErrConnectionLost,
		}
	}

	prev := int64(0)
	for i, neighbor := range e.GetNeighbors() {
		prev += e.GetTimes()[i]
		out.Edges = append(out.Edges, edgelist.Edge{Neighbor: neighbor, Time: prev})
		if i < len(e.GetAttributes()) {
			out.Edges[i].Props = e.GetAttributes()[i]
		}
	}
	return out, nil
}

func durationFromMicros(micros uint64, limit time.Duration) time.Duration {
	return time.Duration(min(micros, uint64(limit.Microseconds()))) * time.Microsecond
}
