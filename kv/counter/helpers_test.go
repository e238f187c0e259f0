package counter

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
	"github.com/lianadb/liana/kv/kvtest"
)

const sec = int64(1_000_000) // microseconds

// testPrefix imitates the production prefix: the slot, a reserved vertex type and a kind of row.
func testPrefix(dst []byte, slot uint16) []byte {
	return append(binary.BigEndian.AppendUint16(dst, slot), 0xff, 0xfe, 1)
}

func testConfig() Config { return Config{Expiry: expiry.Keys{Prefix: testPrefix, EndSlot: 8}} }

// ref returns a Ref for a field of vertex id, in slot id%8.
func ref(id int, field uint16) Ref {
	slot := uint16(id % 8)
	row := binary.BigEndian.AppendUint16(nil, slot)
	row = append(row, 0, 7)
	row = binary.BigEndian.AppendUint64(row, uint64(id))
	return Ref{Slot: slot, Row: append(row, 1), Field: field}
}

var outcomeNames = map[Outcome]string{
	Applied: "applied", Capped: "capped", Overflow: "overflow", ExpiryInPast: "expire_at is in the past",
}

// add, set and remove make the edits of the IncrBy, Set and Delete calls.
func add(s *State, e Edit, now int64) (EditResult, error) {
	e.Kind = Add
	return s.Edit(e, now)
}

func set(s *State, e Edit, now int64) (Outcome, error) {
	e.Kind, e.RejectPastExpiry = Put, true
	res, err := s.Edit(e, now)
	return res.Outcome, err
}

func remove(s *State, ref Ref, now int64) (existed bool, err error) {
	res, err := s.Edit(Edit{Ref: ref, Kind: Remove}, now)
	return res.Changed, err
}

// harness drives a State on an in-memory store, as a shard would.
type harness struct {
	t     testing.TB
	cfg   Config
	store kv.Store
	*State
}

func newHarness(t testing.TB, cfg Config) *harness {
	t.Helper()
	r := &harness{t: t, cfg: cfg, store: kvtest.NewMem(nil)}
	r.reopen()
	return r
}

func (h *harness) reopen() {
	h.t.Helper()
	s, err := Open(h.cfg, h.store)
	if err != nil {
		h.t.Fatal(err)
	}
	h.State = s
}

func (h *harness) commit() {
	h.t.Helper()
	b := h.store.NewBatch()
	defer b.Close()
	if err := h.WriteBatch(b); err != nil {
		h.t.Fatal(err)
	}
	if err := b.Commit(kv.NoSync); err != nil {
		h.t.Fatal(err)
	}
	h.BatchCommitted(h.store)
}

func (h *harness) restart() {
	h.t.Helper()
	h.commit()
	h.reopen()
}

func (h *harness) incr(in Edit, clk int64) EditResult {
	h.t.Helper()
	res, err := add(h.State, in, clk)
	if err != nil {
		h.t.Fatal(err)
	}
	return res
}

// wantIncr applies an increment and checks its result, formatted as "value outcome".
func (h *harness) wantIncr(in Edit, clk int64, want string) {
	h.t.Helper()
	res := h.incr(in, clk)
	got := fmt.Sprintf("%d %v", res.Value, outcomeNames[res.Outcome])
	if got != want {
		h.t.Fatalf("%v %+d: got %q, want %q", in.Ref, in.Value, got, want)
	}
}

func (h *harness) wantValue(ref Ref, now int64, want Counter) {
	h.t.Helper()
	got, err := h.Get(ref, now)
	if err != nil {
		h.t.Fatal(err)
	}
	if got != want {
		h.t.Fatalf("%v at %d: got %+v, want %+v", ref, now, got, want)
	}
}

// dump lists all rows of the store.
func (h *harness) dump() string {
	h.t.Helper()
	it, err := h.store.NewIter(kv.Span{})
	if err != nil {
		h.t.Fatal(err)
	}
	defer it.Close()
	var out []byte
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		if err != nil {
			h.t.Fatal(err)
		}
		out = fmt.Appendf(out, "%x = %x\n", it.Key(), v)
	}
	return string(out)
}

// check fails the test if CheckSlot or CheckRow reports a problem.
func (h *harness) check() {
	h.t.Helper()
	for _, err := range h.problems() {
		h.t.Error(err)
	}
}

func (h *harness) problems() (problems []error) {
	h.t.Helper()
	report := func(err error) { problems = append(problems, err) }
	for slot := h.cfg.Expiry.FirstSlot; slot < h.cfg.Expiry.EndSlot; slot++ {
		if err := CheckSlot(h.cfg, h.store, slot, report); err != nil {
			h.t.Fatal(err)
		}
	}
	it, err := h.store.NewIter(kv.Span{})
	if err != nil {
		h.t.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		slot := binary.BigEndian.Uint16(it.Key())
		if bytes.HasPrefix(it.Key(), testPrefix(nil, slot)) {
			continue
		}
		v, err := it.Value()
		if err != nil {
			h.t.Fatal(err)
		}
		if err := CheckRow(h.cfg, h.store, slot, it.Key(), v, report); err != nil {
			h.t.Fatal(err)
		}
	}
	return problems
}
