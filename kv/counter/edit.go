package counter

import "fmt"

// EditKind is the operation that an Edit performs.
type EditKind uint8

// Edit kinds are stored in the Raft log, so their values must not change.
const (
	// Read returns the counter without modifying it.
	Read EditKind = iota + 1
	// Add adds Edit.Value to the counter. An absent counter starts at 0. Add sets the expiry only
	// if it creates the counter.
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

// Edit is a conditional read-modify-write of one counter.
type Edit struct {
	Ref
	Kind   EditKind
	If     Condition
	Value  int64  // for Add and Put
	Bounds Bounds // limits the new value of Add and Put
	// Limits are like Bounds, except that a counter that is already outside them may keep its value or
	// move toward them. Limits that were tightened after the counter was written thus cannot freeze it.
	Limits Bounds
	// ExpireAt is the new expiry time in Unix microseconds, or 0 for none. If it is not in the future,
	// Add is rejected with ExpiryInPast, whereas Put and Expire delete the counter.
	ExpireAt int64
	// KeepExpiry makes Put ignore ExpireAt and keep the current expiry.
	KeepExpiry bool
	// RejectPastExpiry makes Put and Expire treat a past ExpireAt as Add does.
	RejectPastExpiry bool
}

// EditResult is the result of an Edit.
type EditResult struct {
	Before  Counter // the counter before the edit
	Value   int64   // the value after the edit
	Outcome Outcome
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

// Evaluate returns the result that e has at the given time if the counter is old, and the counter
// after the edit. It changes nothing.
func (e *Edit) Evaluate(old Counter, now int64) (EditResult, Counter) {
	next := old
	outcome := Applied
	bounds := e.Bounds.Intersect(e.Limits.including(old.Value))
	switch {
	case e.ExpireAt != 0 && e.ExpireAt <= now && (e.Kind == Add || e.RejectPastExpiry):
		outcome = ExpiryInPast
	case !e.If.holds(old, e.ExpireAt), e.Kind == Expire && !old.Exists:
		outcome = ConditionFailed
	case e.Kind == Add:
		next.Value, outcome = bounds.add(old.Value, e.Value)

		// An increment must neither make a total expire, nor extend the period that the counter measures.
		if !old.Exists {
			next.Exists = true
			next.ExpireAt = e.ExpireAt
		}
	case e.Kind == Put && !bounds.Contains(e.Value):
		outcome = Capped
	case e.Kind == Put:
		next.Value = e.Value
		next.Exists = true
		if !e.KeepExpiry {
			next.ExpireAt = e.ExpireAt
		}
	case e.Kind == Expire:
		next.ExpireAt = e.ExpireAt
	}

	if outcome != Applied || e.Kind == Read {
		return EditResult{Before: old, Value: old.Value, Outcome: outcome}, old
	}

	expired := next.ExpireAt != 0 && next.ExpireAt <= now
	if e.Kind == Remove || expired {
		next = Counter{}
	}
	return EditResult{Before: old, Value: next.Value, Outcome: Applied, Changed: old.Exists || next.Exists}, next
}

// Edit applies e at the given time in Unix microseconds.
func (s *State) Edit(e Edit, now int64) (EditResult, error) {
	if e.Kind < Read || e.Kind > Expire {
		return EditResult{}, fmt.Errorf("%v: unknown edit kind %d", e.Ref, e.Kind)
	}

	row, err := s.load(e.Ref)
	if err != nil {
		return EditResult{}, err
	}

	// Edits help a sweep that has fallen behind, so they cannot create expiring counters faster than those are removed.
	if err := s.expiry.CleanUp(e.Slot, now, cleanUpLimit); err != nil {
		return EditResult{}, err
	}

	old := row.at(e.Field, now)
	if stored := row.get(e.Field); stored.Exists && !old.Exists {
		if err := s.onExpired(e.Row, e.Field, stored.Value); err != nil {
			return EditResult{}, err
		}
	}

	// Only the buffered row changes. WriteBatch stores it once, however many edits it has had.
	res, next := e.Evaluate(old, now)
	if !next.Exists {
		s.remove(row, e.Ref) // This also removes a counter that has expired.
	} else if res.Changed {
		s.put(row, e.Ref, next.Value, next.ExpireAt)
	}
	return res, nil
}
