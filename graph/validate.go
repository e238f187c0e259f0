package graph

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/lianadb/liana/kv/counter"
)

const idLimit = "1 to 18446744073709551614"

func ValidateID(field string, id uint64) error {
	if id < MinID || id > MaxID {
		return Invalidf(field, idLimit, "id %d", id)
	}
	return nil
}

// validateTime refuses times that a client cannot mean. now is the server's clock, µs.
func validateTime(field string, t, now int64) error {
	if t < 0 || t > now+maxClockAhead {
		return Invalidf(field, "0 (now) or 1970 to 5 minutes ahead of the server, in microseconds", "time %d", t)
	}
	return nil
}

// NormalizeMutations checks the mutations of a call.
func (md *Metadata) NormalizeMutations(s *Schema, ms []Mutation) error {
	if err := ValidateBatchSize("mutations", len(ms)); err != nil {
		return err
	}
	now := md.NowMicros()
	for i := range ms {
		// Formatting field paths costs far more than the checks, so it is done only for an error.
		if normalizeMutation(s, func(name string) string { return name }, &ms[i], now) != nil {
			return normalizeMutation(s, func(name string) string { return fmt.Sprintf("mutations[%d].%s", i, name) }, &ms[i], now)
		}
	}
	return nil
}

// normalizeMutation checks a mutation and turns an edge of a symmetric type so that its
// fact lies at the smaller id. field is the path of the mutation in the request.
func normalizeMutation(s *Schema, field func(string) string, m *Mutation, now int64) error {
	def, ok := s.EdgeTypeByID(m.Type)
	if !ok {
		return Invalidf(field("type"), "an edge type of the schema", "edge type %d", m.Type)
	}
	if err := ValidateID(field("src_id"), m.Src); err != nil {
		return err
	}
	if err := ValidateID(field("dst_id"), m.Dst); err != nil {
		return err
	}
	if def.Symmetric {
		if m.Src == m.Dst {
			return Invalidf(field("dst_id"), "another vertex than the source", "a %s edge joins two vertices", def.Name)
		}
		m.Src, m.Dst = min(m.Src, m.Dst), max(m.Src, m.Dst)
	}
	switch m.Op {
	case OpAdd, OpUpdate:
		if err := validateTime(field("time"), m.Time, now); err != nil {
			return err
		}
	case OpDelete:
		m.Time, m.Props = 0, nil
	default:
		return Invalidf(field("op"), "ADD, DELETE or UPDATE", "operation %d", m.Op)
	}
	if len(m.Props) > MaxProps {
		return Invalidf(field("properties"), fmt.Sprintf("at most %d bytes encoded", MaxProps), "%d bytes", len(m.Props))
	}
	return nil
}

func ValidateBatchSize(field string, n int) error {
	if n == 0 || n > MaxBatch {
		return Invalidf(field, "1 to "+strconv.Itoa(MaxBatch), "%d items", n)
	}
	return nil
}

// Resolve checks a list key, and turns both directions of a symmetric
// type into its one list.
func (s *Schema) Resolve(l ListKey) (ListKey, error) {
	def, ok := s.EdgeTypeByID(l.Type)
	if !ok {
		return l, Invalidf("type", "an edge type of the schema", "edge type %d", l.Type)
	}
	if err := ValidateID("vertex.id", l.Vertex.ID); err != nil {
		return l, err
	}
	if l.Dir > In {
		return l, Invalidf("direction", "OUT or IN", "direction %d", l.Dir)
	}
	want := def.From
	if l.Dir == In {
		want = def.To
	}
	if l.Vertex.Type != want {
		return l, Invalidf("vertex.type", s.VertexTypeName(want), "%s edges (%s) do not belong to %s",
			def.Name, l.Dir, s.VertexTypeName(l.Vertex.Type))
	}
	if def.Symmetric {
		l.Dir = Out
	}
	return l, nil
}

func ValidateWindow(w Window) error {
	if w.Since > w.Until {
		return Invalidf("window.until", "at least window.since", "%d, before %d", w.Until, w.Since)
	}
	return nil
}

func ValidateCounter(s *Schema, field string, c *CounterRef, write bool) error {
	if c.Key != "" {
		if len(c.Key) > MaxCounterKey || c.Vertex != (Vertex{}) || c.Metric != 0 {
			return Invalidf(field+".key", fmt.Sprintf("1 to %d bytes, and no vertex beside it", MaxCounterKey), "%d bytes", len(c.Key))
		}
		return nil
	}
	if err := ValidateID(field+".vertex.id", c.Vertex.ID); err != nil {
		return err
	}
	def, ok := s.MetricByID(c.Vertex.Type, c.Metric)
	if !ok {
		return Invalidf(field+".metric", "a metric of the vertex type", "metric %d of %s", c.Metric, s.VertexTypeName(c.Vertex.Type))
	}
	if write && def.Derived {
		return fmt.Errorf("%s: %s: %w", field+".metric", def.Name, ErrDerived)
	}
	return nil
}

