package counter

import "fmt"

// EditKind is the operation that an Edit performs.
type EditKind uint8

// Edit kinds are stored in the Raft log, so their values must not change.
const (
	// Read returns the counter without modifying it.
	Read EditKind = iota + 1
	// Add adds Edit.Value to the counter and keeps its expiry. An absent counter starts at 0.
	Add
	// Put overwrites the value and the expiry.
	Put
	// Remove removes the counter.
	Remove
	// Expire sets the expiry of an existing counter, or clears it if ExpireAt is 0.
	Expire
)

// Condition is a set of preconditions that must all hold for an Edit to apply.
type Condition uint8

// Conditions are stored in the Raft log, so their values must not change.
const (
	IfAbsent     Condition = 1 << iota // the counter does not exist
	IfPresent                          // the counter exists
	IfPersistent                       // the counter exists and has no expiry
	IfExpiring                         // the counter exists and has an expiry
	IfLater                            // the counter has an expiry, and ExpireAt is later
	IfEarlier                          // the counter has no expiry, or ExpireAt is earlier

	// AllConditions is the mask of valid conditions.
	AllConditions = IfAbsent | IfPresent | IfPersistent | IfExpiring | IfLater | IfEarlier
)

// Edit is a conditional read-modify-write of one counter. Edits are not deduplicated.
type Edit struct {
	Ref
	Kind   EditKind
	If     Condition
	Value  int64  // for Add and Put
	Schema Bounds // the metric's bounds, enforced for Add and Put
	// ExpireAt is the new expiry time for Put and Expire in Unix microseconds, or 0 for none. A time
	// at or before Clock.Now deletes the counter.
	ExpireAt int64
	// KeepExpiry makes Put ignore ExpireAt and keep the current expiry.
	KeepExpiry bool
}

// EditResult is the result of an Edit.
type EditResult struct {
	Before  Counter // the counter before the edit
	Value   int64   // the value after the edit
	Outcome Outcome // Applied, ConditionFailed, Capped or Overflow
	// Changed is set if the counter was deleted or written, even with the same value.
	Changed bool
}

// holds reports whether c satisfies all the conditions.
func (i Condition) holds(c Counter, expireAt int64) bool {
	switch {
	case i&IfAbsent != 0 && c.Exists,
		i&IfPresent != 0 && !c.Exists,
		i&IfPersistent != 0 && (!c.Exists || c.ExpireAt != 0),
		i&IfExpiring != 0 && c.ExpireAt == 0,
		i&IfLater != 0 && (c.ExpireAt == 0 || expireAt <= c.ExpireAt),
		i&IfEarlier != 0 && c.ExpireAt != 0 && expireAt >= c.ExpireAt:
		return false
	}
	return true
}

// Edit performs the read-modify-write that e describes on one counter.
func (s *State) Edit(e Edit, clk Clock) (EditResult, error) {
	if err := s.prepareWrite(e.Ref, clk); err != nil {
		return EditResult{}, err
	}
	row, err := s.loadLive(e.Ref, clk.Now)
	if err != nil {
		return EditResult{}, err
	}
	old := row.get(e.Field)
	out := EditResult{Before: old, Value: old.Value, Outcome: ConditionFailed}
	if !e.If.holds(old, e.ExpireAt) {
		return out, nil
	}
	out.Outcome = Applied
	switch e.Kind {
	case Read:
	case Add:
		out.Value, out.Outcome = e.Schema.add(old.Value, e.Value)
		if out.Changed = out.Outcome == Applied; out.Changed {
			s.put(row, e.Ref, out.Value, old.ExpireAt)
		}
	case Put:
		if !e.Schema.Contains(e.Value) {
			out.Outcome = Capped
			break
		}
		at := e.ExpireAt
		if e.KeepExpiry {
			at = old.ExpireAt
		}
		s.putOrExpire(row, e.Ref, &out, e.Value, at, clk.Now)
	case Remove:
		out.Value, out.Changed = 0, old.Exists
		s.remove(row, e.Ref)
	case Expire:
		if !old.Exists {
			out.Outcome = ConditionFailed
			break
		}
		s.putOrExpire(row, e.Ref, &out, old.Value, e.ExpireAt, clk.Now)
	default:
		return EditResult{}, fmt.Errorf("%v: unknown edit kind %d", e.Ref, e.Kind)
	}
	return out, nil
}

// putOrExpire sets a counter, or deletes it if expireAt has already passed.
func (s *State) putOrExpire(row *cachedRow, ref Ref, out *EditResult, value, expireAt, now int64) {
	if expireAt != 0 && expireAt <= now {
		out.Value, out.Changed = 0, out.Before.Exists
		s.remove(row, ref)
		return
	}
	out.Value, out.Changed = value, true
	s.put(row, ref, value, expireAt)
}
