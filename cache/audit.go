package cache

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// Auditor compares a sample of cached entries with storage. It detects wrong data that staleness
// checks cannot, such as data from bugs or manual edits in Redis. It wraps the top cache tier, so
// it sees the entries that are actually served.
//
// Storage keeps no old versions to compare with, so the Auditor skips a sampled entry if the
// entry's slot has had newer writes.
type Auditor struct {
	next       Source
	storage    AuditSource
	follower   *LogFollower
	sampleNext atomic.Bool // whether the next Load should take a sample
	samples    chan sample
	stats      AuditStats

	matchesInARow int // used only by Run
}

// AuditSource is the subset of Storage that an Auditor needs.
type AuditSource interface {
	Source
	Leaders
}

// AuditResults counts audited samples by result.
type AuditResults struct {
	Matches    atomic.Uint64
	Mismatches atomic.Uint64
	Skipped    atomic.Uint64 // samples whose slot changed or could not be read from storage
}

// AuditStats counts the work of an Auditor.
type AuditStats struct {
	AuditResults
	Samples atomic.Uint64
	// StalenessSum adds up, in nanoseconds, an upper bound on how stale each sampled entry was.
	StalenessSum atomic.Uint64
}

type sample struct {
	key       Key
	entry     Entry
	staleness time.Duration
}

// An audit takes three requests to a shard leader, and every gateway runs its own. The minimum time between
// samples therefore rises once trustedMatches samples in a row have matched.
const (
	auditInterval        = 50 * time.Millisecond
	trustedAuditInterval = time.Second
	trustedMatches       = 100
)

// NewAuditor returns an Auditor that wraps next. It uses follower to measure staleness.
func NewAuditor(next Source, storage AuditSource, follower *LogFollower) *Auditor {
	return &Auditor{next: next, storage: storage, follower: follower, samples: make(chan sample, 1)}
}

// Stats returns the auditor's counters.
func (a *Auditor) Stats() *AuditStats { return &a.stats }

// Load implements Source.
func (a *Auditor) Load(ctx context.Context, reqs []Request, got []Entry) error {
	if err := a.next.Load(ctx, reqs, got); err != nil {
		return err
	}
	if len(reqs) == 0 || !a.sampleNext.Load() {
		return nil
	}
	i := rand.IntN(len(reqs))
	if got[i].IsZero() || got[i].At < reqs[i].Min || !a.sampleNext.CompareAndSwap(true, false) {
		return nil
	}

	// An entry is audited at the last position for which the reader would accept it.
	e := got[i]
	if since, through := a.follower.unchanged(&reqs[i].Key); since <= e.At {
		e.At = max(e.At, through)
	}
	a.samples <- sample{reqs[i].Key, e, a.follower.maxStaleness(reqs[i].Key.Slot, e.At)}
	return nil
}

// Run audits samples until ctx is done. It calls onMismatch for each entry that differs from
// storage.
func (a *Auditor) Run(ctx context.Context, onMismatch func(Key, error)) {
	for {
		a.sampleNext.Store(true)
		select {
		case <-ctx.Done():
			a.sampleNext.Store(false)
			return
		case s := <-a.samples:
			a.stats.Samples.Add(1)
			a.stats.StalenessSum.Add(uint64(s.staleness))
			a.audit(ctx, &s, onMismatch)
		}

		interval := auditInterval
		if a.matchesInARow >= trustedMatches {
			interval = trustedAuditInterval
		}
		if wait.Sleep(ctx, interval) != nil {
			return
		}
	}
}

func (a *Auditor) audit(ctx context.Context, s *sample, onMismatch func(Key, error)) {
	stored, ok := a.loadStored(ctx, s)
	if !ok {
		a.stats.Skipped.Add(1)
		return
	}
	if err := s.entry.Verify(&stored); err != nil {
		a.matchesInARow = 0
		a.stats.Mismatches.Add(1)
		onMismatch(s.key, err)
		return
	}
	a.matchesInARow++
	a.stats.Matches.Add(1)
}

// loadStored loads the sampled key from storage. It returns false if the load fails. It also
// returns false if the key's slot has writes newer than the sampled entry, because the cached and
// stored entries may then legitimately differ.
func (a *Auditor) loadStored(ctx context.Context, s *sample) (Entry, bool) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	before, ok := a.lastChange(ctx, s.key.Slot)
	if !ok || s.entry.At < before {
		return Entry{}, false
	}
	got := make([]Entry, 1)
	if err := a.storage.Load(ctx, []Request{{Key: s.key, Min: before}}, got); err != nil || got[0].IsZero() {
		return Entry{}, false
	}
	after, ok := a.lastChange(ctx, s.key.Slot)
	return got[0], ok && after == before
}

func (a *Auditor) lastChange(ctx context.Context, s graph.Slot) (graph.Position, bool) {
	at, err := Positions(ctx, a.storage, []graph.Slot{s})
	p, ok := at[s]
	return p, ok && err == nil
}

// Verify returns an error if the cached entry e contradicts stored, the same entry as loaded from
// storage. Both must reflect the same writes. It is not an error for e to contain less information,
// such as a counts entry that predates a schema change.
func (e *Entry) Verify(stored *Entry) error {
	switch {
	case e.Kind != stored.Kind:
		return fmt.Errorf("cached entry and the entry loaded from storage are of different kinds")
	case e.Kind == KindCounts:
		return Counts(e.Data).verify(stored.Data)
	case e.Kind == KindNewestEdges:
		return NewestEdges(e.Data).verify(stored.Data)
	case !bytes.Equal(e.Data, stored.Data):
		return fmt.Errorf("cached membership bitmap is %x, but storage has %x", e.Data, stored.Data)
	}
	return nil
}

func (c Counts) verify(stored Counts) error {
	for i, got := range c.Fields() {
		want := stored.field(i)
		if got != want && got != Unknown && want != Unknown {
			return fmt.Errorf("field %d of the vertex's cached counters is %d, but storage has %d", i, got, want)
		}
	}

	for _, l := range slices.AppendSeq(slices.Collect(c.Labels), stored.Labels) {
		got, isCached := c.count(l.Field, l.Label)
		want, isStored := stored.count(l.Field, l.Label)
		if got != want && isCached && isStored {
			return fmt.Errorf("label %q in field %d has the cached count %d, but storage has %d",
				l.Label, l.Field, got, want)
		}
	}
	return nil
}

func (w NewestEdges) verify(stored NewestEdges) error {
	if w.Total() != stored.Total() {
		return fmt.Errorf("cached list has %d edges, but storage has %d", w.Total(), stored.Total())
	}

	// The cache and storage may hold different numbers of edges, so compare only the newest n. The error omits the
	// attributes, because it is logged.
	n := min(w.Len(), stored.Len())
	for i := 1; i <= n; i++ {
		if got, want := w.Edge(w.Len()-i), stored.Edge(stored.Len()-i); got != want {
			return fmt.Errorf("cached edge to %d at time %d differs from the stored edge to %d at time %d",
				got.Neighbor, got.Time, want.Neighbor, want.Time)
		}
	}

	if covered := stored.Len() - stored.search(w.Cutoff()); covered > n {
		return fmt.Errorf("cached list is missing %d edges after its cutoff", covered-n)
	}
	return nil
}
