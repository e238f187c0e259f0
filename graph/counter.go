package graph

import (
	"fmt"

	"github.com/lianadb/liana/kv/counter"
)

// CounterRef identifies a counter, by Key if it is set, and otherwise by Vertex and Metric. Only a counter
// with a Key can expire.
type CounterRef struct {
	Vertex Vertex
	Metric Metric
	// Period selects one period of the metric instead of its total. Only an edit of the kind Add may set it.
	Period Period
	Key    string
}

// Slot returns the slot that stores the counter.
func (c *CounterRef) Slot() Slot {
	if c.Key != "" {
		return SlotOfKey(c.Key)
	}
	return SlotOf(c.Vertex)
}

// CounterValue is the result of reading a counter. ExpireAt is in Unix microseconds, or 0 for
// never.
type CounterValue struct {
	Counter  CounterRef
	Value    int64
	Exists   bool
	ExpireAt int64
}

// CounterEdit is a write of one counter, or a read that is ordered with the writes around it. Its
// first fields are described at counter.Edit.
type CounterEdit struct {
	Counter          CounterRef
	Value            int64
	ExpireAt         int64
	Bounds           counter.Bounds // enforced in addition to the bounds of the metric
	Kind             counter.EditKind
	If               counter.Condition
	KeepExpiry       bool
	RejectPastExpiry bool
	Single           bool  // as in Mutation
	Cause            Cause // as in Mutation

	// Time is for a metric with periods, in Unix microseconds. An Add changes the total and the period of Time, or of
	// the log time if that is earlier or Time is 0. It does not store a period that has expired. A Put sets only
	// the total. A Remove deletes the total and all periods.
	//
	// An Add changes nothing if it has a Time that is not after the last deletion of its vertex.
	Time int64
	// TotalOnly makes an Add leave the periods as they are. An Add whose Counter has a Period does the opposite. A tool
	// can thus copy the total and the periods of a metric independently.
	TotalOnly bool

	// ID, if set, makes a retry return the original result. Each edit of a call may have any ID.
	ID WriteID
	// Quota, if non-nil, is charged Value when the edit is applied. It requires the kind Add.
	Quota *Quota
	// Receipt, if not empty, is stored with the counter when the edit is applied. A later edit of the
	// counter with the same Receipt fails with ErrConditionFailed.
	Receipt string
	// ReceiptTTLSeconds is the time from the edit until its receipt expires, or 0 for never.
	ReceiptTTLSeconds int64
}

// Limits of receipts.
const (
	MaxReceipt           = 64                    // bytes
	maxReceiptTTLSeconds = 100 * 365 * 24 * 3600 // The expiration time cannot overflow.
)

// EditResult is the result of a CounterEdit. If Err is nil, the embedded result says whether the
// edit took effect.
type EditResult struct {
	counter.EditResult
	// Position locates the edit in the shard's change log, or 0 if unknown. A replica that has reached
	// Position has applied the edit.
	Position Position
	// Quota is set if the edit has a quota, unless it failed with an error other than ErrQuotaExceeded.
	Quota QuotaStatus
	Err   error
}

// EditsToken returns a consistency token that covers the results of es.
func EditsToken(es []CounterEdit, results []EditResult) *Token {
	t := new(Token)
	for i := range results {
		if pos := results[i].Position; pos != 0 {
			t.Observe(es[i].Counter.Slot(), pos)
		}
	}
	return t
}

