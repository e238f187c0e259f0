package counter

import (
	"fmt"
	"math"
	"math/rand"
	"testing"
)

func (h *harness) edit(e Edit, now int64) EditResult {
	h.t.Helper()
	out, err := h.Edit(e, now)
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

func TestEditReturnsPreviousValue(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 3)
	two := Counter{Value: 2, Exists: true}
	for i, step := range []struct {
		edit Edit
		want EditResult
	}{
		{Edit{Kind: Read}, EditResult{Outcome: Applied}},
		{Edit{Kind: Remove}, EditResult{Outcome: Applied}},
		{Edit{Kind: Add, Value: 2}, EditResult{Value: 2, Outcome: Applied, Changed: true}},
		{Edit{Kind: Add, Value: 4, Bounds: atMost(5)}, EditResult{Before: two, Value: 2, Outcome: Capped}},
		{Edit{Kind: Add, Value: math.MaxInt64}, EditResult{Before: two, Value: 2, Outcome: Overflow}},
		{Edit{Kind: Put, Value: 6, Bounds: atMost(5)}, EditResult{Before: two, Value: 2, Outcome: Capped}},
		{Edit{Kind: Read}, EditResult{Before: two, Value: 2, Outcome: Applied}},
		{Edit{Kind: Put, Value: 2}, EditResult{Before: two, Value: 2, Outcome: Applied, Changed: true}},
		{Edit{Kind: Remove}, EditResult{Before: two, Outcome: Applied, Changed: true}},
		{Edit{Kind: Expire, ExpireAt: 9 * sec}, EditResult{Outcome: ConditionFailed}},
	} {
		step.edit.Ref = c
		if got := r.edit(step.edit, sec); got != step.want {
			t.Fatalf("step %d: %+v, want %+v", i, got, step.want)
		}
	}
	r.commit()
	if dump := r.dump(); dump != "" {
		t.Fatalf("store is not empty:\n%s", dump)
	}
}

func TestEditConditions(t *testing.T) {
	absent, persistent, expiring := Counter{}, Counter{Value: 7, Exists: true}, Counter{
		Value: 7, Exists: true, ExpireAt: 50 * sec,
	}
	for _, c := range []struct {
		name string
		kind EditKind
		cond Condition
		at   int64
		// Whether the edit applies, for each initial state of the counter.
		absent, persistent, expiring bool
	}{
		{"put", Put, 0, 0, true, true, true},
		{"put if absent", Put, IfAbsent, 0, true, false, false},
		{"put if present", Put, IfPresent, 0, false, true, true},
		{"expire", Expire, 0, 60 * sec, false, true, true},
		{"expire if persistent", Expire, IfPersistent, 60 * sec, false, true, false},
		{"expire if expiring", Expire, IfExpiring, 60 * sec, false, false, true},
		{"expire if later, later", Expire, IfLater, 60 * sec, false, false, true},
		{"expire if later, same", Expire, IfLater, 50 * sec, false, false, false},
		{"expire if earlier, same", Expire, IfEarlier, 50 * sec, false, true, false},
		{"expire if earlier, earlier", Expire, IfEarlier, 40 * sec, false, true, true},
		{"expire if expiring and earlier", Expire, IfExpiring | IfEarlier, 40 * sec, false, false, true},
		{"persist", Expire, IfExpiring, 0, false, false, true},
	} {
		for i, old := range []Counter{absent, persistent, expiring} {
			r := newHarness(t, testConfig())
			x := ref(4, 0)
			if old.Exists {
				r.edit(Edit{Ref: x, Kind: Put, Value: old.Value, ExpireAt: old.ExpireAt}, sec)
			}
			got := r.edit(Edit{Ref: x, Kind: c.kind, If: c.cond, Value: 8, ExpireAt: c.at}, 2*sec)
			want := []bool{c.absent, c.persistent, c.expiring}[i]
			if got.Changed != want || (got.Outcome == Applied) != want || got.Before != old {
				t.Errorf("%s of %+v: %+v, want applied=%v", c.name, old, got, want)
			}
			after := old
			if want {
				after = Counter{Value: 7, Exists: true, ExpireAt: c.at}
				if c.kind == Put {
					after.Value = 8
				}
			}
			r.restart()
			r.wantValue(x, 3*sec, after)
		}
	}
}

