package snapshot

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

func TestStaging(t *testing.T) {
	const gib, voter, learner = 1 << 30, true, false
	spare := int64(10 * gib)
	staging := NewStaging(2, func() int64 { return spare })
	store := kvtest.NewMem(nil)
	stage := func(bytes int64, isVoter bool, want error) kv.Replacement {
		t.Helper()
		rows, err := staging.stage(bytes, isVoter, func() (kv.Replacement, error) {
			return store.Replace(kv.SpanSet{Data: testSpan()})
		})
		if !errors.Is(err, want) {
			t.Fatalf("%d bytes, voter %t: got %v, want %v", bytes, isVoter, err, want)
		}
		return rows
	}

	stage(11*gib, voter, ErrNoSpace)
	first := stage(4*gib, learner, nil)
	stage(7*gib, voter, ErrBusy) // It fits only after the first has ended.
	second := stage(gib, learner, nil)
	stage(gib, learner, ErrBusy)

	third, fourth := stage(gib, voter, nil), stage(gib, voter, nil)
	stage(gib, voter, ErrBusy)
	small := stage(smallBytes, learner, nil)

	if err := errors.Join(first.Close(), second.Close(), third.Close(), small.Close()); err != nil {
		t.Fatal(err)
	}
	last := stage(9*gib, learner, nil)

	spare = 0
	if err := last.Set(testSpan().Lower, nil); !errors.Is(err, ErrNoSpace) {
		t.Errorf("Set on a low disk = %v, want ErrNoSpace", err)
	}
	if err := errors.Join(fourth.Close(), last.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestFailedStartFreesItsPlace(t *testing.T) {
	staging := NewStaging(1, func() int64 { return 1 << 40 })
	for range 2 {
		_, err := staging.stage(1<<30, true, func() (kv.Replacement, error) { return nil, kv.ErrClosed })
		if !errors.Is(err, kv.ErrClosed) {
			t.Fatalf("got %v, want ErrClosed", err)
		}
	}
}