func (md *Metadata) ValidateIncrements(ins []Increment, requestID string) error {
	if err := ValidateBatchSize("increments", len(ins)); err != nil {
		return err
	}
	if len(requestID) > MaxRequestID {
		return Invalidf("request_id", fmt.Sprintf("at most %d bytes", MaxRequestID), "%d bytes", len(requestID))
	}
	s, now := md.Schema(), md.NowMicros()
	for i := range ins {
		in := &ins[i]
		field := func(name string) string { return fmt.Sprintf("increments[%d].%s", i, name) }
		if ValidateCounter(s, "", &in.Counter, true) != nil { // The path is formatted only for an error.
			return ValidateCounter(s, field("counter"), &in.Counter, true)
		}
		if in.HasMin && in.HasMax && in.Min > in.Max {
			return Invalidf(field("max"), "at least min", "%d, below %d", in.Max, in.Min)
		}
		// With an id it may be a repeated call, which is answered as the first was.
		if in.ExpireAt < 0 || in.ExpireAt > 0 && in.ExpireAt <= now && requestID == "" {
			return Invalidf(field("expire_at"), "0 (never) or a time to come, in microseconds", "%d", in.ExpireAt)
		}
	}
	return nil
}

// ValidateEdits checks the edits of a call. removing: none of them needs space.
func (md *Metadata) ValidateEdits(es []CounterEdit) (needsNoSpace bool, err error) {
	if err := ValidateBatchSize("edits", len(es)); err != nil {
		return false, err
	}
	s := md.Schema()
	needsNoSpace = true
	for i := range es {
		e := &es[i]
		if ValidateCounter(s, "", &e.Counter, e.Kind != counter.Read) != nil { // again, to name the field
			return false, ValidateCounter(s, fmt.Sprintf("edits[%d].counter", i), &e.Counter, e.Kind != counter.Read)
		}
		if e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 {
			return false, Invalidf(fmt.Sprintf("edits[%d].kind", i), "a known kind and condition", "%d, %#x", e.Kind, byte(e.If))
		}
		if e.ExpireAt < 0 {
			return false, Invalidf(fmt.Sprintf("edits[%d].expire_at", i), "0 (never) or a time, in microseconds", "%d", e.ExpireAt)
		}
		needsNoSpace = needsNoSpace && (e.Kind == counter.Read || e.Kind == counter.Remove)
	}
	return needsNoSpace, nil
}

func ValidateListReads(reads []ListRead) error {
	if err := ValidateBatchSize("reads", len(reads)); err != nil {
		return err
	}
	for i := range reads {
		q := &reads[i]
		if q.Limit < 1 || q.Limit > MaxRunEdges {
			return Invalidf(fmt.Sprintf("reads[%d].limit", i), fmt.Sprintf("1 to %d", MaxRunEdges), "%d", q.Limit)
		}
		if err := ValidateOrder(q.Order, q.Window); err != nil {
			return err
		}
	}
	return nil
}

// ValidateOrder refuses orders that there are not, and windows that an order cannot have.
func ValidateOrder(o Order, w Window) error {
	if o > IDDescending {
		return Invalidf("order", "NEWEST_FIRST, OLDEST_FIRST, ID_ASCENDING or ID_DESCENDING", "%d", o)
	}
	if o >= IDAscending && !w.IsAll() {
		return Invalidf("window", "none with an order by id", "a window of time")
	}
	return ValidateWindow(w)
}

func ValidateLookups(lists []ListKey, peers []uint64) error {
	if err := ValidateBatchSize("lists", len(lists)); err != nil {
		return err
	}
	if len(lists)*len(peers) > MaxLookups || len(peers) > MaxRunEdges {
		return Invalidf("peers", fmt.Sprintf("at most %d with %d lists", MaxLookups/len(lists), len(lists)), "%d", len(peers))
	}
	if !slices.IsSorted(peers) {
		return Invalidf("peers", "ascending", "another order")
	}
	return nil
}

func ValidatePairs(srcs, dsts []uint64) error {
	if err := ValidateBatchSize("dst_ids", len(dsts)); err != nil {
		return err
	}
	if len(srcs) != 1 && len(srcs) != len(dsts) {
		return Invalidf("src_ids", "one id, or as many as dst_ids", "%d ids for %d destinations", len(srcs), len(dsts))
	}
	for i, id := range srcs {
		if id < MinID || id > MaxID {
			return ValidateID(fmt.Sprintf("src_ids[%d]", i), id)
		}
	}
	for i, id := range dsts {
		if id < MinID || id > MaxID {
			return ValidateID(fmt.Sprintf("dst_ids[%d]", i), id)
		}
	}
	return nil
}

func NormalizeListQuery(q *ListQuery) error {
	if q.PageSize < 0 || q.PageSize > MaxPageSize {
		return Invalidf("page_size", fmt.Sprintf("1 to %d, or 0 for %d", MaxPageSize, DefaultPageSize), "%d", q.PageSize)
	}
	if q.PageSize == 0 {
		q.PageSize = DefaultPageSize
	}
	if q.Skip > 0 && q.PageToken != "" {
		return Invalidf("skip", "0 with page_token", "%d", q.Skip)
	}
	return ValidateOrder(q.Order, q.Window)
}

func ValidateVertexOp(s *Schema, op VertexOp, v Vertex) error {
	if _, ok := s.vertexByID[v.Type]; !ok {
		return Invalidf("vertex.type", "a vertex type of the schema", "vertex type %d", v.Type)
	}
	if op > VertexRestore {
		return Invalidf("op", "an operation on a vertex", "operation %d", op)
	}
	return ValidateID("vertex.id", v.ID)
}
