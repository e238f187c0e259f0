package tiers

import (
	"sync/atomic"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/server/internal/backend"
)

// LocalStats returns this node's cache metrics. Counters start at zero when the node starts.
func (admin *Admin) LocalStats() []backend.CacheStat {
	var f statList
	if admin.Reader != nil {
		f.addGatewayStats(admin)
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

func (f *statList) counter(tier, name, help string, v *atomic.Uint64) {
	*f = append(*f, backend.CacheStat{Tier: tier, Name: name, Help: help, Value: float64(v.Load())})
}

func (f *statList) add(tier, name, help string, v float64) {
	*f = append(*f, backend.CacheStat{Tier: tier, Name: name, Help: help, Value: v})
}

func (f *statList) miss(tier, reason string, v *atomic.Uint64) {
	*f = append(*f, backend.CacheStat{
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
	breakersHelp = "Redis servers whose circuit breaker is open."
	missesHelp   = "Cache misses. The reason is absent if the entry was never loaded, expired or was evicted; " +
		"stale if it is older than the read allows; not_covered if the query needs data that is not cached; " +
		"freshness_unknown if the node cannot tell whether it is recent enough; " +
		"uninitialized if the shard's leader has not prepared the slot in this Redis; " +
		"unavailable if Redis failed or timed out; or corrupt if the value could not be decoded."
)

func (f *statList) addGatewayStats(admin *Admin) {
	r := admin.Reader.Stats()
	f.counter("reader", "hits_total", hitsHelp, &r.Hits)
	f.add("reader", "storage_reads_total", "Queries that needed storage, including those that loaded an entry.",
		float64(r.Loads.Load()+r.StorageReads.Load()))
	f.counter("reader", "linearizable_reads_total",
		"Queries that bypassed the cache because they must be linearizable.", &r.Linearizable)
	f.miss("reader", "absent", &r.Loads)
	f.miss("reader", "freshness_unknown", &r.FreshnessUnknown)
	f.miss("reader", "not_covered", &r.NotCovered)

	f.counter("memory", "pages_total", pagesHelp, &r.Pages[cache.FromMemory])
	f.counter("redis", "pages_total", pagesHelp, &r.Pages[cache.FromRedis])
	f.counter("storage", "pages_total", pagesHelp, &r.Pages[cache.FromStorage])

	h := admin.Memory.Stats()
	f.counter("memory", "hits_total", hitsHelp, &h.Hits)
	f.miss("memory", "absent", &h.Absent)
	f.miss("memory", "stale", &h.Stale)
	f.add("memory", "bytes", "Approximate size of the in-memory cache.", float64(admin.Memory.Bytes()))

	t := admin.Tier.Stats()
	f.counter("redis", "hits_total", hitsHelp, &t.Hits)
	f.miss("redis", "absent", &t.Absent)
	f.miss("redis", "stale", &t.Stale)
	f.miss("redis", "uninitialized", &t.Uninitialized)
	f.miss("redis", "unavailable", &t.Unavailable)
	f.miss("redis", "corrupt", &t.Corrupt)
	f.counter("redis", "fills_total", "Entries stored in Redis.", &t.Fills)
	f.counter("redis", "fills_rejected_total",
		"Entries not stored in Redis because they may have become stale while being loaded.", &t.FillsRejected)
	f.counter("redis", "throttled_total",
		"Redis lookups and entry writes skipped because of rate or size limits, or a full Redis.", &t.Throttled)
	f.add("redis", "breakers_open", breakersHelp, float64(admin.Tier.OpenBreakers()))

	a := admin.Auditor.Stats()
	f.counter("audit", "audit_matches_total", "Sampled cache entries that matched storage.", &a.Matches)
	f.counter("audit", "audit_mismatches_total",
		"Sampled cache entries that did not match storage, because of a bug or a manual change in Redis.",
		&a.Mismatches)
	f.counter("audit", "audits_skipped_total",
		"Sampled cache entries not compared because their slot had changed or storage was unavailable.", &a.Skipped)
	f.counter("audit", "audits_total", "Entries sampled for comparison with storage.", &a.Samples)
	f.add("audit", "audit_staleness_seconds_total",
		"Maximum possible staleness of each sampled cache entry, summed over all samples. "+
			"Divide it by the number of audits for the average.",
		float64(a.StalenessSum.Load())/1e9)
}
