package reclaim

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

const storeBytes = 1 << 30

type fakeStore struct {
	stats             kv.Stats
	err               error
	reclaims, shrinks int
}

func (s *fakeStore) Stats() kv.Stats                           { return s.stats }
func (s *fakeStore) EstimateDiskUsage(kv.Span) (uint64, error) { return storeBytes, nil }
func (s *fakeStore) Reclaim(context.Context) error             { s.reclaims++; return s.err }
func (s *fakeStore) Flush() error                              { s.shrinks++; return nil }
func (s *fakeStore) ShrinkWAL() error                          { s.shrinks++; return nil }

type fakeNode struct {
	state, log                    fakeStore
	deleted, changeLog, shortfall uint64
	trims                         int
}

func (n *fakeNode) DeletedBytes() uint64   { return n.deleted }
func (n *fakeNode) RenewSnapshots(bool)    {}
func (n *fakeNode) ChangeLogBytes() uint64 { return n.changeLog }
func (n *fakeNode) TrimChangeLogs(float64) int {
	n.trims++
	n.changeLog = 0
	return 1
}

func TestPolicy(t *testing.T) {
	// A phase calls Reclaimer.round ten times and runs do before each call. The expected counts are cumulative.
	type phase struct {
		do                          func(*fakeNode)
		compactions, shrinks, trims int
	}
	idle := func(*fakeNode) {}
	bulkDelete := func(n *fakeNode) { n.deleted = storeBytes / 2 }
	for name, phases := range map[string][]phase{
		"inserts and a few deletes cause no work": {
			{func(n *fakeNode) { n.log.stats.BytesIn += storeBytes; n.deleted += 1000 }, 0, 0, 0},
			{idle, 0, 0, 0},
		},
		"a bulk delete is compacted once, after its end": {
			{func(n *fakeNode) { n.deleted += storeBytes / 20 }, 0, 0, 0},
			{idle, 1, 0, 0},
		},
		"a compaction is repeated after a backup": {
			{func(n *fakeNode) { bulkDelete(n); n.state.stats.OldestSnapshotSecs = 1000 }, 1, 0, 0},
			{func(n *fakeNode) { n.state.stats.OldestSnapshotSecs = 0 }, 2, 0, 0},
		},
		"a failed compaction is retried after a pause": {
			{func(n *fakeNode) { bulkDelete(n); n.state.err = errors.New("failed") }, 2, 0, 0},
			{func(n *fakeNode) { n.state.err = nil }, 3, 0, 0},
		},
		"change logs are trimmed only after a bulk delete": {
			{func(n *fakeNode) { n.shortfall, n.changeLog = 1<<20, 100<<20 }, 1, 1, 0},
			{bulkDelete, 3, 1, 1},
		},
		"change logs are kept if they are too small to help": {
			{func(n *fakeNode) { bulkDelete(n); n.shortfall, n.changeLog = 200<<20, 100<<20 }, 1, 1, 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				n := &fakeNode{}
				r := &Reclaimer{cfg: Config{
					State: &n.state, RaftLog: &n.log, Replicas: n, Logger: slog.New(slog.DiscardHandler),
					TruncateRaftLogs: func() error { return nil }, Shortfall: func() uint64 { return n.shortfall },
				}}
				for i, p := range phases {
					for range 10 {
						p.do(n)
						time.Sleep(interval)
						if err := r.round(t.Context()); err != nil && !errors.Is(err, n.state.err) {
							t.Fatal(err)
						}
					}
					got, want := [3]int{
						n.state.reclaims, n.log.shrinks, n.trims,
					}, [3]int{p.compactions, p.shrinks, p.trims}
					if got != want {
						t.Fatalf("phase %d: compactions, log shrinks and trims are %v, want %v", i, got, want)
					}
				}
			})
		})
	}
}
