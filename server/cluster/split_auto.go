package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/internal/backend"
)

// maxListedSplits limits the waiting splits in the status and the log. Shards grow at the same rate, so
// many can become too large at once.
const maxListedSplits = 5

// autoSplitter starts the splits that a splitPolicy decides on, and reports them. Only the reconciler
// may call reset and runRound.
type autoSplitter struct {
	admin  *admin
	log    *slog.Logger
	policy splitPolicy

	mu      sync.Mutex
	waiting []wantedSplit
	last    string // describes the last split that this node started
	started uint64
}

// reset forgets what this node observed as the catalog leader.
func (a *autoSplitter) reset() {
	a.policy = splitPolicy{cfg: a.policy.cfg}
	a.setWaiting(nil)
}

func (a *autoSplitter) runRound(
	ctx context.Context, mp *catalog.Map, reports nodeReports, status catalog.ClusterStatus, now time.Time,
) {
	var waiting []wantedSplit
	for _, w := range a.policy.decide(mp, reports, status, now) {
		if w.waitingFor != "" {
			waiting = append(waiting, w)
		} else if err := a.start(ctx, mp, w); err != nil {
			a.log.Warn("failed to start an automatic split; will retry", shardAttr(w.shard), "error", err)
		}
	}
	a.setWaiting(waiting)
}

// start records a split in the map. If mp is outdated because another leader has split a shard, the
// catalog rejects the edit, because the new shard's ID is taken.
func (a *autoSplitter) start(ctx context.Context, mp *catalog.Map, w wantedSplit) error {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	v, err := a.admin.startSplit(ctx, mp, w.shard, 0) // The slot 0 divides the data in half.
	if err != nil {
		return err
	}
	a.log.Info("splitting a shard automatically", shardAttr(w.shard), "at", v.At, "new_shard", v.New,
		"reason", w.reason)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.started++
	a.last = fmt.Sprintf("%s: began to split shard %d off shard %d at slot %d because %s",
		time.Now().UTC().Format(time.RFC3339), v.New, w.shard, v.At, w.reason)
	return nil
}

func (a *autoSplitter) setWaiting(waiting []wantedSplit) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, w := range waiting[:min(len(waiting), maxListedSplits)] {
		same := func(old wantedSplit) bool {
			return old.splitCondition == w.splitCondition && old.waitingFor == w.waitingFor
		}
		if !slices.ContainsFunc(a.waiting, same) {
			a.log.Info("an automatic split is waiting", shardAttr(w.shard), "reason", w.reason, "for", w.waitingFor)
		}
	}
	a.waiting = waiting
}

// describe returns this node's lines of GetClusterResponse.auto_splits.
func (a *autoSplitter) describe() (lines []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last != "" {
		lines = append(lines, a.last)
	}
	for _, w := range a.waiting[:min(len(a.waiting), maxListedSplits)] {
		lines = append(lines, fmt.Sprintf("shard %d needs a split because %s; waiting for %s",
			w.shard, w.reason, w.waitingFor))
	}
	if more := len(a.waiting) - maxListedSplits; more > 0 {
		lines = append(lines, fmt.Sprintf("waiting splits that are not listed: %d", more))
	}
	return lines
}

// AutoSplitStats implements backend.ClusterStats.
func (a *autoSplitter) AutoSplitStats() backend.AutoSplitStats {
	a.mu.Lock()
	defer a.mu.Unlock()
	return backend.AutoSplitStats{Started: a.started, Waiting: len(a.waiting)}
}
