package rediscache

import (
	"context"
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/timeline"
)

// historyLog is a shard that has timelines.
type historyLog struct {
	*cachetest.Model
	history timeline.History
}

func (l *historyLog) ChangeBounds(shard uint32) (graph.ChangeBounds, error) {
	b, err := l.Model.ChangeBounds(shard)
	b.History = l.history
	return b, err
}

func (l *historyLog) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	b, err := l.Model.ReadChanges(ctx, req)
	if err != nil {
		return nil, err
	}
	b.History = l.history
	return b, nil
}

func TestEntriesOfLostHistoryAreNotServed(t *testing.T) {
	redis := newModelRedis()
	first := timeline.History("").Start(1, 0)
	log := &historyLog{cachetest.NewModel(4), first}
	cfg := testTierConfig()
	cfg.TimelineAt = func(_ graph.Slot, p graph.Position) timeline.ID { return p.Timeline(log.history) }
	tier := newTier(cfg, redis, log)

	like := func(note uint64, users ...uint64) {
		for _, user := range users {
			log.Apply(cachetest.Add(cachetest.Like(note), user, 1))
		}
	}
	isServed := func(note uint64) bool {
		t.Helper()
		v := cachetest.Like(note).Vertex
		reqs := []cache.Request{{Key: cache.CountsKey(log.SlotOf(v), v)}}
		got, want := make([]cache.Entry, 1), make([]cache.Entry, 1)
		must(t, tier.Load(t.Context(), reqs, got))
		must(t, log.Load(t.Context(), reqs, want))
		if got[0].IsZero() {
			return false
		}
		must(t, got[0].Verify(&want[0]))
		return true
	}

	like(0, 1)
	feeder := newFeeder(FeederConfig{}, redis, log)
	must(t, feeder.Sync(t.Context()))
	snapshot := log.StaleLeader()

	// An election resets nothing, and the entries of an idle slot remain usable.
	log.history = first.Start(2, 1)
	like(1, 1, 2, 3)
	must(t, feeder.Sync(t.Context()))
	for range 2 {
		if !isServed(1) || !isServed(2) || feeder.Stats().SlotResets.Load() > 0 {
			t.Fatal("an election has invalidated entries")
		}
	}

	*log = historyLog{snapshot, first.Start(3, 1)}
	like(2, 1, 2, 3, 4)
	if isServed(1) || isServed(2) {
		t.Error("an entry was served before the feeder had checked its history")
	}

	must(t, newFeeder(FeederConfig{}, redis, log).Sync(t.Context()))
	if !isServed(1) || !isServed(2) {
		t.Error("the cache has not recovered")
	}
}

// laggingLog answers from an earlier state of a shard, until a tick makes it apply the later changes.
type laggingLog struct {
	*historyLog
	committed *historyLog // nil if the leader is deposed
}

func (l *laggingLog) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	if req.Tick {
		if l.committed == nil {
			return nil, kv.ErrNotLeader
		}
		l.historyLog = l.committed
	}
	return l.historyLog.ReadChanges(ctx, req)
}

func TestFeederBehindItsHeadersResetsNothing(t *testing.T) {
	redis := newModelRedis()
	first := timeline.History("").Start(1, 0)
	current := &historyLog{cachetest.NewModel(4), first.Start(2, 1)}
	current.Apply(cachetest.Add(cachetest.Like(1), 1, 1))
	earlier := &historyLog{current.StaleLeader(), first}
	current.Apply(cachetest.Add(cachetest.Like(1), 2, 1))
	must(t, newFeeder(FeederConfig{}, redis, current).Sync(t.Context()))

	for name, committed := range map[string]*historyLog{"lagging": current, "deposed": nil} {
		feeder := newFeeder(FeederConfig{}, redis, &laggingLog{earlier, committed})
		err := feeder.Sync(t.Context())
		if resets := feeder.Stats().SlotResets.Load(); resets > 0 || (err == nil) != (committed != nil) {
			t.Errorf("a %s leader has reset %d slots, and returned %v", name, resets, err)
		}
	}
}
