package tiers

import (
	"sync/atomic"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/countcopy"
	"github.com/lianadb/liana/server/internal/backend"
)

// LocalStats returns this node's cache metrics. Counters start at zero when the node starts.
func (admin *Admin) LocalStats() []backend.CacheStat {
	var f statList
	if admin.Reader != nil {
		f.addRedisReaderStats(admin)
	}
	if admin.Copies != nil {
		f.addCopyStats(admin.Copies)
		f.addFollowerStats(admin.Follower)
	}

	if admin.Feeder != nil {
		s := admin.Feeder.Stats()
		f.counter("feeder", "changes_total", "Changes sent to Redis, including retries.", &s.Changes)
		f.counter("feeder", "pushes_total", "Batches of changes successfully applied to Redis.", &s.Pushes)
		f.counter("feeder", "slot_inits_total",
			"Hash slots initialized in the cache because Redis had no metadata for them.", &s.SlotInits)
		f.counter("feeder", "slot_resets_total",
			"Times this node invalidated all Redis cache entries of a hash slot.", &s.SlotResets)
		f.counter("feeder", "errors_total", "Redis calls that failed while pushing changes to the cache.", &s.Errors)
		f.add("feeder", "breakers_open", breakersHelp, float64(admin.Feeder.OpenBreakers()))
		f.add("feeder", "lag_seconds",
			"Time since Redis was last known to have all changes of the shards that this node leads.",
			admin.Feeder.Lag().Seconds())
	}

	return f
}

// statList collects stats. Names that end in _total are exported as counters, and others as gauges.
type statList []backend.CacheStat

func (l *statList) counter(tier, name, help string, v *atomic.Uint64) {
	l.add(tier, name, help, float64(v.Load()))
}

func (l *statList) add(tier, name, help string, v float64) {
	*l = append(*l, backend.CacheStat{Tier: tier, Name: name, Help: help, Value: v})
}

func (l *statList) miss(tier, reason string, v *atomic.Uint64) {
	*l = append(*l, backend.CacheStat{
		Tier:   tier,
		Name:   "misses_total",
		Reason: reason,
		Value:  float64(v.Load()),
		Help:   missesHelp,
	})
}

// Help text for metrics that several tiers share.
const (
	hitsHelp     = "Cache hits by tier."
	pagesHelp    = "Feed pages and other batches of lookups, by the slowest tier that they needed."
	bytesHelp    = "Approximate size of the in-memory cache."
	breakersHelp = "Redis servers whose circuit breaker is open."
	missesHelp   = "Cache misses. The reason is absent if the entry was never loaded, expired or was evicted; " +
		"stale if it is older than the read allows; not_covered if the query needs data that is not cached; " +
		"freshness_unknown if the node cannot tell whether it is recent enough; " +
		"uninitialized if the shard's leader has not prepared the slot in this Redis; " +
		"unavailable if Redis failed or timed out; or corrupt if the value could not be decoded."
)

func (l *statList) addAuditResults(tier string, r *cache.AuditResults) {
	l.counter(tier, "audit_matches_total", "Sampled cache entries that matched storage.", &r.Matches)
	l.counter(tier, "audit_mismatches_total",
		"Sampled cache entries that did not match storage, because of a bug or a manual change in Redis.",
		&r.Mismatches)
	l.counter(tier, "audits_skipped_total",
		"Sampled cache entries not compared because their slot had changed or storage was unavailable.", &r.Skipped)
}

func (l *statList) addCopyStats(copies *countcopy.Copies) {
	s := copies.Stats()
	l.add("copies", "hits_total", hitsHelp, float64(s.Hits.Load()))
	l.add("copies", "pages_total", pagesHelp, float64(s.Pages.Load()))
	l.miss("copies", "absent", &s.Absent)
	l.miss("copies", "stale", &s.Stale)
	l.counter("copies", "refreshes_total", "Copies of counts that were read again after a change.", &s.Refreshes)

	vertices, bytes := copies.Size()
	l.add("copies", "vertices", "Vertices whose counts have copies, once for every 16 kinds of counts.",
		float64(vertices))
	l.add("copies", "bytes", bytesHelp, float64(bytes))

	l.addAuditResults("copies", &s.Audit)
}

func (l *statList) addFollowerStats(follower *cache.LogFollower) {
	s := follower.Stats()
	l.counter("reader", "polls_total", "Requests for the end of a shard's change log.", &s.Polls)
	l.counter("reader", "followed_changes_total", "Changes that this node has read from the change logs.", &s.Changes)
	l.counter("reader", "log_skips_total",
		"Times this node skipped a part of a change log, and so discarded what it had cached of the changed slots.",
		&s.Skips)

	diverged := 0.0
	if follower.Err() != nil {
		diverged = 1
	}
	l.add("reader", "diverged",
		"1 if the node bypasses its cache until a restart, because the cluster has lost changes that it has read.",
		diverged)
}

func (l *statList) addRedisReaderStats(admin *Admin) {
	r := admin.Reader.Stats()
	l.counter("reader", "hits_total", hitsHelp, &r.Hits)
	l.add("reader", "storage_reads_total", "Queries that needed storage, including those that loaded an entry.",
		float64(r.Loads.Load()+r.StorageReads.Load()))
	l.counter("reader", "linearizable_reads_total",
		"Queries that bypassed the cache because they must be linearizable.", &r.Linearizable)
	l.miss("reader", "absent", &r.Loads)
	l.miss("reader", "freshness_unknown", &r.FreshnessUnknown)
	l.miss("reader", "not_covered", &r.NotCovered)

	l.counter("memory", "pages_total", pagesHelp, &r.Pages[cache.FromMemory])
	l.counter("redis", "pages_total", pagesHelp, &r.Pages[cache.FromRedis])
	l.counter("storage", "pages_total", pagesHelp, &r.Pages[cache.FromStorage])

	h := admin.Memory.Stats()
	l.counter("memory", "hits_total", hitsHelp, &h.Hits)
	l.miss("memory", "absent", &h.Absent)
	l.miss("memory", "stale", &h.Stale)
	l.add("memory", "bytes", bytesHelp, float64(admin.Memory.Bytes()))

	t := admin.Tier.Stats()
	l.counter("redis", "hits_total", hitsHelp, &t.Hits)
	l.miss("redis", "absent", &t.Absent)
	l.miss("redis", "stale", &t.Stale)
	l.miss("redis", "uninitialized", &t.Uninitialized)
	l.miss("redis", "unavailable", &t.Unavailable)
	l.miss("redis", "corrupt", &t.Corrupt)
	l.counter("redis", "fills_total", "Entries stored in Redis.", &t.Fills)
	l.counter("redis", "fills_rejected_total",
		"Entries not stored in Redis because they may have become stale while being loaded.", &t.FillsRejected)
	l.counter("redis", "throttled_total",
		"Redis lookups and entry writes skipped because of rate or size limits, or a full Redis.", &t.Throttled)
	l.add("redis", "breakers_open", breakersHelp, float64(admin.Tier.OpenBreakers()))

	a := admin.Auditor.Stats()
	l.addAuditResults("audit", &a.AuditResults)
	l.counter("audit", "audits_total", "Entries sampled for comparison with storage.", &a.Samples)
	l.add("audit", "audit_staleness_seconds_total",
		"Maximum possible staleness of each sampled cache entry, summed over all samples. "+
			"Divide it by the number of audits for the average.",
		float64(a.StalenessSum.Load())/1e9)
}
