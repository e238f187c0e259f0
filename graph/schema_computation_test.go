package graph

import (
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestMarkOfIncompleteCounterSurvivesOtherChanges(t *testing.T) {
	s := mustDecodeSchema(t, storedSchemas(t)["incomplete-counters"])
	wantSchemaError(t, s.CheckFeatureLevel(FirstFeatureLevel), "needs feature level 2")

	edited, err := putEdited(s, edgesKey, withNewEdge, "name: fans", "name: admirers")
	if err != nil {
		t.Fatal(err)
	}
	for _, later := range []*Schema{edited, RestorePlaceholder().Restored(s, 1)} {
		if err := later.CheckComplete(1, 2); !errors.Is(err, ErrCounterNotReady) || later.IsCurrent(s.Version) {
			t.Errorf("got error %v for %s", err, later.Encode())
		}
	}

	done := s.Completed(s.IncompleteCounters())
	if done.IsUnfinished() || !done.IsCurrent(4) || done.IsCurrent(3) || done.IsCurrent(done.Version+1) {
		t.Errorf("got %s, want a finished schema with the declarations of version 4", done.Encode())
	}
}

func TestCachesAreDistrustedUntilPartialValuesHaveExpired(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		md := NewMetadata(InitialOwners(1), nil, time.Now)
		check := func(when string, ref CounterRef, want bool) {
			if got := md.MayCacheIncomplete([]Lookup{CounterLookup(ref)}, time.Second); got != want {
				t.Errorf("%s, %v: got %t", when, ref, got)
			}
		}
		derived, plain := CounterRef{Vertex: Vertex{1, 7}, Metric: 1}, CounterRef{Vertex: Vertex{2, 7}, Metric: 1}

		md.ObserveSchema(DefaultSchema())
		check("at first", derived, false)

		md.ObserveSchema(md.Schema().Recomputing(md.Schema().DerivedCounters()))
		time.Sleep(time.Minute)
		check("during the backfill", derived, true)
		check("during the backfill", plain, false)

		md.ObserveSchema(md.Schema().Completed(md.Schema().IncompleteCounters()))
		time.Sleep(time.Second)
		check("just after it", derived, true)
		time.Sleep(time.Millisecond)
		check("later", derived, false)
	})
}