// ValidateCounter checks a counter against the schema. It returns ErrDerived if write is true and
// the counter is derived.
func (s *Schema) ValidateCounter(field string, c *CounterRef, write bool) error {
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

// CheckSettable returns an error if c is a metric with periods. A value that replaces its total has no time, so the
// windows would omit it.
func (s *Schema) CheckSettable(field string, c *CounterRef) error {
	if c.Key != "" || s.PeriodsOf(c.Vertex.Type, c.Metric) == nil {
		return nil
	}
	return Invalidf(field, "a counter without periods", "a metric with periods cannot be set, because its windows "+
		"would omit the change; increment it by the difference instead")
}

// ValidateEdits validates a batch of counter edits.
func (md *Metadata) ValidateEdits(es []CounterEdit) error {
	v, err := md.NewWriteValidator(md.Schema())
	if err != nil {
		return err
	}
	return validateWrites("edits", len(es), func(i int) *WriteID { return &es[i].ID },
		func(i int, field func(string) string) error { return v.validateEdit(field, &es[i]) })
}

func (v WriteValidator) validateEdit(field func(string) string, e *CounterEdit) error {
	if err := v.schema.ValidateCounter(field("counter"), &e.Counter, e.Kind != counter.Read); err != nil {
		return err
	}
	if err := v.schema.CheckComplete(e.Counter.Vertex.Type, e.Counter.Metric); err != nil {
		return err
	}
	if err := validateReceipt(field, e); err != nil {
		return err
	}
	if err := v.validateEditTime(field, e); err != nil {
		return err
	}

	switch b := e.Bounds; {
	case e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0:
		return Invalidf(field("kind"), "the edit kinds and condition flags defined in package kv/counter",
			"unknown edit kind %d or condition %#x", e.Kind, byte(e.If))
	case b.HasMin && b.HasMax && b.Min > b.Max:
		return Invalidf(field("max"), "a value greater than or equal to min", "%d is less than %d", b.Max, b.Min)
	case e.ExpireAt != 0 && e.Counter.Key == "":
		return Invalidf(field("expire_at"), "only for a counter with a free-form key",
			"a metric is a total and cannot expire; to count a visitor once per period, set receipt and "+
				"receipt_ttl_seconds instead; for a count that expires, use a free-form key")
	case e.Quota == nil:
	case e.Kind != counter.Add || e.Value < 1:
		return Invalidf(field("delta"), "at least 1 if a quota is set", "got %d", e.Value)
	default:
		if err := v.schema.validateQuota(field, e.Quota); err != nil {
			return err
		}
	}

	if e.ExpireAt < 0 || e.Kind == counter.Add || e.RejectPastExpiry {
		return validateExpiry(field("expire_at"), e.ExpireAt, v.now, e.ID.IsSet())
	}
	return nil
}

func (v WriteValidator) validateEditTime(field func(string) string, e *CounterEdit) error {
	hasOptions := e.Time != 0 || e.TotalOnly || e.Quota != nil || e.Bounds != counter.Bounds{}
	switch {
	case e.Counter.Period != 0 && (e.Kind != counter.Add || hasOptions):
		return Invalidf(field("counter")+".period", "only for an increment without time, total_only, bounds or quota",
			"this write cannot select a period")
	case e.Counter.Period != 0:
		return validateTime(field("counter")+".period", e.Counter.Period.Micros(), v.now)
	case e.Time == 0:
		return nil
	case e.TotalOnly:
		return Invalidf(field("time"), "0 if total_only is set", "the total has no time")
	case v.schema.PeriodsOf(e.Counter.Vertex.Type, e.Counter.Metric) == nil:
		return Invalidf(field("time"), "only for a metric with periods", "the counter keeps no periods; "+
			"omit the time, or declare a metric with `periods: {step: 1d, keep: 90d}` in the schema")
	case e.Kind != counter.Add:
		return Invalidf(field("time"), "only for an increment", "got edit kind %d", e.Kind)
	}

	if err := validateUnit(field("time"), e.Time, false, ""); err != nil {
		return err
	}
	return v.validateEventTime(field("time"), e.Time, e.Single)
}

func validateReceipt(field func(string) string, e *CounterEdit) error {
	switch ttl := e.ReceiptTTLSeconds; {
	case len(e.Receipt) > MaxReceipt:
		return Invalidf(field("receipt"), fmt.Sprintf("at most %d bytes", MaxReceipt), "got %d bytes", len(e.Receipt))
	case ttl < 0 || ttl > maxReceiptTTLSeconds:
		return Invalidf(field("receipt_ttl_seconds"),
			fmt.Sprintf("1 to %d, or 0 for a permanent receipt", int64(maxReceiptTTLSeconds)), "got %d", ttl)
	case ttl != 0 && e.Receipt == "":
		return Invalidf(field("receipt_ttl_seconds"), "only with a receipt",
			"the increment has no receipt; set one, such as the ID of the visitor")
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
