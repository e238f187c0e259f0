package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// cachesPage shows cache stats and hot keys.
type cachesPage struct {
	Disabled     string  // why caching is disabled; empty if it is enabled
	Tiers        []tier  // nil if the stats are unknown
	Staleness    float64 // mean staleness bound of the reads counted in Audited, in seconds
	Lag          float64 // largest delay in applying changes to the cache, in seconds
	Audited      float64 // cached results that were compared with storage
	Mismatches   float64
	OpenBreakers float64 // Redis circuit breakers, summed over all nodes
	Hot          []hotKeyRow
	HotUnknown   bool
	HotIsCut     bool
	Unreachable  []string
}

// tier holds the stats of one cache tier.
type tier struct {
	Name, Description string
	Hits, Misses      float64
	MissReasons       []missReason // most frequent first
}

type missReason struct {
	Name string
	N    float64
}

type hotKeyRow struct {
	*pb.HotKey
	Link string
}

func (c *Console) loadCaches(ctx context.Context, _ *http.Request) (any, error) {
	waitHot := start(ctx, c.cache.ListHotKeys, &pb.ListHotKeysRequest{Limit: maxHotRows})
	waitCluster := start(ctx, c.cluster.GetCluster, &pb.GetClusterRequest{})
	stats, statsErr := c.cache.GetCacheStats(ctx, &pb.GetCacheStatsRequest{})
	hot, hotErr := waitHot()
	cluster, _ := waitCluster() // Without it, the page names nodes by ID.

	if status.Code(statsErr) == codes.FailedPrecondition {
		return cachesPage{Disabled: status.Convert(statsErr).Message()}, nil
	}

	p := cachesPage{HotUnknown: hotErr != nil, Unreachable: nameNodes(cluster).ofAll(stats.GetUnreachableNodes())}
	p.HotIsCut = len(hot.GetKeys()) == maxHotRows
	for _, k := range hot.GetKeys() {
		p.Hot = append(p.Hot, hotKeyRow{k, exploreLink(k.GetVertex())})
	}

	if statsErr != nil {
		return p, statsErr
	}
	p.addStats(stats.GetNodes())
	return p, hotErr
}

// addStats aggregates the stats of all nodes.
func (p *cachesPage) addStats(nodes []*pb.NodeCacheStats) {
	p.Tiers = []tier{
		{Name: "copies", Description: "counts of vertices in gateway memory"},
		{Name: "reader", Description: "other queries served by any cache tier"},
		{Name: "memory", Description: "hot entries in gateway memory"},
		{Name: "redis", Description: "entries in Redis"},
	}

	var ages, samples float64
	for _, n := range nodes {
		for _, stat := range n.GetStats() {
			if i := slices.IndexFunc(p.Tiers, func(t tier) bool { return t.Name == stat.GetTier() }); i >= 0 {
				p.Tiers[i].add(stat)
			}

			switch stat.GetTier() + " " + stat.GetName() {
			case "audit audit_staleness_seconds_total":
				ages += stat.GetValue()
			case "audit audits_total":
				samples += stat.GetValue()
			case "audit audit_matches_total", "copies audit_matches_total":
				p.Audited += stat.GetValue()
			case "audit audit_mismatches_total", "copies audit_mismatches_total":
				p.Audited += stat.GetValue()
				p.Mismatches += stat.GetValue()
			case "feeder lag_seconds":
				p.Lag = max(p.Lag, stat.GetValue())
			case "feeder breakers_open", "redis breakers_open":
				p.OpenBreakers += stat.GetValue()
			}
		}
	}

	if samples > 0 {
		p.Staleness = ages / samples
	}

	for i := range p.Tiers {
		slices.SortFunc(p.Tiers[i].MissReasons, func(a, b missReason) int { return cmp.Compare(b.N, a.N) })
	}
}

// add adds stat to t's hits or misses. The "reader" tier stands for all cache tiers combined, so
// its misses are the reads that went to storage.
func (t *tier) add(stat *pb.CacheStat) {
	cause := stat.GetReason()
	switch stat.GetName() {
	case "hits_total":
		t.Hits += stat.GetValue()
		return
	case "storage_reads_total":
		cause = "read from storage"
	case "linearizable_reads_total":
		cause = "linearizable"
	case "misses_total":
		if t.Name == "reader" {
			return // already counted as storage reads
		}
	default:
		return
	}

	t.Misses += stat.GetValue()
	i := slices.IndexFunc(t.MissReasons, func(r missReason) bool { return r.Name == cause })
	if i < 0 {
		i = len(t.MissReasons)
		t.MissReasons = append(t.MissReasons, missReason{Name: cause})
	}
	t.MissReasons[i].N += stat.GetValue()
}

// Lookups returns the sum of hits and misses.
func (t tier) Lookups() float64 { return t.Hits + t.Misses }
