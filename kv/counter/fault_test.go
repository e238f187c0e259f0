package counter

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
)

var errDisk = errors.New("injected disk error")

// failingReader lets a given number of reads succeed and fails the rest.
type failingReader struct {
	kv.Reader
	left int
}

func (f *failingReader) fail() error {
	if f.left--; f.left < 0 {
		return errDisk
	}
	return nil
}

func (f *failingReader) Get(dst, key []byte) ([]byte, error) {
	if err := f.fail(); err != nil {
		return dst, err
	}
	return f.Reader.Get(dst, key)
}

func (f *failingReader) NewIter(span kv.Span) (kv.Iterator, error) {
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.Reader.NewIter(span)
}

// The test injects an error into each read in turn.
func TestReadErrorsArePropagated(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	r.incr(Increment{Ref: ref(1, 0), Delta: 1, ExpireAt: 5, RequestID: "a"}, at(1))
	r.incr(Increment{Ref: ref(9, 0), Delta: 1, ExpireAt: 5, RequestID: "b"}, at(1))
	r.commit()
	late := at(700 * sec)
	surfaced := 0
	for n := range 100 {
		f := &failingReader{Reader: r.store, left: n}
		err := func() error {
			s, err := Open(cfg, f)
			if err != nil {
				return err
			}
			if _, err := s.Incr(Increment{Ref: ref(1, 0), Delta: 1, RequestID: "c"}, at(2)); err != nil {
				return err
			}
			if _, err := s.Incr(Increment{Ref: ref(1, 0), Delta: 1, Quota: &Quota{Name: "q", Limit: 1, PeriodSeconds: 1}}, at(2)); err != nil {
				return err
			}
			if _, err := s.Set(Assignment{Ref: ref(17, 0)}, late); err != nil {
				return err
			}
			if _, err := s.Delete(ref(25, 0), late); err != nil {
				return err
			}
			if _, err := s.ApplyDerived(ref(2, 0), 1); err != nil {
				return err
			}
			for id := range 9 {
				if _, err := s.Get(ref(3+8*id, 0), 1); err != nil {
					return err
				}
			}
			_, err = s.Sweep(late, 10)
			return err
		}()
		if err == nil {
			if f.left < 0 {
				t.Fatalf("the error of read %d was not returned", n)
			}
			break
		}
		if !errors.Is(err, errDisk) {
			t.Fatalf("read %d: %v", n, err)
		}
		surfaced++
	}
	if surfaced < 20 || surfaced == 100 {
		t.Fatalf("injected errors into %d reads, want 20 to 99", surfaced)
	}
}

func (r *harness) write(key, value []byte) {
	r.t.Helper()
	b := r.store.NewBatch()
	defer b.Close()
	if err := setOrDelete(b, key, value); err != nil {
		r.t.Fatal(err)
	}
	if err := b.Commit(kv.NoSync); err != nil {
		r.t.Fatal(err)
	}
}

