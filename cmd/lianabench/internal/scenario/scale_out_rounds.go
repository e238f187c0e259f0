package scenario

import (
	"context"
	"errors"
	"runtime"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/kv/wait"
)

// These are keys of the maps in report.ScaleOutRow.
const (
	storageTier   = "storage"
	busiestServer = "busiest server"
	loadGenerator = "load generator"
	wholeMachine  = "machine"
	allPages      = "pages"
	storagePages  = "pages from storage"
)

const (
	// settleTime lets the queues of a layout reach their steady lengths under the quotas.
	settleTime = 100 * time.Millisecond
	// cacheSettleTime replaces it if there is a cache. Writes make entries stale only after the staleness bound, so
	// the first second has too many hits in memory.
	cacheSettleTime = 2 * time.Second
	// dividedSettleTime replaces it if the data is divided. It lets each node refresh its copies under the quotas.
	dividedSettleTime = 500 * time.Millisecond
)

// eventMetrics returns the prefix of the series that count each event.
func eventMetrics() map[string]string {
	return map[string]string{
		"allocations":       "go_memstats_mallocs_total",
		"client frames":     "liana_grpc_frames_total",
		"Raft entries":      "liana_shard_commit_seconds_count",
		"peer reads":        `liana_peer_calls_total{kind="read"`,
		"peer writes":       `liana_peer_calls_total{kind="write"`,
		"memory hits":       `liana_cache_hits_total{tier="memory"`,
		"Redis hits":        `liana_cache_hits_total{tier="redis"`,
		"stale in memory":   `liana_cache_misses_total{reason="stale",tier="memory"`,
		"stale in Redis":    `liana_cache_misses_total{reason="stale",tier="redis"`,
		"absent in Redis":   `liana_cache_misses_total{reason="absent",tier="redis"`,
		"Redis unavailable": `liana_cache_misses_total{reason="unavailable"`,
		"freshness unknown": `liana_cache_misses_total{reason="freshness_unknown"`,
		"not covered":       `liana_cache_misses_total{reason="not_covered"`,
		"copy hits":         `liana_cache_hits_total{tier="copies"`,
		"absent in copies":  `liana_cache_misses_total{reason="absent",tier="copies"`,
		"stale in copies":   `liana_cache_misses_total{reason="stale",tier="copies"`,
		"followed changes":  "liana_cache_followed_changes_total",
		"refreshed copies":  "liana_cache_refreshes_total",
		"change log polls":  "liana_cache_polls_total",
		"Redis commands":    "total_commands_processed", // This includes the commands that scripts call.
		"Redis round trips": "total_writes_processed",
		"uncached lookups":  "liana_cache_storage_reads_total",
		"pages from memory": `liana_cache_pages_total{tier="memory"`,
		storagePages:        `liana_cache_pages_total{tier="storage"`,
		allPages:            "liana_cache_pages_total",
	}
}

// measure applies the quotas, takes the turns, and adds the layout's row to the report.
func (d *driver) measure(ctx context.Context) error {
	for _, cluster := range d.clusters {
		members, err := cluster.Members(ctx)
		if err != nil {
			return err
		}
		d.members = append(d.members, members...)
	}
	for _, m := range d.members {
		if err := d.group.LimitCPU(m.PIDs()[0], d.config.slowdown); err != nil {
			return err
		}
	}

	settle := settleTime
	if d.layout.options.Shards > 1 {
		settle = dividedSettleTime
	}
	// Writes alone have no hits, and a longer time would give the cached layout a larger store than the others.
	if d.layout.options.Cached && d.config.mix != "write" {
		settle = cacheSettleTime
	}
	if err := wait.Sleep(ctx, settle); err != nil {
		return err
	}

	// Metrics cost the servers CPU time, so the driver reads them only before and after all rounds.
	before, err := d.countEvents(ctx)
	if err != nil {
		return err
	}
	row := report.ScaleOutRow{Layout: d.config.drive, Mix: d.config.mix, Store: d.layout.store}
	if err := d.runRounds(ctx, &row); err != nil {
		return err
	}
	after, err := d.countEvents(ctx)
	if err != nil {
		return err
	}
	setEvents(&row, before, after)

	if err := d.profile(ctx); err != nil {
		return err
	}
	if err := d.verify(ctx); err != nil {
		return err
	}

	row.Errors = d.load.errors.Load()
	row.FirstError = d.load.firstError
	d.harness.Report.ScaleOut = []report.ScaleOutRow{row}
	return nil
}

