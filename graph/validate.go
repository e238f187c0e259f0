package graph

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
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
	if t < 0 || IsTooFarAhead(t, now) {
		return TimeRangeError(field, t)
	}
	return nil
}

// IsTooFarAhead reports whether the time t of a write is further in the future than a client's clock may be.
func IsTooFarAhead(t, now int64) bool { return t > now+maxClockAhead }

// TimeRangeError returns the error for a time of a write that is negative or too far in the future.
func TimeRangeError(field string, t int64) error {
	return Invalidf(field, "microseconds since 1970, at most 5 minutes in the future, or 0 for now",
		"time %d is out of range", t)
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

// NormalizeLimit validates *n and replaces 0 with the default.
func NormalizeLimit(field string, n *int, defaultValue, upperBound int) error {
	if *n < 0 || *n > upperBound {
		return Invalidf(field, fmt.Sprintf("1 to %d, or 0 for the default of %d", upperBound, defaultValue),
			"got %d", *n)
	}
	*n = cmp.Or(*n, defaultValue)
	return nil
}

// NormalizeListQuery validates the paging options of q and fills in the default page size.
func NormalizeListQuery(q *ListQuery) error {
	if err := NormalizeLimit("page_size", &q.PageSize, DefaultPageSize, MaxPageSize); err != nil {
		return err
	}
	if q.Skip > 0 && q.PageToken != "" {
		return Invalidf("skip", "0 if page_token is set", "got %d", q.Skip)
	}
	if q.IncludeHidden && q.Label != "" {
		return Invalidf("include_hidden", "include_hidden or a label, but not both",
			"hidden edges cannot be selected by label; omit the label")
	}
	return ValidateOrder(q.Order, q.Window)
}
