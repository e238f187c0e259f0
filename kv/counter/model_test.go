package counter

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// model is a reference implementation of State without storage, batches or indexes.
type model struct {
	window   int64
	grace    int64
	counters map[string]*Counter
	records  map[uint16][]modelRecord // per slot, in expiry order
}

type modelRecord struct {
	id      string
	ordinal uint32
	args    string
	elapsed int64
	res     Result
}

func newModel(cfg Config) *model {
	return &model{
		window: cfg.Window.Microseconds(), grace: cfg.SweepGrace.Microseconds(),
		counters: map[string]*Counter{}, records: map[uint16][]modelRecord{},
	}
}

func (m *model) at(r Ref, now int64) *Counter {
	c := m.counters[r.String()]
	if c == nil || (c.ExpireAt != 0 && c.ExpireAt <= now) {
		c = &Counter{}
		m.counters[r.String()] = c
	}
	return c
}

// cleanUpInline removes a few records from slot if the oldest is past the grace period.
func (m *model) cleanUpInline(slot uint16, elapsed, grace int64) {
	until := elapsed - m.window
	if l := m.records[slot]; len(l) > 0 && l[0].elapsed <= until-grace {
		m.expireRecords(slot, until, inlineDedupeCleanup)
	}
}

func (m *model) expireRecords(slot uint16, until int64, limit int) (n int) {
	list := m.records[slot]
	for n < len(list) && n < limit && list[n].elapsed <= until {
		n++
	}
	m.records[slot] = list[n:]
	return n
}

func (m *model) incr(in Increment, clk Clock) Result {
	m.cleanUpInline(in.Slot, clk.Elapsed, m.grace)
	if in.RequestID == "" {
		return m.add(in, clk.Now)
	}
	args := fmt.Sprint(in.Ref, in.Delta, in.Caps, in.ExpireAt)
	list := m.records[in.Slot]
	if i := slices.IndexFunc(list, func(a modelRecord) bool { return a.id == in.RequestID && a.ordinal == in.Ordinal }); i >= 0 {
		if a := list[i]; a.elapsed+m.window > clk.Elapsed {
			if a.args != args {
				return Result{Outcome: IDReused}
			}
			a.res.Repeated = true
			return a.res
		}
		list = slices.Delete(slices.Clone(list), i, i+1)
		m.records[in.Slot] = list
	}
	res := m.add(in, clk.Now)
	if res.Outcome == Applied || res.Outcome == Capped || res.Outcome == Overflow {
		list = append(slices.Clone(list), modelRecord{in.RequestID, in.Ordinal, args, clk.Elapsed, res})
		slices.SortStableFunc(list, func(a, b modelRecord) int {
			ka := fmt.Sprintf("%020d %03d %s %010d", a.elapsed, len(a.id), a.id, a.ordinal)
			kb := fmt.Sprintf("%020d %03d %s %010d", b.elapsed, len(b.id), b.id, b.ordinal)
			return strings.Compare(ka, kb)
		})
		m.records[in.Slot] = list
	}
	return res
}

func (m *model) add(in Increment, now int64) Result {
	c := m.at(in.Ref, now)
	if in.ExpireAt != 0 && in.ExpireAt <= now {
		return Result{Value: c.Value, Outcome: ExpiryInPast}
	}
	sum := new(big.Int).Add(big.NewInt(c.Value), big.NewInt(in.Delta))
	for _, b := range []Bounds{in.Caps, in.Schema} {
		if b.HasMin && sum.Cmp(big.NewInt(b.Min)) < 0 || b.HasMax && sum.Cmp(big.NewInt(b.Max)) > 0 {
			return Result{Value: c.Value, Outcome: Capped}
		}
	}
	if !sum.IsInt64() {
		return Result{Value: c.Value, Outcome: Overflow}
	}
	c.Value, c.Exists = sum.Int64(), true
	if c.ExpireAt == 0 {
		c.ExpireAt = in.ExpireAt
	}
	return Result{Value: c.Value, Outcome: Applied}
}

