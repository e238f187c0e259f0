package counter

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/expiry"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// model is a reference implementation of State without storage, batches or indexes.
type model struct{ counters map[string]*Counter }

func (m *model) at(r Ref, now int64) *Counter {
	c := m.counters[r.String()]
	expired := c != nil && c.ExpireAt != 0 && c.ExpireAt <= now
	if c == nil || expired {
		c = &Counter{}
		m.counters[r.String()] = c
	}
	return c
}

// movesAway reports whether a change rises to above the maximum or falls to below the minimum.
func movesAway(limits Bounds, from int64, to *big.Int) bool {
	switch to.Cmp(big.NewInt(from)) {
	case 1:
		return limits.HasMax && to.Cmp(big.NewInt(limits.Max)) > 0
	case -1:
		return limits.HasMin && to.Cmp(big.NewInt(limits.Min)) < 0
	}
	return false
}

func (m *model) add(in Edit, now int64) EditResult {
	c := m.at(in.Ref, now)
	before := *c
	if in.ExpireAt != 0 && in.ExpireAt <= now {
		return EditResult{Before: before, Value: c.Value, Outcome: ExpiryInPast}
	}
	sum := new(big.Int).Add(big.NewInt(c.Value), big.NewInt(in.Value))
	tooLow := in.Bounds.HasMin && sum.Cmp(big.NewInt(in.Bounds.Min)) < 0
	tooHigh := in.Bounds.HasMax && sum.Cmp(big.NewInt(in.Bounds.Max)) > 0
	if tooLow || tooHigh {
		return EditResult{Before: before, Value: c.Value, Outcome: Capped}
	}
	if movesAway(in.Limits, c.Value, sum) {
		return EditResult{Before: before, Value: c.Value, Outcome: Capped}
	}
	if !sum.IsInt64() {
		return EditResult{Before: before, Value: c.Value, Outcome: Overflow}
	}
	if !c.Exists {
		c.ExpireAt = in.ExpireAt
	}
	c.Value, c.Exists = sum.Int64(), true
	return EditResult{Before: before, Value: c.Value, Outcome: Applied, Changed: true}
}

func (m *model) set(a Edit, clk int64) Outcome {
	switch {
	case a.ExpireAt != 0 && a.ExpireAt <= clk:
		return ExpiryInPast
	case a.Bounds.HasMin && a.Value < a.Bounds.Min, a.Bounds.HasMax && a.Value > a.Bounds.Max:
		return Capped
	case movesAway(a.Limits, m.at(a.Ref, clk).Value, big.NewInt(a.Value)):
		return Capped
	}
	*m.at(a.Ref, clk) = Counter{Value: a.Value, Exists: true, ExpireAt: a.ExpireAt}
	return Applied
}

func (m *model) delete(r Ref, clk int64) bool {
	c := m.at(r, clk)
	existed := c.Exists
	*c = Counter{}
	return existed
}

func (m *model) derive(r Ref, delta int64) int64 {
	c := m.at(r, 0)
	c.Value += delta
	c.Exists = c.Value != 0
	return c.Value
}

// op is an operation that is applied to both State and the model.
type op struct {
	kind  int
	clk   int64
	in    Edit
	value int64
}

const (
	opIncr = iota
	opSet
	opDelete
	opGet
	opDerive
	opSweep
	opKinds
)

func randomOps(rng *rand.Rand, n int) []op {
	const tick = expiry.Grace / 200
	var clk int64
	ops := make([]op, n)
	deltas := []int64{1, 1, 1, -1, 2, 5, 0, math.MaxInt64, math.MinInt64, math.MaxInt64 - 3}
	for i := range ops {
		clk += rng.Int64N(40) * tick
		if rng.IntN(50) == 0 {
			clk += 2000 * tick
		}
		o := op{kind: rng.IntN(opKinds), clk: clk, value: rng.Int64N(20) - 5}
		if rng.IntN(2) == 0 {
			o.kind = opIncr
		}
		o.in = Edit{Ref: ref(rng.IntN(16), uint16(rng.IntN(3)*5)), Value: deltas[rng.IntN(len(deltas))]}
		if rng.IntN(3) == 0 {
			o.in.Bounds = Bounds{Max: rng.Int64N(12), HasMax: true, Min: -2, HasMin: rng.IntN(2) == 0}
		}
		if rng.IntN(4) == 0 {
			o.in.Limits = Bounds{Max: rng.Int64N(9), HasMax: true, Min: -1, HasMin: rng.IntN(2) == 0}
		}
		if rng.IntN(3) == 0 {
			o.in.ExpireAt = max(0, clk+(rng.Int64N(500)-40)*tick)
		}
		if o.kind == opDerive {
			o.in.Field = 9
		}
		ops[i] = o
	}
	return ops
}

func (o op) String() string {
	in := o.in
	return fmt.Sprintf("kind %d at %d: %v delta %d bounds %+v limits %+v expire %d value %d",
		o.kind, o.clk, in.Ref, in.Value, in.Bounds, in.Limits, in.ExpireAt, o.value)
}

