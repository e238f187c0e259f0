package graph

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv/counter"
)

const idLimit = "0 to 18446744073709551614"

// ValidateID checks that a vertex ID is in [0, MaxID].
func ValidateID(field string, id uint64) error {
	if id > MaxID {
		return Invalidf(field, idLimit, "id %d is out of range", id)
	}
	return nil
}

// validateTime rejects an edge time t that is negative or too far in the future. Both t and now are
// in Unix microseconds.
func validateTime(field string, t, now int64) error {
	if t < 0 || t > now+maxClockAhead {
		return Invalidf(field, "microseconds since 1970, at most 5 minutes in the future, or 0 for now",
			"time %d is out of range", t)
	}
	return nil
}

// These Unix microseconds bound the times that are plausible. A present-day time in seconds or
// milliseconds falls before the first, and one in nanoseconds falls after the second.
const (
	StartOf1971  = 365 * 24 * 3600 * 1_000_000
	StartOf10000 = 253_402_300_800 * 1_000_000
)

// ValidateTimeUnit rejects a nonzero time t that is probably not in Unix microseconds. allow1970 accepts
// times before 1971.
func ValidateTimeUnit(field string, t int64, allow1970 bool) error {
	return validateUnit(field, t, allow1970, ", or set allow1970 if the time is correct")
}

// validateUnit is ValidateTimeUnit with a custom end for the error about a time before 1971.
func validateUnit(field string, t int64, allow1970 bool, remedy string) error {
	const limit = "microseconds since 1970, in the years 1971 to 9999"
	switch {
	case t >= StartOf10000:
		return Invalidf(field, limit,
			"%d microseconds is after the year 9999; if it is in nanoseconds, divide it by 1000", t)
	case t < StartOf1971 && t != 0 && !allow1970:
		return Invalidf(field, limit,
			"%d microseconds is before 1971; multiply milliseconds by 1000 and seconds by 1000000%s", t, remedy)
	}
	return nil
}

// validateExpiry checks the expiration time of a counter. The time may be in the past if there is a request
// ID, because the request may be a retry of one that succeeded earlier and must get the original result.
func validateExpiry(field string, at, now int64, hasID bool) error {
	const limit = "a future time in microseconds since 1970, before the year 10000, or 0 for none"
	expiredWithoutID := at > 0 && at <= now && !hasID
	switch {
	case at >= StartOf10000:
		return ValidateTimeUnit(field, at, false)
	case at < 0 || expiredWithoutID:
		return Invalidf(field, limit, "%d is in the past; multiply milliseconds by 1000 and seconds by 1000000", at)
	}
	return nil
}

// NormalizeMutations validates mutations in place. It orders the endpoints of symmetric edges so
// that Src is the smaller ID, and clears the fields that a delete ignores.
func (md *Metadata) NormalizeMutations(s *Schema, ms []Mutation) error {
	if err := md.CheckClock(); err != nil {
		return err
	}
	now := md.NowMicros()
	return validateWrites("mutations", len(ms), func(i int) *WriteID { return &ms[i].ID },
		func(i int, field func(string) string) error { return normalizeMutation(s, field, &ms[i], now) })
}

// ValidateWriteID checks the ID of one write.
func ValidateWriteID(id *WriteID) error {
	switch hasWriter := id.Writer != (WriteID{}).Writer; {
	case len(id.Request) > MaxRequestID:
		return Invalidf("request_id", fmt.Sprintf("at most %d bytes", MaxRequestID), "got %d bytes", len(id.Request))
	case hasWriter != (id.Sequence > 0):
		return Invalidf("writer", "a random ID and a sequence number of at least 1", "the ID or the sequence is 0")
	case hasWriter && id.Request != "":
		return Invalidf("writer", "either writer or request_id", "the request has both; omit one")
	case id.Ordinal >= MaxBatch:
		return Invalidf("ordinal", fmt.Sprintf("less than %d", MaxBatch), "got %d", id.Ordinal)
	}
	return nil
}

// validateWrites validates a batch of n writes. The field function that it passes to validate returns
// a field's full path in the request, for error messages.
func validateWrites(
	name string, n int, id func(i int) *WriteID, validate func(i int, field func(string) string) error,
) error {
	if err := ValidateBatchSize(name, n); err != nil {
		return err
	}
	for i := range n {
		if err := ValidateWriteID(id(i)); err != nil {
			return err
		}
		// Formatting a field path such as "mutations[3].time" costs far more than validation. Validate
		// without paths first, and repeat with paths only on failure.
		if validate(i, func(string) string { return "" }) != nil {
			path := fmt.Sprintf("%s[%d].", name, i)
			return validate(i, func(field string) string { return path + field })
		}
	}
	return nil
}

