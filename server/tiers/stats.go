package tiers

import (
	"sync/atomic"

	"github.com/lianadb/liana/server/internal/backend"
)

// LocalStats are the numbers of this node's caches. They count from its start.
func (p *Admin) LocalStats() []backend.CacheStat {
	var f statList
	if p.Reader != nil {
		f.addGatewayStats(p)
	}
	if p.Feeder != nil {
		s := p.Feeder.Stats()
		f.counter("feeder", "changes_total", "Changes sent to Redis; again after a failure.", &s.Changes)
		f.counter("feeder", "pushes_total", "Calls that brought changes to Redis.", &s.Pushes)
		f.counter("feeder", "slot_inits_total", "Slots that Redis knew nothing of.", &s.SlotInits)
		f.counter("feeder", "slot_resets_total", "Slots whose entries were all forgotten.", &s.SlotResets)
		f.counter("feeder", "errors_total", "Calls to Redis that failed.", &s.Errors)
		f.gauge("feeder", "breakers_open", breakersHelp, float64(p.Feeder.OpenBreakers()))
		f.gauge("feeder", "lag_seconds", "For how long there have been changes that are not in Redis.", p.Feeder.Lag().Seconds())
	}
	return f
}

type statList []backend.CacheStat

func (f *statList) counter(tier, name, help string, v *atomic.Uint64) {
	*f = append(*f, backend.CacheStat{Tier: tier, Name: name, Help: help, Value: float64(v.Load())})
}

func (f *statList) gauge(tier, name, help string, v float64) {
	*f = append(*f, backend.CacheStat{Tier: tier, Name: name, Help: help, Value: v})
}

func (f *statList) miss(tier, reason string, v *atomic.Uint64) {
	*f = append(*f, backend.CacheStat{
		Tier: tier, Name: "misses_total", Reason: reason, Value: float64(v.Load()),
		Help: "What a tier was asked for in vain, by reason.",
	})
}

// The help of figures that several tiers have.
const (
	hitsHelp     = "What a tier was asked for and had."
	breakersHelp = "Redis servers that are left alone, as they do not answer."
)

func (f *statList) addGatewayStats(p *Admin) {
	r := p.Reader.Stats()
	f.counter("reader", "hits_total", hitsHelp, &r.Hits)
	f.counter("reader", "storage_reads_total", "Questions that the storage answered.", &r.StorageReads)
	f.counter("reader", "linearizable_reads_total", "Questions that pass caches by.", &r.Linearizable)
	f.miss("reader", "freshness_unknown", &r.FreshnessUnknown)
	f.miss("reader", "not_covered", &r.NotCovered)
	h := p.Memory.Stats()
	f.counter("memory", "hits_total", hitsHelp, &h.Hits)
	f.miss("memory", "absent", &h.Absent)
	f.miss("memory", "stale", &h.Stale)
	f.gauge("memory", "bytes", "Memory of the copies, about.", float64(p.Memory.Bytes()))
	t := p.Tier.Stats()
	f.counter("redis", "hits_total", hitsHelp, &t.Hits)
	f.miss("redis", "absent", &t.Absent)
	f.miss("redis", "stale", &t.Stale)
	f.miss("redis", "uninitialized", &t.Uninitialized)
	f.miss("redis", "unavailable", &t.Unavailable)
	f.miss("redis", "corrupt", &t.Corrupt)
	f.counter("redis", "fills_total", "Entries stored in Redis.", &t.Fills)
	f.counter("redis", "fills_rejected_total", "Entries that came too late to be stored.", &t.FillsRejected)
	f.counter("redis", "throttled_total", "Entries that were not asked for, loaded or stored: a call wanted too many, another gateway did, it was too often, or Redis is full.", &t.Throttled)
	f.gauge("redis", "breakers_open", breakersHelp, float64(p.Tier.OpenBreakers()))
	a := p.Auditor.Stats()
	f.counter("audit", "audit_matches_total", "Sampled entries that were what the storage holds.", &a.Matches)
	f.counter("audit", "audit_mismatches_total", "Sampled entries that were not.", &a.Mismatches)
	f.counter("audit", "audits_skipped_total", "Sampled entries whose slot had changed.", &a.Skipped)
	var samples uint64
	for i := range a.Ages {
		samples += a.Ages[i].Load()
	}
	f.gauge("audit", "audits_total", "Samples whose age was taken.", float64(samples))
	f.gauge("audit", "audit_staleness_seconds_total", "How old these were at most, together.", float64(a.AgeSum.Load())/1e9)
}
