package cache

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/clocktest"
)

// auditStorage is a fake storage whose entry and position are set by the test.
type auditStorage struct {
	entry  Entry
	last   atomic.Uint64
	onLoad func()
}

func (s *auditStorage) Load(_ context.Context, reqs []Request, got []Entry) error {
	if s.onLoad != nil {
		s.onLoad()
	}
	for i := range reqs {
		got[i] = s.entry
		got[i].At = graph.Position(s.last.Load() + 5)
	}
	return nil
}

func (s *auditStorage) Poll(_ context.Context, slots []graph.Slot, emit PollFunc) error {
	for _, slot := range slots {
		emit(slot, graph.Position(s.last.Load()), 0)
	}
	return nil
}

// fixedSource returns the same entry for every key.
type fixedSource struct{ entry Entry }

func (f *fixedSource) Load(_ context.Context, reqs []Request, got []Entry) error {
	for i := range reqs {
		got[i] = f.entry
	}
	return nil
}

func newestEdges(total int, cutoff Edge, edges ...Edge) Entry {
	return Entry{Kind: KindNewestEdges, Data: NewNewestEdges(edges, uint64(total), cutoff)}
}

func counts(fields ...Field) Entry { return Entry{Kind: KindCounts, Data: NewCounts(fields, nil)} }

func labelCount(label string, n uint64) Entry {
	labels := []LabelCount{{LabelCount: edgelist.LabelCount{Label: label, Count: n}}}
	return Entry{Kind: KindCounts, Data: NewCounts([]Field{9}, labels)}
}

func bitmapOf(neighbors ...uint64) Entry {
	c := make(Bitmap, BitmapBytes)
	for _, p := range neighbors {
		c.Set(p)
	}
	return Entry{Kind: KindBitmap, Data: c}
}

func TestAuditorFindsWrongEntries(t *testing.T) {
	a, b, c := Edge{Time: 1, Neighbor: 1}, Edge{Time: 2, Neighbor: 2}, Edge{Time: 3, Neighbor: 3}
	for name, k := range map[string]struct {
		cached, stored Entry
		wrong          bool
	}{
		"equal counts entries":                {counts(1, Absent, 5), counts(1, Absent, 5), false},
		"wrong count":                         {counts(1, 2), counts(1, 3), true},
		"deleted counter":                     {counts(1, 2), counts(1, Absent), true},
		"field missing from cache":            {counts(1), counts(1, 3), false},
		"field unknown in storage":            {counts(1, 2), counts(1, Unknown), false},
		"equal cached lists":                  {newestEdges(2, Edge{}, a, b), newestEdges(2, Edge{}, a, b), false},
		"extra edge":                          {newestEdges(3, Edge{}, a, b, c), newestEdges(2, Edge{}, a, b), true},
		"different edge":                      {newestEdges(2, Edge{}, a, c), newestEdges(2, Edge{}, a, b), true},
		"shorter cached list":                 {newestEdges(3, c, c), newestEdges(3, Edge{}, a, b, c), false},
		"shorter cached list with low cutoff": {newestEdges(3, b, c), newestEdges(3, Edge{}, a, b, c), true},
		"longer cached list":                  {newestEdges(9, a, a, b, c), newestEdges(9, c, c), false},
		"longer cached list with wrong edge":  {newestEdges(9, a, a, b), newestEdges(9, c, c), true},
		"empty cached list":                   {newestEdges(0, Edge{}), newestEdges(0, Edge{}), false},
		"empty cached list with low cutoff":   {newestEdges(1, b), newestEdges(1, Edge{}, c), true},
		"wrong label count":                   {labelCount("a", 1), labelCount("a", 2), true},
		"missing label":                       {counts(9), labelCount("a", 2), true},
		"uncounted label":                     {labelCount(MoreLabels, 0), labelCount("a", 2), false},
		"wrong attributes":                    {newestEdges(1, a, Edge{Props: "p"}), newestEdges(1, a, Edge{}), true},
		"equal bits":                          {bitmapOf(1, 2), bitmapOf(1, 2), false},
		"extra bit":                           {bitmapOf(1, 2), bitmapOf(1), true},
		"different kind":                      {bitmapOf(1, 2), counts(1), true},
	} {
		t.Run(name, func(t *testing.T) {
			equal, wrong, skipped := runAudit(t, k.cached, 7, &auditStorage{entry: k.stored}, 7)
			if skipped > 0 || wrong+equal == 0 || (wrong > 0) != k.wrong || (equal > 0) == k.wrong {
				t.Errorf("got %d matches, %d mismatches, %d skipped", equal, wrong, skipped)
			}
		})
	}
}