// normalizeMutation validates and normalizes one mutation.
func normalizeMutation(s *Schema, field func(string) string, m *Mutation, now int64) error {
	def, ok := s.EdgeTypeByID(m.Type)
	if !ok {
		return Invalidf(field("type"), "an edge type declared in the schema", "unknown edge type %d", m.Type)
	}
	if err := ValidateID(field("src_id"), m.Src); err != nil {
		return err
	}
	if err := ValidateID(field("dst_id"), m.Dst); err != nil {
		return err
	}
	if def.Symmetric {
		if m.Src == m.Dst {
			return Invalidf(field("dst_id"), "an ID other than src_id",
				"symmetric edge type %s cannot connect a vertex to itself", def.Name)
		}
		if m.Src > m.Dst {
			m.Src, m.Dst = m.Dst, m.Src
			m.Conditions = slices.Clone(m.Conditions)
			for i := range m.Conditions {
				m.Conditions[i].Reverse = !m.Conditions[i].Reverse
			}
		}
	}
	// Another node may have encoded the attributes. In the log, unknown ones would stop every replica.
	if err := edgelist.CheckAttributes(m.Props); err != nil {
		return Invalidf(field("properties"), "attributes that this version supports", "%v", err)
	}
	switch m.Op {
	case OpAdd, OpUpdate, OpUpsert, OpToggle:
	case OpDelete:
		m.Props = edgelist.Attributes{Labels: edgelist.ParseAttributes(m.Props).Labels}.Encode()
		if def.ConflictWindow == 0 {
			m.Time = 0
		}
	default:
		return Invalidf(field("op"), "ADD, DELETE, UPDATE or UPSERT", "unknown operation %d", m.Op)
	}
	return cmp.Or(validateTime(field("time"), m.Time, now), validateAttributes(field, def, m),
		validateConflicts(field, def, m), validateConditions(s, field, def, m), validateEdgeQuota(field, def, m))
}

// ValidateBatchSize checks that a request has 1 to MaxBatch items.
func ValidateBatchSize(field string, n int) error {
	if n == 0 || n > MaxBatch {
		return Invalidf(field, "1 to "+strconv.Itoa(MaxBatch), "got %d items", n)
	}
	return nil
}

// Resolve validates a list key. For a symmetric edge type, it maps both directions to Out.
func (s *Schema) Resolve(l ListKey) (ListKey, error) {
	def, ok := s.EdgeTypeByID(l.Type)
	if !ok {
		return l, Invalidf("type", "an edge type declared in the schema", "unknown edge type %d", l.Type)
	}
	if err := ValidateID("vertex.id", l.Vertex.ID); err != nil {
		return l, err
	}
	if l.Dir > In {
		return l, Invalidf("direction", "OUT or IN", "unknown direction %d", l.Dir)
	}
	want := def.From
	if l.Dir == In {
		want = def.To
	}
	if l.Vertex.Type != want {
		return l, Invalidf("vertex.type", s.VertexTypeName(want),
			"%s edges in direction %s cannot be read from a vertex of type %s",
			def.Name, l.Dir, s.VertexTypeName(l.Vertex.Type))
	}
	if def.Symmetric {
		l.Dir = Out
	}
	return l, nil
}

// ValidateWindow checks that a window does not end before it starts.
func ValidateWindow(w Window) error {
	if w.Since > w.Until {
		return Invalidf("window.until", "a time at or after window.since", "%d is before %d", w.Until, w.Since)
	}
	return nil
}

// ValidateCounter checks a counter against the schema. It returns ErrDerived if write is true and
// the counter is computed from edges.
func ValidateCounter(s *Schema, field string, c *CounterRef, write bool) error {
	if c.Key != "" {
		if len(c.Key) > MaxCounterKey || c.Vertex != (Vertex{}) || c.Metric != 0 {
			return Invalidf(field+".key", fmt.Sprintf("a key of 1 to %d bytes, with the vertex and metric unset",
				MaxCounterKey),
				"got %d bytes", len(c.Key))
		}
		return nil
	}
	if err := ValidateID(field+".vertex.id", c.Vertex.ID); err != nil {
		return err
	}
	def, ok := s.MetricByID(c.Vertex.Type, c.Metric)
	if !ok {
		return Invalidf(field+".metric", "a metric declared for the vertex type",
			"unknown metric %d for vertex type %s", c.Metric, s.VertexTypeName(c.Vertex.Type))
	}
	if write && def.Derived {
		return fmt.Errorf("%s: %s: %w", field+".metric", def.Name, ErrDerived)
	}
	return nil
}

// ValidateEdits validates a batch of counter edits.
func (md *Metadata) ValidateEdits(es []CounterEdit) error {
	if err := md.CheckClock(); err != nil {
		return err
	}
	s, now := md.Schema(), md.NowMicros()
	return validateWrites("edits", len(es), func(i int) *WriteID { return &es[i].ID },
		func(i int, field func(string) string) error { return validateEdit(s, field, &es[i], now) })
}