// apply runs o and returns its formatted result.
func (o op) apply(s *State) (string, error) {
	switch o.kind {
	case opSet:
		got, err := set(s, Edit{
			Ref: o.in.Ref, Value: o.value, Bounds: o.in.Bounds, Limits: o.in.Limits, ExpireAt: o.in.ExpireAt,
		}, o.clk)
		return fmt.Sprint(got), err
	case opDelete:
		got, err := remove(s, o.in.Ref, o.clk)
		return fmt.Sprint(got), err
	case opGet:
		got, err := s.Get(o.in.Ref, o.clk)
		return fmt.Sprintf("%+v", got), err
	case opDerive:
		got, err := s.ApplyDerived(o.in.Ref, o.value)
		return fmt.Sprint(got), err
	case opSweep:
		_, err := s.Sweep(o.clk, int(o.value+6))
		return "", err
	}
	got, err := add(s, o.in, o.clk)
	return fmt.Sprintf("%+v", got), err
}

func (o op) expect(m *model) string {
	switch o.kind {
	case opSet:
		return fmt.Sprint(m.set(Edit{
			Ref: o.in.Ref, Value: o.value, Bounds: o.in.Bounds, Limits: o.in.Limits, ExpireAt: o.in.ExpireAt,
		}, o.clk))
	case opDelete:
		return fmt.Sprint(m.delete(o.in.Ref, o.clk))
	case opGet:
		return fmt.Sprintf("%+v", *m.at(o.in.Ref, o.clk))
	case opDerive:
		return fmt.Sprint(m.derive(o.in.Ref, o.value))
	case opSweep:
		return ""
	}
	return fmt.Sprintf("%+v", m.add(o.in, o.clk))
}

// commitPolicy determines when a run commits, restarts and crashes.
type commitPolicy struct {
	name    string
	every   func(rng *rand.Rand) int
	restart bool // reopen the State after each commit
	crash   bool // occasionally discard uncommitted changes and replay them
}

func commitPolicies() []commitPolicy {
	fixed := func(n int) func(*rand.Rand) int { return func(*rand.Rand) int { return n } }
	some := func(rng *rand.Rand) int { return 1 + rng.IntN(60) }
	return []commitPolicy{
		{name: "one commit at the end", every: fixed(1 << 30)},
		{name: "commit after each operation", every: fixed(1)},
		{name: "restart after each operation", every: fixed(1), restart: true},
		{name: "random commits", every: some},
		{name: "random commits, restarts", every: some, restart: true},
		{name: "random commits, crashes", every: some, crash: true},
	}
}

// run applies ops, compares each result with want, and returns a dump of the store.
func (c commitPolicy) run(t *testing.T, cfg Config, seed uint64, ops []op, want []string) string {
	r := newHarness(t, cfg)
	rng := rand.New(rand.NewPCG(seed, 7))
	committed, next := 0, c.every(rng)
	for i := 0; i < len(ops); i++ {
		got, err := ops[i].apply(r.State)
		if err != nil {
			t.Fatalf("seed %d, %s, operation %d: %v: %v", seed, c.name, i, ops[i], err)
		}
		if got != want[i] {
			t.Fatalf("seed %d, %s, operation %d: %v\ngot  %s\nwant %s", seed, c.name, i, ops[i], got, want[i])
		}
		switch {
		case i+1-committed >= next:
			r.commit()
			committed, next = i+1, c.every(rng)
			if c.restart {
				r.reopen()
			}
		case c.crash && rng.IntN(40) == 0:
			r.reopen()
			i = committed - 1
		}
	}
	r.commit()
	r.check()
	return r.dump()
}

func TestStateMatchesModelAcrossCommitsAndRestarts(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	runs := testscale.RaiseForLong(15, 4000)
	cfg := testConfig()
	for i := range runs {
		seed := seed + uint64(i)
		// Rows are compared only at the end of a run, so vary its length.
		rng := rand.New(rand.NewPCG(seed, 1))
		ops := randomOps(rng, 1+rng.IntN(400))
		m := &model{counters: map[string]*Counter{}}
		want := make([]string, len(ops))
		for j, o := range ops {
			want[j] = o.expect(m)
		}
		first := ""
		for _, c := range commitPolicies() {
			dump := c.run(t, cfg, seed, ops, want)
			if first == "" {
				first = dump
			}
			if dump != first {
				t.Fatalf("seed %d: policies %q and %q stored different rows:\n%s\nand\n%s",
					seed, c.name, commitPolicies()[0].name, dump, first)
			}
		}
	}
}

// The model test is useful only if the random operations reach every outcome.
func TestRandomOpsCoverEveryOutcome(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	seen := map[Outcome]int{}
	for _, o := range randomOps(rand.New(rand.NewPCG(1, 1)), 3000) {
		if o.kind != opIncr {
			continue
		}
		res := r.incr(o.in, o.clk)
		seen[res.Outcome]++
	}
	for _, o := range []Outcome{Applied, Capped, Overflow, ExpiryInPast} {
		if seen[o] < 5 {
			t.Errorf("outcome %v occurred %d times, want at least 5", o, seen[o])
		}
	}
}
