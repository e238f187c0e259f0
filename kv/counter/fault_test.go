package counter

import (
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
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
	r.incr(Edit{Ref: ref(1, 0), Value: 1, ExpireAt: 5}, 1)
	r.incr(Edit{Ref: ref(9, 0), Value: 1, ExpireAt: 5}, 1)
	r.commit()
	late := 700 * sec
	surfaced := 0
	for n := range 100 {
		f := &failingReader{Reader: r.store, left: n}
		err := func() error {
			s, err := Open(cfg, f)
			if err != nil {
				return err
			}
			if _, err := add(s, Edit{Ref: ref(1, 0), Value: 1}, 2); err != nil {
				return err
			}
			if _, err := s.DeleteRows(1, ref(33, 0).Row, 10); err != nil {
				return err
			}
			if _, err := set(s, Edit{Ref: ref(17, 0)}, late); err != nil {
				return err
			}
			if _, err := remove(s, ref(25, 0), late); err != nil {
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
	if surfaced < 15 || surfaced == 100 {
		t.Fatalf("injected errors into %d reads, want 15 to 99", surfaced)
	}
}

func (h *harness) write(key, value []byte) {
	h.t.Helper()
	b := h.store.NewBatch()
	defer b.Close()
	err := b.Delete(key)
	if value != nil {
		err = b.Set(key, value)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	if err := b.Commit(kv.NoSync); err != nil {
		h.t.Fatal(err)
	}
}

// CheckSlot and CheckRow must detect every inconsistency. State must return ErrCorruption for those
// that it encounters.
func TestCorruptionIsDetected(t *testing.T) {
	local := func(suffix string) []byte { return append(testPrefix(nil, 1), suffix...) }
	second := "\x00\x00\x00\x00\x00\x00\x00\x01"
	for _, d := range []struct {
		name       string
		key, value []byte
		report     string // text that a reported inconsistency must contain
		stops      bool   // whether later increments return ErrCorruption
	}{
		{
			"expiry row missing", local("\x00\x00\x00\x00\x00\x00\x00\x05\x00" + string(ref(1, 0).Row)),
			nil, "has no expiry queue entry with time 5", false,
		},
		{"counter row missing", ref(1, 0).Row, nil, "expires at 0, but its expiry queue entry has time 5", false},
		{"counter row truncated", ref(1, 0).Row, []byte{1, 2, 3}, "corruption", true},
		{"expiry row with invalid field", local(second + "\x40x"), []byte{}, "counter expiry entry 40", true},
		{"expiry row truncated", local("\x00"), []byte{}, "too short", false},
	} {
		t.Run(d.name, func(t *testing.T) {
			r := newHarness(t, testConfig())
			r.incr(Edit{Ref: ref(1, 0), Value: 1, ExpireAt: 5}, 1)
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
				_, err = add(s, Edit{Ref: ref(1, 0), Value: 1}, 9)
			}
			if err == nil {
				_, err = add(s, Edit{Ref: ref(1, 0), Value: 1}, 700*sec)
			}
			if d.stops != errors.Is(err, kv.ErrCorruption) {
				t.Errorf("unexpected result of Incr: error is %v", err)
			}
		})
	}
}

func TestInvalidArgumentsAreErrors(t *testing.T) {
	r := newHarness(t, testConfig())
	for _, in := range []Edit{
		{Ref: Ref{Slot: 8, Row: []byte("x")}},
		{Ref: Ref{Slot: 1}},
		{Ref: Ref{Slot: 1, Row: make([]byte, MaxRowKey+1)}},
		{Ref: Ref{Slot: 1, Row: []byte("x"), Field: MaxFields}},
	} {
		if _, err := add(r.State, in, 1); err == nil || errors.Is(err, kv.ErrCorruption) {
			t.Errorf("slot %d, row of %d bytes, field %d: %v", in.Slot, len(in.Row), in.Field, err)
		}
	}
	for _, keys := range []expiry.Keys{
		{}, {Prefix: testPrefix}, {Prefix: testPrefix, FirstSlot: 4, EndSlot: 4},
		{Prefix: testPrefix, FirstSlot: 5, EndSlot: 4},
	} {
		if _, err := Open(Config{Expiry: keys}, r.store); err == nil {
			t.Errorf("Open accepted slots [%d, %d)", keys.FirstSlot, keys.EndSlot)
		}
	}
}

type iterCountingReader struct {
	kv.Reader
	n int
}

func (r *iterCountingReader) NewIter(span kv.Span) (kv.Iterator, error) {
	r.n++
	return r.Reader.NewIter(span)
}

// A shard has thousands of slots, so creating an iterator for each would slow down startup.
func TestOpenUsesOneIterator(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	for _, slot := range []int{0, 3, 7} {
		r.incr(Edit{Ref: ref(slot, 0), Value: 1, ExpireAt: 5 + int64(slot)}, 1)
	}
	r.commit()
	o := &iterCountingReader{Reader: r.store}
	s, err := Open(cfg, o)
	if err != nil {
		t.Fatal(err)
	}
	if o.n != 1 {
		t.Errorf("got %d iterators for 8 slots, want 1", o.n)
	}
	for _, want := range []int64{5, 8, 12} {
		next := s.NextExpiry()
		if n, err := s.Sweep(next, 10); next != want || n != 1 || err != nil {
			t.Errorf("NextExpiry = %d and Sweep = %d, %v; want %d and one counter", next, n, err, want)
		}
	}
	if s.NextExpiry() != Never {
		t.Errorf("NextExpiry = %d, want Never", s.NextExpiry())
	}
}

func TestHasRowsUsesOneIterator(t *testing.T) {
	r := newHarness(t, testConfig())
	r.incr(Edit{Ref: ref(3, 0), Value: 1}, 1)
	r.incr(Edit{Ref: ref(6, 0), Value: 1}, 1)
	r.commit()
	o := &iterCountingReader{Reader: r.store}
	s, err := Open(r.cfg, o)
	if err != nil {
		t.Fatal(err)
	}
	check := func(want bool, slots ...int) {
		t.Helper()
		var prefixes [][]byte
		for _, slot := range slots {
			prefixes = append(prefixes, ref(slot, 0).Row[:4])
		}
		o.n = 0
		if got, err := s.HasRows(prefixes); got != want || err != nil || o.n > 1 {
			t.Errorf("HasRows of slots %v = %t, %v with %d iterators; want %t with one", slots, got, err, o.n, want)
		}
	}
	check(false)
	check(false, 0, 1, 2, 4, 5, 7)
	check(true, 0, 2, 4, 6)

	// Changes count before they are written.
	_, removeErr := remove(s, ref(3, 0), 1)
	if _, err := add(s, Edit{Ref: ref(5, 0), Value: 1}, 1); err != nil || removeErr != nil {
		t.Fatal(err, removeErr)
	}
	check(false, 2, 3, 4)
	check(true, 3, 6)
	check(true, 4, 5)
}
