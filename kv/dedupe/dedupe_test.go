package dedupe

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
	"github.com/lianadb/liana/kv/kvtest"
)

const (
	sec  = int64(1_000_000) // microseconds
	hour = 3600 * sec
)

func prefix(kind byte) func([]byte, uint16) []byte {
	return func(dst []byte, slot uint16) []byte {
		return append(binary.BigEndian.AppendUint16(dst, slot), 0xff, 0xfe, kind)
	}
}

func testConfig(first, end uint16) Config {
	return Config{
		Expiry: expiry.Keys{Prefix: prefix(2), FirstSlot: first, EndSlot: end}, RecordPrefix: prefix(3),
		WriterPrefix: []byte{0xff, byte(first)}, WriterBytes: 1 << 20,
	}
}

func at(now int64) Clock { return Clock{Now: now, Elapsed: now} }

func request(id string) Request { return NewRequest(1, ID{Request: id}, nil) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// harness drives a Table on an in-memory store. The result of a write is the number of writes so far.
type harness struct {
	*Table
	t       *testing.T
	store   kv.Store
	applied int
}

func newHarness(t *testing.T) *harness {
	h := &harness{t: t, store: kvtest.NewMem(nil)}
	h.open(0, 8)
	return h
}

func (h *harness) open(first, end uint16) {
	var err error
	h.Table, err = Open(testConfig(first, end), h.store)
	must(h.t, err)
}

func (h *harness) update(write func(kv.Batch) error) {
	b := h.store.NewBatch()
	defer b.Close()
	must(h.t, write(b))
	must(h.t, b.Commit(kv.NoSync))
}

func (h *harness) commit() {
	h.update(h.WriteBatch)
	h.BatchCommitted(h.store)
}

func (h *harness) restart() {
	h.commit()
	h.open(0, 8)
}

func (h *harness) try(req Request, clk Clock) (string, error) {
	status, result, err := h.Find(req, clk)
	if status == New {
		h.applied++
		result = strconv.AppendInt(nil, int64(h.applied), 10)
		h.Save(req, clk, result)
	}
	names := [...]string{New: "", Retry: " again", Reused: "reused", TooOld: "too old", Expired: "expired"}
	return string(result) + names[status], err
}

func (h *harness) want(req Request, clk Clock, want string) {
	h.t.Helper()
	if got, err := h.try(req, clk); got != want || err != nil {
		h.t.Fatalf("%+v at %+v: got %q, %v; want %q", req, clk, got, err, want)
	}
}

func (h *harness) dump() string {
	var out []byte
	must(h.t, kv.ForEach(h.store, kv.Span{}, func(key, value []byte) error {
		out = fmt.Appendf(out, "%x = %x\n", key, value)
		return nil
	}))
	return string(out)
}

func (h *harness) problems() (all error) {
	for slot := range uint16(8) {
		must(h.t, CheckSlot(h.cfg, h.store, slot, func(err error) { all = errors.Join(all, err) }))
	}
	return all
}

// TestGoldenRows pins the stored encoding. Changing it requires a new format version.
func TestGoldenRows(t *testing.T) {
	h := newHarness(t)
	h.want(NewRequest(1, ID{Request: "req", Ordinal: 2}, []byte("abc")), at(0x0102), "1")
	h.commit()
	want := "0001fffe" + "02" + "0000000000000102" + "03" + "726571" + "00000002 = \n" +
		"0001fffe" + "03" + "03" + "726571" + "00000002 = " + "02" + "ba7816bf8f01cfea" + "0000000000000102" + "31\n"
	if got := h.dump(); got != want {
		t.Fatalf("stored\n%swant\n%s", got, want)
	}
}

// The leader's clock is an hour ahead for one entry, so log time jumps and then stalls for an hour.
func TestClockJumpKeepsRecords(t *testing.T) {
	h, now := newHarness(t), 100*hour
	h.want(request("a"), Clock{Now: now, Elapsed: 10 * sec}, "1")
	h.want(request("b"), Clock{Now: now + hour, Elapsed: 11 * sec}, "2")
	h.restart()
	h.want(request("a"), Clock{Now: now + hour, Elapsed: 12 * sec}, "1 again")

	// Elapsed time advances while log time stalls, so records still expire.
	h.want(request("a"), Clock{Now: now + hour, Elapsed: 610*sec - 1}, "1 again")
	h.want(request("a"), Clock{Now: now + hour, Elapsed: 610 * sec}, "3")
}

func TestOldUUIDIsRejectedUnlessKnown(t *testing.T) {
	h, now := newHarness(t), 1_700_000_000*sec
	clk := Clock{Now: now, Elapsed: 5} // The age of a UUID is measured against Now.
	h.want(request(uuidAt(now-601*sec)), clk, "too old")
	known := request(uuidAt(now - 599*sec))
	h.want(known, clk, "1")
	h.want(known, clk, "1 again")
	h.want(known, Clock{Now: now + 2*sec, Elapsed: 6}, "1 again")
	h.want(known, Clock{Now: now + hour, Elapsed: sec}, "1 again")
}

// After a split, the shard that owns the slot deduplicates the retry.
func TestChildShardsInheritRecords(t *testing.T) {
	h := newHarness(t)
	reqs := []Request{NewRequest(1, ID{Request: "a"}, nil), NewRequest(6, ID{Request: "a"}, nil)}
	h.want(reqs[0], at(sec), "1")
	h.want(reqs[1], at(sec), "2")
	h.commit()
	for i := range uint16(2) {
		h.open(4*i, 4*i+4)
		h.want(reqs[i], at(2*sec), fmt.Sprint(i+1, " again"))
		if _, err := h.try(reqs[1-i], at(2*sec)); err == nil {
			t.Error("the child shard accepted a request for a slot that it does not own")
		}
	}
}

func TestLongIDIsAnError(t *testing.T) {
	_, err := newHarness(t).try(request(strings.Repeat("x", MaxID+1)), at(1))
	if err == nil || errors.Is(err, kv.ErrCorruption) {
		t.Errorf("got %v, want an error other than corruption", err)
	}
}

// A popular counter receives 500 request IDs per second for the whole retention period.
func TestBusySlotKeepsEveryRequestID(t *testing.T) {
	const n = 300_000
	h := newHarness(t)
	for i := range n {
		if got, err := h.try(request(strconv.Itoa(i)), at(int64(i)*sec/500)); got != strconv.Itoa(i+1) || err != nil {
			t.Fatalf("request %d: got %q, %v, want it applied", i, got, err)
		}
	}
	for i := 0; i < n; i += 997 {
		h.want(request(strconv.Itoa(i)), at(600*sec-1), fmt.Sprint(i+1, " again"))
	}
}

func TestTableStaysBoundedWithoutSweep(t *testing.T) {
	h := newHarness(t)
	for i := range int64(100) {
		h.want(request(fmt.Sprint(i)), at(i*60*sec), fmt.Sprint(i+1))
	}
	if n, err := h.Sweep(at(99*hour), 1000); n < 10 || n > 11 || err != nil {
		t.Fatalf("Sweep = %d, %v, want the 10 or 11 newest records", n, err)
	}
}

func TestInlineCleanupWaitsAndIsBounded(t *testing.T) {
	h := newHarness(t)
	for i := range 30 {
		h.want(request(fmt.Sprint(i)), at(100*sec), fmt.Sprint(i+1))
	}
	h.restart()
	h.want(request("within the grace period"), at(705*sec-1), "31")
	h.want(request("after the grace period"), at(705*sec), "32")
	if h.NextExpiry() != 700*sec {
		t.Errorf("NextExpiry = %d, want 700 s", h.NextExpiry())
	}
	for _, step := range []struct {
		now         int64
		limit, want int
	}{{705 * sec, 5, 5}, {705 * sec, 1000, 30 - cleanUpLimit - 5}, {hour, 1000, 2}} {
		if n, err := h.Sweep(at(step.now), step.limit); n != step.want || err != nil {
			t.Fatalf("%+v: Sweep = %d, %v", step, n, err)
		}
	}
	h.commit()
	if h.dump() != "" || h.NextExpiry() != expiry.Never {
		t.Fatalf("NextExpiry = %d, want Never and an empty store:\n%s", h.NextExpiry(), h.dump())
	}
}

// Replicas commit, restart and crash at different times. All of them must agree with a map, and must
// store the same rows.
func TestTableMatchesModelAcrossCommitsAndRestarts(t *testing.T) {
	type op struct {
		req     Request
		clk     Clock
		sweep   int
		applied int // before the operation
		want    string
	}
	seen := map[string]bool{}
	for range 15 {
		seed := rand.Uint64()
		rng := rand.New(rand.NewPCG(seed, 1))
		ops, model, applied := make([]op, 1+rng.IntN(400)), map[Request]op{}, 0
		var clk Clock
		for i := range ops {
			step := rng.Int64N(20) * sec
			clk = Clock{Now: clk.Now + step + rng.Int64N(50)/49*hour, Elapsed: clk.Elapsed + step}
			slot, args := uint16(rng.IntN(3)), []byte{byte(rng.IntN(5) / 4)}
			id := ID{Request: fmt.Sprint(rng.IntN(12)), Ordinal: rng.Uint32N(2)}
			o := op{req: NewRequest(slot, id, args), clk: clk, applied: applied}
			key := o.req
			key.hash = 0
			switch first, ok := model[key]; {
			case rng.IntN(12) == 0:
				o.sweep = 1 + rng.IntN(5)
			case !ok || clk.Elapsed-first.clk.Elapsed >= Retention:
				applied++
				o.want = fmt.Sprint(applied)
				model[key], seen[fmt.Sprint("expired ", ok)] = o, true
			case first.req == o.req:
				o.want, seen["retry"] = first.want+" again", true
			default:
				o.want, seen["reuse"] = "reused", true
			}
			ops[i] = o
		}
		var dumps []string
		for _, commitOdds := range []int{1 << 30, 1, 3, 30} {
			h, committed := newHarness(t), 0
			for i := 0; i < len(ops); i++ {
				h.applied = ops[i].applied
				if ops[i].sweep > 0 {
					_, err := h.Sweep(ops[i].clk, ops[i].sweep)
					must(t, err)
				} else if got, err := h.try(ops[i].req, ops[i].clk); got != ops[i].want || err != nil {
					t.Fatalf("seed %d, operation %d: %+v: got %q, %v", seed, i, ops[i], got, err)
				}
				if rng.IntN(commitOdds) == 0 {
					h.commit()
					committed = i + 1
				}
				if commitOdds <= 30 && rng.IntN(2*commitOdds) == 0 { // Crash and replay.
					h.open(0, 8)
					i = committed - 1
				}
			}
			h.commit()
			must(t, h.problems())
			if dumps = append(dumps, h.dump()); h.dump() != dumps[0] {
				t.Fatalf("seed %d: replicas stored different rows:\n%s\nand\n%s", seed, dumps[0], h.dump())
			}
		}
	}
	if len(seen) != 4 {
		t.Errorf("the operations covered only %v", seen)
	}
}

// CheckSlot must detect every inconsistency. Table must return ErrCorruption for those that it encounters.
func TestCorruptionIsDetected(t *testing.T) {
	const name, time = "\x01a\x00\x00\x00\x00", "\x00\x00\x00\x00\x00\x00\x00\x01"
	for _, d := range []struct {
		kind   byte
		suffix string
		value  []byte
		report string
		stops  bool
	}{
		{3, name, nil, "is queued for expiry", false},
		{3, name, []byte{recordVersion}, "invalid dedupe record", true},
		{2, time + name, nil, "has no expiry queue entry", false},
		{2, "\x01", []byte{}, "too short", true},
	} {
		h := newHarness(t)
		h.want(request("a"), at(1), "1")
		h.commit()
		must(t, h.problems())
		h.update(func(b kv.Batch) error {
			key := append(prefix(d.kind)(nil, 1), d.suffix...)
			if d.value == nil {
				return b.Delete(key)
			}
			return b.Set(key, d.value)
		})
		if got := h.problems(); !strings.Contains(fmt.Sprint(got), d.report) {
			t.Errorf("got problems %v, want %q", got, d.report)
		}
		h.open(0, 8)
		_, err := h.try(request("a"), at(9))
		if err == nil {
			_, err = h.try(request("b"), at(700*sec))
		}
		if d.stops != errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%q: unexpected result of Find: error is %v", d.report, err)
		}
	}
}