func TestAuditorSkipsChangedSlots(t *testing.T) {
	moving := &auditStorage{entry: counts(2)}
	moving.onLoad = func() { moving.last.Add(1) }
	for name, s := range map[string]*auditStorage{"before the audit": {entry: counts(2)}, "during the audit": moving} {
		at := graph.Position(7)
		if s == moving {
			at = 1 << 40
		}
		equal, wrong, skipped := runAudit(t, counts(1), at, s, 8)
		if equal+wrong > 0 || skipped == 0 {
			t.Errorf("%s: got %d matches, %d mismatches, %d skipped; want only skips", name, equal, wrong, skipped)
		}
	}
}

// runAudit audits the cached entry for one second of simulated time.
func runAudit(
	t *testing.T, cached Entry, at graph.Position, s *auditStorage, last uint64,
) (equal, wrong, skipped uint64) {
	clocktest.Run(t, func(t *testing.T) {
		s.last.Store(last)
		cached.At = at
		follower := NewLogFollower(nil, time.Second, 0)
		follower.publishSlot(3, follower.Now(), 5, 0)
		a := NewAuditor(&fixedSource{cached}, s, follower)
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		reported := atomic.Uint64{}
		go a.Run(ctx, func(k Key, err error) {
			reported.Add(1)
			if k.Slot != 3 || err == nil {
				t.Errorf("onMismatch(%v, %v), want slot 3 and an error", k, err)
			}
		})
		for ctx.Err() == nil {
			if err := a.Load(ctx, []Request{{Key: CountsKey(3, graph.Vertex{Type: 1, ID: 1}), Min: 5}},
				make([]Entry, 1)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		st := a.Stats()
		equal, wrong, skipped = st.Matches.Load(), st.Mismatches.Load(), st.Skipped.Load()
		n := equal + wrong + skipped
		if n < 15 || n > 22 || reported.Load() != wrong {
			t.Errorf("got %d samples and %d callbacks, want about 20 and %d", n, reported.Load(), wrong)
		}
		samples, mean := st.Samples.Load(), time.Duration(st.StalenessSum.Load()/n)
		if samples != n || mean < 400*time.Millisecond || mean > 600*time.Millisecond {
			t.Errorf("got %d samples with mean staleness %v, want about 500ms", samples, mean)
		}
	})
	return equal, wrong, skipped
}

func TestAuditSlowsDownUntilItFindsAMismatch(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		right := Entry{At: 5, Kind: KindCounts, Data: NewCounts([]Field{1}, nil)}
		storage := &auditStorage{entry: right}
		storage.last.Store(5)
		cached := &fixedSource{right}
		a := NewAuditor(cached, storage, NewLogFollower(nil, time.Second, 0))
		go a.Run(t.Context(), func(Key, error) {})
		samplesIn10s := func() uint64 {
			before := a.Stats().Samples.Load()
			reqs := []Request{{Key: CountsKey(3, graph.Vertex{Type: 1, ID: 1}), Min: right.At}}
			for range 1000 {
				if err := a.Load(t.Context(), reqs, make([]Entry, 1)); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Millisecond)
			}
			return a.Stats().Samples.Load() - before
		}
		samplesIn10s()
		if n := samplesIn10s(); n < 9 || n > 11 {
			t.Errorf("got %d samples of matching entries, want about 10", n)
		}
		*cached = fixedSource{Entry{At: right.At, Kind: KindCounts, Data: NewCounts([]Field{2}, nil)}}
		if n := samplesIn10s(); n < 140 {
			t.Errorf("got %d samples of wrong entries, want at least 140", n)
		}
	})
}
