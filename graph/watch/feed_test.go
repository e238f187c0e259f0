package watch

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/proto/clocktest"
)

// A conversion that failed because of an outdated schema must be retried, since a newer schema may have arrived.
func TestConversionErrorIsNotCached(t *testing.T) {
	b := &changeBatch{Batch: &changelog.Batch{Changes: []graph.Change{{Kind: graph.EdgeAdded}}}}
	var err error
	convert := func(*graph.Change) (any, error) { return "form", err }
	err = graph.ErrNotFresh
	if _, got := b.convert(convert); !errors.Is(got, err) {
		t.Errorf("error %v, want %v", got, err)
	}
	err = nil
	if converted, err := b.convert(convert); err != nil || len(converted) != 1 || converted[0] != "form" {
		t.Errorf("second conversion = %v, %v; want one result", converted, err)
	}
}

// A quiet shard never fills the buffer, so only trimming removes its old changes.
func TestFeedDropsTrimmedChanges(t *testing.T) {
	f := &feed{started: true}
	update := func(after graph.Position, rows graph.ChangeRows) {
		f.update(&changeBatch{Batch: &changelog.Batch{ChangeRows: rows, After: after}, size: 1}, nil)
	}
	update(0, graph.ChangeRows{Through: 5})
	update(5, graph.ChangeRows{Through: 9})
	update(9, graph.ChangeRows{Through: 9, Trimmed: 5})
	if b, behind, err := f.lookup(0); b != nil || !behind || err != nil {
		t.Errorf("lookup of a trimmed change = %v, %t, %v; want no buffered batch", b, behind, err)
	}
	if b, _, err := f.lookup(5); b == nil || err != nil || f.size != 1 {
		t.Errorf("lookup of a retained change = %v, %v with %d bytes buffered; want a batch of 1 byte", b, err, f.size)
	}
}

type noStringIDs struct{}

func (noStringIDs) AnnotateChanges(context.Context, []graph.Change) error { return nil }

// The router does not wait for a shard that is down, so a watch that is behind its feed must wait by itself.
func TestWatchBehindItsFeedOutlastsAShortOutage(t *testing.T) {
	cases := []struct {
		outage time.Duration
		want   error
	}{
		{9 * time.Second, nil},
		{time.Minute, graph.ErrShardDown},
	}

	for _, tc := range cases {
		clocktest.Run(t, func(t *testing.T) {
			start := time.Now()
			owners := graph.InitialOwners(1)
			read := func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error) {
				if time.Since(start) < tc.outage {
					return graph.ChangeRows{}, graph.ErrShardDown
				}
				return graph.ChangeRows{Owners: owners, Through: 9}, nil
			}

			hub := NewHub(t.Context(), graph.NewMetadata(owners, nil, time.Now), read, noStringIDs{})
			f := &feed{hub: hub, started: true, head: changelog.Cursor{After: 9}}
			if _, err := f.next(t.Context(), 5); !errors.Is(err, tc.want) {
				t.Errorf("outage of %v: got %v, want %v", tc.outage, err, tc.want)
			}
		})
	}
}