func (m *model) set(a Assignment, clk Clock) Outcome {
	m.cleanUpInline(a.Slot, clk.Elapsed, m.grace)
	switch {
	case a.ExpireAt != 0 && a.ExpireAt <= clk.Now:
		return ExpiryInPast
	case a.Schema.HasMin && a.Value < a.Schema.Min, a.Schema.HasMax && a.Value > a.Schema.Max:
		return Capped
	}
	*m.at(a.Ref, clk.Now) = Counter{Value: a.Value, Exists: true, ExpireAt: a.ExpireAt}
	return Applied
}

func (m *model) delete(r Ref, clk Clock) bool {
	m.cleanUpInline(r.Slot, clk.Elapsed, m.grace)
	c := m.at(r, clk.Now)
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
	clk   Clock
	in    Increment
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
	var clk Clock
	ops := make([]op, n)
	deltas := []int64{1, 1, 1, -1, 2, 5, 0, math.MaxInt64, math.MinInt64, math.MaxInt64 - 3}
	for i := range ops {
		step := rng.Int64N(40)
		clk.Elapsed += step
		clk.Now += step
		if rng.IntN(50) == 0 {
			clk.Now += 2000 // log time jumps, but elapsed time does not
		}
		o := op{kind: rng.IntN(opKinds), clk: clk, value: rng.Int64N(20) - 5}
		if rng.IntN(2) == 0 {
			o.kind = opIncr
		}
		o.in = Increment{Ref: ref(rng.IntN(16), uint16(rng.IntN(3)*5)), Delta: deltas[rng.IntN(len(deltas))]}
		if rng.IntN(3) == 0 {
			o.in.Caps = Bounds{Max: rng.Int64N(12), HasMax: true, Min: -2, HasMin: rng.IntN(2) == 0}
		}
		if rng.IntN(4) == 0 {
			o.in.Schema = Bounds{Max: 8, HasMax: true}
		}
		if rng.IntN(3) == 0 {
			o.in.ExpireAt = max(0, clk.Now+rng.Int64N(500)-40)
		}
		if rng.IntN(2) == 0 {
			o.in.RequestID = "r" + strconv.Itoa(rng.IntN(40))
			o.in.Ordinal = uint32(rng.IntN(2))
			if rng.IntN(3) == 0 { // make exact retries likely
				o.in = Increment{Ref: ref(len(o.in.RequestID), 0), Delta: 1, RequestID: o.in.RequestID}
			}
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
	return fmt.Sprintf("kind %d at %+v: %v delta %d caps %+v schema %+v expire %d id %q/%d value %d",
		o.kind, o.clk, in.Ref, in.Delta, in.Caps, in.Schema, in.ExpireAt, in.RequestID, in.Ordinal, o.value)
}

// apply runs o and returns its formatted result.
func (o op) apply(s *State) (string, error) {
	switch o.kind {
	case opSet:
		got, err := s.Set(Assignment{Ref: o.in.Ref, Value: o.value, Schema: o.in.Schema, ExpireAt: o.in.ExpireAt}, o.clk)
		return got.String(), err
	case opDelete:
		got, err := s.Delete(o.in.Ref, o.clk)
		return fmt.Sprint(got), err
	case opGet:
		got, err := s.Get(o.in.Ref, o.clk.Now)
		return fmt.Sprintf("%+v", got), err
	case opDerive:
		got, err := s.ApplyDerived(o.in.Ref, o.value)
		return fmt.Sprint(got), err
	case opSweep:
		_, err := s.Sweep(o.clk, int(o.value+6))
		return "", err
	}
	got, err := s.Incr(o.in, o.clk)
	return fmt.Sprintf("%+v", got), err
}

func (o op) expect(m *model) string {
	switch o.kind {
	case opSet:
		return m.set(Assignment{Ref: o.in.Ref, Value: o.value, Schema: o.in.Schema, ExpireAt: o.in.ExpireAt}, o.clk).String()
	case opDelete:
		return fmt.Sprint(m.delete(o.in.Ref, o.clk))
	case opGet:
		return fmt.Sprintf("%+v", *m.at(o.in.Ref, o.clk.Now))
	case opDerive:
		return fmt.Sprint(m.derive(o.in.Ref, o.value))
	case opSweep:
		m.sweep(o.clk.Elapsed-m.window, int(o.value+6))
		return ""
	}
	return fmt.Sprintf("%+v", m.incr(o.in, o.clk))
}

// sweep removes expired records, starting with the slot that has the oldest.
func (m *model) sweep(until int64, limit int) {
	for limit > 0 {
		oldest, found := uint16(0), false
		for slot := range uint16(8) {
			if l := m.records[slot]; len(l) > 0 && l[0].elapsed <= until &&
				(!found || l[0].elapsed < m.records[oldest][0].elapsed) {
				oldest, found = slot, true
			}
		}
		if !found {
			return
		}
		limit -= m.expireRecords(oldest, until, limit)
	}
}

// commitPolicy determines when a run commits, restarts and crashes.
type commitPolicy struct {
	name      string
	every     func(rng *rand.Rand) int
	restart   bool // reopen the State after each commit
	crash     bool // occasionally discard uncommitted changes and replay them
	cacheRows int
}

func commitPolicies() []commitPolicy {
	fixed := func(n int) func(*rand.Rand) int { return func(*rand.Rand) int { return n } }
	some := func(rng *rand.Rand) int { return 1 + rng.IntN(60) }
	return []commitPolicy{
		{name: "one commit at the end", every: fixed(1 << 30)},
		{name: "commit after each operation", every: fixed(1), cacheRows: 2},
		{name: "restart after each operation", every: fixed(1), restart: true},
		{name: "random commits, tiny cache", every: some, cacheRows: 4},
		{name: "random commits, restarts", every: some, restart: true},
		{name: "random commits, crashes", every: some, crash: true},
	}
}

// run applies ops, compares each result with want, and returns a dump of the store.
func (c commitPolicy) run(t *testing.T, cfg Config, seed uint64, ops []op, want []string) string {
	cfg.CacheRows = c.cacheRows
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
	runs := 15
	if os.Getenv("LIANA_LONG") == "1" {
		runs = 4000
	}
	cfg := testConfig()
	cfg.Window = 700 * time.Microsecond
	cfg.SweepGrace = 200 * time.Microsecond
	for i := range runs {
		seed := seed + uint64(i)
		// Rows are compared only at the end of a run, so vary its length.
		rng := rand.New(rand.NewPCG(seed, 1))
		ops := randomOps(rng, 1+rng.IntN(400))
		m := newModel(cfg)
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
				t.Fatalf("seed %d: policies %q and %q stored different rows:\n%s\nand\n%s", seed, c.name, commitPolicies()[0].name, dump, first)
			}
		}
	}
}

// The model test is useful only if the random operations reach every outcome.
func TestRandomOpsCoverEveryOutcome(t *testing.T) {
	cfg := testConfig()
	cfg.Window = 700 * time.Microsecond
	cfg.SweepGrace = 200 * time.Microsecond
	r := newHarness(t, cfg)
	seen := map[string]int{}
	for _, o := range randomOps(rand.New(rand.NewPCG(1, 1)), 3000) {
		if o.kind != opIncr {
			continue
		}
		res := r.incr(o.in, o.clk)
		if res.Repeated {
			seen["repeated"]++
		}
		seen[res.Outcome.String()]++
	}
	for _, o := range []Outcome{Applied, Capped, Overflow, ExpiryInPast, IDReused} {
		if seen[o.String()] < 5 {
			t.Errorf("outcome %v occurred %d times, want at least 5", o, seen[o.String()])
		}
	}
	if seen["repeated"] < 5 {
		t.Errorf("got %d repeated results, want at least 5", seen["repeated"])
	}
}
