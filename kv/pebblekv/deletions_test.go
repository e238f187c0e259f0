package pebblekv

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

func TestOnlyLargeRangeDeletionsFlush(t *testing.T) {
	for _, profile := range []Profile{State, Log} {
		clocktest.Run(t, func(t *testing.T) {
			s, err := Open("store", Options{Profile: profile, FS: MemFS()})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			overwriteAll(t, s, 4<<10)
			if err := s.Compact(kv.Span{}); err != nil {
				t.Fatal(err)
			}
			// flushes deletes n ranges of the given number of keys, and returns the flushes that follow.
			flushes := func(first, keys, n int) int64 {
				before, b := s.Stats().Flushes, s.NewBatch()
				for i := first; i < first+n*keys; i += keys {
					span := kv.Span{Lower: fmt.Appendf(nil, "key%04d", i), Upper: fmt.Appendf(nil, "key%04d", i+keys)}
					err = errors.Join(err, b.DeleteRange(span))
				}
				if err := errors.Join(err, b.Commit(kv.NoSync), b.Close()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * flushDelay)
				return s.Stats().Flushes - before
			}
			for i := range 3 {
				if n := flushes(i, 1, 1); n != 0 {
					t.Errorf("profile %d: a small deletion caused %d flushes", profile, n)
				}
			}
			size := s.Stats().DiskBytes
			n := flushes(0, reclaimKeys, 1)
			keptSpace := profile == State && s.Stats().DiskBytes > size/2
			if n != 1 || keptSpace {
				t.Errorf("profile %d: a large deletion caused %d flushes and left %d of %d bytes",
					profile, n, s.Stats().DiskBytes, size)
			}
			if n := flushes(reclaimKeys, 1, maxRangeDeletions+1); n != 1 {
				t.Errorf("profile %d: many empty deletions caused %d flushes, want 1", profile, n)
			}
		})
	}
}