func (d *driver) runRounds(ctx context.Context, row *report.ScaleOutRow) error {
	if err := d.endTurn(0); err != nil {
		return err
	}

	total := cpuUsage{members: make([]float64, len(d.members))}
	for range d.config.rounds {
		if err := d.addUsage(&total, -1); err != nil {
			return err
		}
		start := time.Now()
		first := d.load.calls.Load()

		if err := wait.Sleep(ctx, d.config.duration); err != nil {
			return err
		}

		if err := d.addUsage(&total, 1); err != nil {
			return err
		}
		seconds := time.Since(start).Seconds()
		calls := float64(d.load.calls.Load() - first)
		total.seconds += seconds
		total.calls += calls

		row.PerRound = append(row.PerRound, calls/seconds)
		if err := d.endTurn(calls / seconds); err != nil {
			return err
		}
	}

	if total.calls == 0 {
		return errors.New("no call has succeeded")
	}
	total.summarize(row, d.members, d.config.slowdown)
	return nil
}

// cpuUsage holds the CPU seconds that some calls took, and their duration on the slow clock.
type cpuUsage struct {
	calls, seconds     float64
	generator, machine float64
	members            []float64
}

// addUsage adds the CPU times so far, multiplied by sign, to u.
func (d *driver) addUsage(u *cpuUsage, sign float64) error {
	for i, m := range d.members {
		u.members[i] += sign * measure.UsageOf(m.PIDs()...).CPU.Seconds()
	}
	u.generator += sign * measure.SelfCPU().Seconds()

	machine, _, err := measure.MachineCPU()
	u.machine += sign * machine.Seconds()
	return err
}

// summarize sets the rate, the CPU times and the busy shares of row.
func (u *cpuUsage) summarize(row *report.ScaleOutRow, members []target.Member, slowdown int) {
	realSeconds := u.seconds * float64(slowdown)
	row.Rate = u.calls / u.seconds
	row.CPU = map[string]float64{}
	row.Busy = map[string]float64{
		loadGenerator: 100 * u.generator / realSeconds,
		wholeMachine:  100 * u.machine / realSeconds / float64(runtime.NumCPU()),
	}

	for i, m := range members {
		tier := m.Role
		if tier == target.RoleLeader || tier == target.RoleFollower {
			tier = storageTier
		}
		row.CPU[tier] += 1e6 * u.members[i] / u.calls

		busy := 100 * u.members[i] / u.seconds
		row.Busy[m.Role] = max(row.Busy[m.Role], busy)
		row.Busy[busiestServer] = max(row.Busy[busiestServer], busy)
	}
}

// eventCounts holds the totals of one member, and the calls of the whole layout when they were read.
type eventCounts struct {
	calls  int64
	events map[string]float64
}

// countEvents omits the events that a member does not report, so that they cannot be taken for 0.
func (d *driver) countEvents(ctx context.Context) ([]eventCounts, error) {
	counts := make([]eventCounts, len(d.members))
	var group errgroup.Group
	for i, m := range d.members {
		group.Go(func() error {
			metrics, err := m.Metrics(ctx)
			if err != nil {
				return err
			}

			events := map[string]float64{"KiB read from disk": float64(measure.UsageOf(m.PIDs()...).DiskRead) / 1024}
			counts[i] = eventCounts{calls: d.load.calls.Load(), events: events}
			for name, prefix := range eventMetrics() { // any order: the names are distinct
				if sums, err := metrics.Sums([]string{prefix}); err == nil {
					events[name] = sums[0]
				}
			}
			return nil
		})
	}
	return counts, group.Wait()
}

// setEvents sets the events per call and the share of cached pages of row.
func setEvents(row *report.ScaleOutRow, before, after []eventCounts) {
	row.Events = map[string]float64{}
	for i := range after {
		for name, total := range after[i].events { // any order: the names are distinct
			row.Events[name] += (total - before[i].events[name]) / float64(after[i].calls-before[i].calls)
		}
	}

	if pages := row.Events[allPages]; pages > 0 {
		row.CachedPages = new(100 * (1 - row.Events[storagePages]/pages))
	}
}