var errDisk = errors.New("injected disk error")

type failingReader struct{ kv.Reader }

func (failingReader) Get(dst, _ []byte) ([]byte, error)    { return dst, errDisk }
func (failingReader) NewIter(kv.Span) (kv.Iterator, error) { return nil, errDisk }

func TestReadErrorsArePropagated(t *testing.T) {
	h := newHarness(t)
	h.want(request("a"), at(1), "1")
	h.commit()
	h.BatchCommitted(failingReader{})
	_, open := Open(h.cfg, failingReader{})
	_, find := h.try(request("a"), at(2))
	_, cleanUp := h.try(request("a"), at(hour))
	_, sweep := h.Sweep(at(hour), 1)
	for i, err := range []error{open, find, cleanUp, sweep, CheckSlot(h.cfg, failingReader{}, 1, nil)} {
		if !errors.Is(err, errDisk) {
			t.Errorf("call %d: got %v, want the disk error", i, err)
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	f.Add(record{hash: 4, elapsed: 5, result: []byte{6}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		rec, err := parseRecord(b)
		if errors.Is(err, kv.ErrCorruption) {
			return
		}
		if err != nil || !bytes.Equal(rec.encode(), b) {
			t.Fatalf("round trip of %x = %x, %v", b, rec.encode(), err)
		}
	})
}