// CheckSlot and CheckRow must detect every inconsistency. State must return ErrCorruption for those
// that it encounters.
func TestCorruptionIsDetected(t *testing.T) {
	local := func(kind byte, suffix string) []byte {
		return append(append(testPrefix(nil, 1), kind), suffix...)
	}
	request := "\x01a\x00\x00\x00\x00"
	second := "\x00\x00\x00\x00\x00\x00\x00\x01"
	for _, d := range []struct {
		name       string
		key, value []byte
		report     string // text that a reported inconsistency must contain
		stops      bool   // whether later increments return ErrCorruption
	}{
		{"expiry row missing", local(kindExpiry, "\x00\x00\x00\x00\x00\x00\x00\x05\x00"+string(ref(1, 0).Row)), nil, "no matching expiry queue entry or dedupe record (row kind 1)", false},
		{"counter row missing", ref(1, 0).Row, nil, "expires at 0, but its expiry queue entry has time 5", true},
		{"counter row truncated", ref(1, 0).Row, []byte{1, 2, 3}, "corruption", true},
		{"expiry row with invalid field", local(kindExpiry, second+"\x40x"), []byte{}, "counter expiry entry 40", true},
		{"expiry row truncated", local(kindExpiry, "\x00"), []byte{}, "too short", false},
		{"dedupe record missing", local(kindDedupe, request), nil, "is queued for expiry", false},
		{"dedupe record truncated", local(kindDedupe, request), []byte{1}, "invalid dedupe record", true},
		{"dedupe expiry row missing", local(kindDedupeExpiry, second+request), nil, "no matching expiry queue entry or dedupe record (row kind 2)", false},
		{"dedupe expiry row truncated", local(kindDedupeExpiry, "\x01"), []byte{}, "too short", true},
		{"quota row truncated", local(kindQuota, ""), []byte{7}, "too short", false},
	} {
		t.Run(d.name, func(t *testing.T) {
			r := newHarness(t, testConfig())
			r.incr(Increment{Ref: ref(1, 0), Delta: 1, ExpireAt: 5, RequestID: "a"}, at(1))
			r.commit()
			if problems := r.problems(); len(problems) > 0 {
				t.Fatal(problems)
			}
			r.write(d.key, d.value)
			problems := r.problems()
			if len(problems) == 0 || !strings.Contains(errors.Join(problems...).Error(), d.report) {
				t.Errorf("got problems %v, want %q", problems, d.report)
			}
			s, err := Open(r.cfg, r.store)
			if err == nil {
				_, err = s.Incr(Increment{Ref: ref(1, 0), Delta: 1, RequestID: "a"}, Clock{Now: 9})
			}
			if err == nil {
				_, err = s.Incr(Increment{Ref: ref(1, 0), Delta: 1, RequestID: "b"}, at(700*sec))
			}
			if d.stops != errors.Is(err, kv.ErrCorruption) {
				t.Errorf("unexpected result of Incr: error is %v", err)
			}
		})
	}
}

func TestInvalidArgumentsAreErrors(t *testing.T) {
	r := newHarness(t, testConfig())
	for _, in := range []Increment{
		{Ref: Ref{Slot: 8, Row: []byte("x")}},
		{Ref: Ref{Slot: 1}},
		{Ref: Ref{Slot: 1, Row: make([]byte, MaxRowKey+1)}},
		{Ref: Ref{Slot: 1, Row: []byte("x"), Field: MaxFields}},
		{Ref: ref(1, 0), RequestID: strings.Repeat("x", MaxRequestID+1)},
	} {
		if _, err := r.Incr(in, at(1)); err == nil || errors.Is(err, kv.ErrCorruption) {
			t.Errorf("slot %d, row of %d bytes, field %d: %v", in.Slot, len(in.Row), in.Field, err)
		}
	}
	for _, cfg := range []Config{{}, {Prefix: testPrefix}, {Prefix: testPrefix, FirstSlot: 4, EndSlot: 4}, {Prefix: testPrefix, FirstSlot: 5, EndSlot: 4}} {
		if _, err := Open(cfg, r.store); err == nil {
			t.Errorf("Open accepted slots [%d, %d)", cfg.FirstSlot, cfg.EndSlot)
		}
	}
}

type iterCountingReader struct {
	kv.Reader
	n int
}

func (o *iterCountingReader) NewIter(span kv.Span) (kv.Iterator, error) {
	o.n++
	return o.Reader.NewIter(span)
}

// A shard has thousands of slots, so creating an iterator for each would slow down startup.
func TestOpenUsesOneIteratorPerQueue(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	for _, slot := range []int{0, 3, 7} {
		r.incr(Increment{Ref: ref(slot, 0), Delta: 1, ExpireAt: 5 + int64(slot)}, at(1))
	}
	r.commit()
	o := &iterCountingReader{Reader: r.store}
	s, err := Open(cfg, o)
	if err != nil {
		t.Fatal(err)
	}
	if o.n != 2 {
		t.Errorf("got %d iterators for %d slots, want 2", o.n, s.keys.slots())
	}
	if want := []int64{5, Never, Never, 8, Never, Never, Never, 12}; !slices.Equal(s.expiry.bounds, want) {
		t.Errorf("expiry bounds = %v, want %v", s.expiry.bounds, want)
	}
}