func TestEditExpiry(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 0)
	r.edit(Edit{Ref: c, Kind: Put, Value: 1, ExpireAt: 5 * sec}, sec)
	r.edit(Edit{Ref: c, Kind: Add, Value: 1}, sec)
	r.wantValue(c, sec, Counter{Value: 2, Exists: true, ExpireAt: 5 * sec}) // Add keeps the expiry
	r.edit(Edit{Ref: c, Kind: Put, Value: 9, KeepExpiry: true}, sec)
	r.wantValue(c, sec, Counter{Value: 9, Exists: true, ExpireAt: 5 * sec})
	r.edit(Edit{Ref: c, Kind: Put, Value: 9}, sec)
	r.wantValue(c, sec, Counter{Value: 9, Exists: true})
	if got := r.edit(Edit{Ref: c, Kind: Expire, ExpireAt: 2 * sec}, 2*sec); !got.Changed || got.Value != 0 {
		t.Fatalf("Expire with a past time: got %+v, want the counter deleted", got)
	}
	r.wantValue(c, 2*sec, Counter{})
	if got := r.edit(Edit{Ref: c, Kind: Put, Value: 1, ExpireAt: sec}, 2*sec); got.Changed || got.Outcome != Applied {
		t.Fatalf("Put of an absent counter with a past expiry: got %+v, want Applied and unchanged", got)
	}
	r.edit(Edit{Ref: c, Kind: Put, Value: 1, ExpireAt: 4 * sec}, 2*sec)
	if got := r.edit(Edit{Ref: c, Kind: Add, Value: 1}, 4*sec); got.Value != 1 || got.Before.Exists {
		t.Fatalf("Add after expiry: got %+v, want a new counter with value 1", got)
	}
	r.restart()
	r.wantValue(c, 99*sec, Counter{Value: 1, Exists: true})
}

// The test compares random edits with a map, and commits and restarts at random points.
func TestEditsMatchModel(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewSource(seed))
	r := newHarness(t, testConfig())
	model := map[string]Counter{}
	kinds := []EditKind{Read, Add, Put, Remove, Expire}
	conds := []Condition{0, 0, IfAbsent, IfPresent, IfPersistent, IfExpiring, IfLater, IfEarlier, IfExpiring | IfLater}
	for now := sec; now < 3000*sec; now += rnd.Int63n(sec) {
		e := Edit{
			Ref: ref(rnd.Intn(6), uint16(rnd.Intn(2))), Kind: kinds[rnd.Intn(len(kinds))],
			If:    conds[rnd.Intn(len(conds))],
			Value: rnd.Int63n(9) - 4, KeepExpiry: rnd.Intn(3) == 0, Bounds: Bounds{Min: -9, HasMin: true},
			RejectPastExpiry: rnd.Intn(3) == 0,
		}
		if rnd.Intn(2) == 0 {
			e.ExpireAt = now + rnd.Int63n(8*sec) - 2*sec
		}
		key := fmt.Sprint(e.Row, e.Field)
		old := model[key]
		if old.ExpireAt != 0 && old.ExpireAt <= now {
			old = Counter{}
		}
		want := modelEdit(old, e, now)
		got := r.edit(e, now)
		if got.Before != old {
			t.Fatalf("%+v at %d: before %+v, want %+v", e, now, got.Before, old)
		}
		model[key] = want
		switch rnd.Intn(20) {
		case 0:
			r.restart()
		case 1, 2:
			r.commit()
		}
		r.wantValue(e.Ref, now, want)
	}
}

// modelEdit returns the expected state of c after e.
func modelEdit(c Counter, e Edit, now int64) Counter {
	switch {
	case e.If&IfAbsent != 0 && c.Exists, e.If&IfPresent != 0 && !c.Exists,
		e.If&(IfPersistent|IfExpiring) != 0 && !c.Exists,
		e.If&IfPersistent != 0 && c.ExpireAt != 0, e.If&IfExpiring != 0 && c.ExpireAt == 0,
		e.If&IfLater != 0 && (c.ExpireAt == 0 || e.ExpireAt <= c.ExpireAt),
		e.If&IfEarlier != 0 && c.ExpireAt != 0 && e.ExpireAt >= c.ExpireAt:
		return c
	}
	if e.ExpireAt != 0 && e.ExpireAt <= now && (e.Kind == Add || e.RejectPastExpiry) {
		return c
	}
	switch e.Kind {
	case Add:
		if c.Value+e.Value >= -9 {
			if !c.Exists {
				c.ExpireAt = e.ExpireAt
			}
			c.Value, c.Exists = c.Value+e.Value, true
		}
	case Put:
		c.Value, c.Exists = e.Value, true
		if !e.KeepExpiry {
			c.ExpireAt = e.ExpireAt
		}
	case Remove:
		return Counter{}
	case Expire:
		if c.Exists {
			c.ExpireAt = e.ExpireAt
		}
	}
	if c.ExpireAt != 0 && c.ExpireAt <= now {
		return Counter{}
	}
	return c
}