func validateEdit(s *Schema, field func(string) string, e *CounterEdit, now int64) error {
	if err := ValidateCounter(s, field("counter"), &e.Counter, e.Kind != counter.Read); err != nil {
		return err
	}
	switch b := e.Bounds; {
	case e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0:
		return Invalidf(field("kind"), "the edit kinds and condition flags defined in package kv/counter",
			"unknown edit kind %d or condition %#x", e.Kind, byte(e.If))
	case b.HasMin && b.HasMax && b.Min > b.Max:
		return Invalidf(field("max"), "a value greater than or equal to min", "%d is less than %d", b.Max, b.Min)
	case len(e.Receipt) > MaxReceipt:
		return Invalidf(field("receipt"), fmt.Sprintf("at most %d bytes", MaxReceipt), "got %d bytes", len(e.Receipt))
	case e.Quota == nil:
	case e.Kind != counter.Add || e.Value < 1:
		return Invalidf(field("delta"), "at least 1 if a quota is set", "got %d", e.Value)
	default:
		if err := validateQuota(field, e.Quota); err != nil {
			return err
		}
	}
	if e.ExpireAt < 0 || e.Kind == counter.Add || e.RejectPastExpiry {
		return validateExpiry(field("expire_at"), e.ExpireAt, now, e.ID.IsSet())
	}
	return nil
}

// ValidateListReads checks the limits, orders and windows of a ReadLists request.
func ValidateListReads(reads []ListRead) error {
	if err := ValidateBatchSize("reads", len(reads)); err != nil {
		return err
	}
	for i := range reads {
		q := &reads[i]
		if q.Limit < 1 || q.Limit > MaxRunEdges {
			return Invalidf(fmt.Sprintf("reads[%d].limit", i), fmt.Sprintf("1 to %d", MaxRunEdges), "got %d", q.Limit)
		}
		if err := ValidateOrder(q.Order, q.Window); err != nil {
			return err
		}
	}
	return nil
}

// ValidateOrder validates a sort order and a time window. A window is allowed only when sorting by time.
func ValidateOrder(o Order, w Window) error {
	if o > IDDescending {
		return Invalidf("order", "NEWEST_FIRST, OLDEST_FIRST, ID_ASCENDING or ID_DESCENDING", "got %d", o)
	}
	if o >= IDAscending && !w.IsAll() {
		return Invalidf("window", "no window, or the order NEWEST_FIRST or OLDEST_FIRST",
			"a time window cannot be combined with ordering by ID")
	}
	return ValidateWindow(w)
}

// ValidateSearch checks the size of a FindNeighbors request, and that its neighbor IDs are sorted.
func ValidateSearch(lists []ListKey, neighbors []uint64) error {
	if err := ValidateBatchSize("lists", len(lists)); err != nil {
		return err
	}
	if len(lists)*len(neighbors) > MaxSearches || len(neighbors) > MaxRunEdges {
		return Invalidf("neighbors", fmt.Sprintf("at most %d with %d lists", MaxSearches/len(lists), len(lists)),
			"got %d", len(neighbors))
	}
	if !slices.IsSorted(neighbors) {
		return Invalidf("neighbors", "IDs in ascending order", "the neighbor IDs are not sorted")
	}
	return nil
}

// NormalizeListQuery validates the paging options of q and fills in the default page size.
func NormalizeListQuery(q *ListQuery) error {
	if q.PageSize < 0 || q.PageSize > MaxPageSize {
		return Invalidf("page_size", fmt.Sprintf("1 to %d, or 0 for the default of %d", MaxPageSize, DefaultPageSize),
			"got %d", q.PageSize)
	}
	if q.PageSize == 0 {
		q.PageSize = DefaultPageSize
	}
	if q.Skip > 0 && q.PageToken != "" {
		return Invalidf("skip", "0 if page_token is set", "got %d", q.Skip)
	}
	return ValidateOrder(q.Order, q.Window)
}

// ValidateJobRequest validates the argument of VertexJob.
func (md *Metadata) ValidateJobRequest(req JobRequest) error {
	s, c := md.Schema(), req.Clear
	def, isEdgeType := s.EdgeTypeByID(c.Type)
	switch {
	case !s.HasVertexType(req.Vertex.Type):
		return Invalidf("vertex.type", "a vertex type declared in the schema",
			"unknown vertex type %d", req.Vertex.Type)
	case req.Op > VertexClear:
		return Invalidf("op", "get, delete, hide, unhide or clear", "unknown operation %d", req.Op)
	case req.Op != VertexClear:
	case !isEdgeType || c.Dir > In || len(def.Select(req.Vertex.Type, c.Dir, 0)) == 0:
		return Invalidf("type", "an edge type of the vertex",
			"the vertex has no list of type %d in direction %d", c.Type, c.Dir)
	case c.Before != 0 && c.Before < StartOf1971:
		return Invalidf("before", "microseconds since 1970, in 1971 or later, or 0 for now",
			"%d microseconds is before 1971; multiply milliseconds by 1000 and seconds by 1000000", c.Before)
	default:
		if err := md.CheckClock(); err != nil {
			return err
		}
		if err := validateTime("before", c.Before, md.NowMicros()); err != nil {
			return err
		}
	}
	return ValidateID("vertex.id", req.Vertex.ID)
}
