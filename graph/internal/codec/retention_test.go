package codec

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

func FuzzLogRetention(f *testing.F) {
	r := LogRetention{
		Bounds: graph.Retention{Entries: 5, Bytes: 6, Age: time.Second}, Written: 9,
		Marks: []LogMark{{1, 2, 3}, {5, 2, 9}},
	}
	f.Add(r.Encode())
	f.Add([]byte{retentionVersion, 0, 0, 0})
	f.Fuzz(func(t *testing.T, row []byte) {
		r, err := DecodeLogRetention(row)
		if err != nil {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Error(err)
			}
			return
		}
		again, err := DecodeLogRetention(r.Encode())
		if err != nil || fmt.Sprint(again) != fmt.Sprint(r) {
			t.Fatalf("round trip of %+v returned %+v, %v", r, again, err)
		}
	})
}

func TestTrimmingAChangeLogAlwaysMakesProgress(t *testing.T) {
	const mib = 1 << 20
	r := LogRetention{
		Written: 15 * mib,
		Marks:   []LogMark{{0, 0, 0}, {1, 0, 4 * mib}, {2, 0, 8 * mib}, {3, 0, 12 * mib}, {4, 0, 15*mib - 1}},
	}
	for _, want := range []uint64{11 * mib, 7 * mib, 3 * mib, 3 * mib} {
		if c, ok := r.Reduced(0.5); ok {
			r.Bounds = c.Bounds
			r.Advance(4, 0)
		}
		if got := r.Written - r.Marks[0].Written; got != want {
			t.Fatalf("the log has %d bytes, want %d", got, want)
		}
	}
}

func TestReducedTrimsOnlyItsShareOfHeldChanges(t *testing.T) {
	const mib = 1 << 20
	r := LogRetention{
		Bounds:  graph.Retention{Entries: 1},
		Hold:    LogHold{Bytes: 100 * mib},
		Written: 16 * mib,
		Marks:   []LogMark{{0, 0, 0}, {1, 0, 4 * mib}, {2, 0, 8 * mib}, {3, 0, 12 * mib}},
	}
	c, _ := r.Reduced(0.25)
	r.Bounds, r.Hold = c.Bounds, c.Hold
	r.Advance(4, 0)
	if got := r.Written - r.Marks[0].Written; got != 12*mib {
		t.Errorf("the log has %d bytes, want %d", got, 12*mib)
	}
}

// An idle shard applies an entry only at NextTrimTime. That must be enough to trim its last change
// within the bound that docs/backup.md gives.
func TestIdleLogIsTrimmedSoonAfterAgeLimit(t *testing.T) {
	const age = 7 * 24 * time.Hour
	for _, written := range []time.Duration{0, time.Hour, 30 * 24 * time.Hour} {
		r := LogRetention{Bounds: graph.Retention{Entries: 1 << 20, Age: age}, Marks: []LogMark{{}}}
		now := written.Microseconds()
		r.Advance(1, now)
		for step := 0; step < 2 && r.Marks[0].Position == 0; step++ {
			now = r.NextTrimTime(1)
			r.Advance(1, now)
		}
		kept := time.Duration(now)*time.Microsecond - written
		if r.Marks[0].Position != 1 || kept < age || kept > age+age/64 {
			t.Errorf("change written at %v: floor = %d after %v, want 1 after %v to %v",
				written, r.Marks[0].Position, kept, age, age+age/64)
		}
	}
}
