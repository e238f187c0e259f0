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

// cachesPage is what stands before the storage, and what is hot and large.
type cachesPage struct {
	None    string // why there are no caches; empty: there are
	Tiers   []tier
	Age     float64 // of what was sampled, at most, on average; s
	Lag     float64 // of the feeder that is furthest behind; s
	Checked float64 // samples that were compared with the storage
	Wrong   float64
	Open    float64 // Redis servers that are left alone, over all nodes
	Hot     []hotRow
	Longest []longRow
	Silent  []string
}

// tier is one of the places that a read looks at, one after the other.
type tier struct {
	Name, About  string
	Hits, Misses float64
	Reasons      []reason // of misses, the most frequent first
}

type reason struct {
	Name string
	N    float64
}

type hotRow struct {
	*pb.HotKey
	Link string
}

type longRow struct {
	*pb.LongList
	Link string
}

func (c *Console) loadCaches(ctx context.Context, _ *http.Request) (any, error) {
	longest, err := c.activity.ListLongest(ctx, &pb.ListLongestRequest{})
	if err != nil {
		return nil, err
	}
	p := cachesPage{Silent: longest.GetUnreachableNodes()}
	for _, l := range longest.GetLists() {
		p.Longest = append(p.Longest, longRow{l, exploreLink(l.GetVertex(), "list", l.GetType()+":"+directionText(l.GetDirection()))})
	}
	stats, err := c.cache.GetCacheStats(ctx, &pb.GetCacheStatsRequest{})
	if status.Code(err) == codes.FailedPrecondition {
		p.None = status.Convert(err).Message()
		return p, nil
	}
	if err != nil {
		return p, err
	}
	p.addFigures(stats.GetNodes())
	hot, err := c.cache.ListHotKeys(ctx, &pb.ListHotKeysRequest{})
	if err != nil {
		return p, err
	}
	for _, k := range hot.GetKeys() {
		p.Hot = append(p.Hot, hotRow{k, exploreLink(k.GetVertex())})
	}
	return p, nil
}

// addFigures sums up the figures of all nodes.
func (p *cachesPage) addFigures(nodes []*pb.NodeCacheStats) {
	p.Tiers = []tier{
		{Name: "reader", About: "questions answered without the storage"},
		{Name: "memory", About: "copies in the memory of gateways"},
		{Name: "redis", About: "entries in Redis"},
	}
	var ages, samples float64
	for _, n := range nodes {
		for _, f := range n.GetStats() {
			if i := slices.IndexFunc(p.Tiers, func(t tier) bool { return t.Name == f.GetTier() }); i >= 0 {
				p.Tiers[i].add(f)
			}
			switch f.GetTier() + " " + f.GetName() {
			case "audit audit_staleness_seconds_total":
				ages += f.GetValue()
			case "audit audits_total":
				samples += f.GetValue()
			case "audit audit_matches_total":
				p.Checked += f.GetValue()
			case "audit audit_mismatches_total":
				p.Checked += f.GetValue()
				p.Wrong += f.GetValue()
			case "feeder lag_seconds":
				p.Lag = max(p.Lag, f.GetValue())
			case "feeder breakers_open", "redis breakers_open":
				p.Open += f.GetValue()
			}
		}
	}
	if samples > 0 {
		p.Age = ages / samples
	}
	for i := range p.Tiers {
		slices.SortFunc(p.Tiers[i].Reasons, func(a, b reason) int { return cmp.Compare(b.N, a.N) })
	}
}

// add counts a figure of the tier. What the storage was asked is what the reader missed.
func (t *tier) add(f *pb.CacheStat) {
	why := f.GetReason()
	switch f.GetName() {
	case "hits_total":
		t.Hits += f.GetValue()
		return
	case "storage_reads_total":
		why = "asked of the storage"
	case "linearizable_reads_total":
		why = "linearizable"
	case "misses_total":
		if t.Name == "reader" {
			return // these are among what the storage was asked
		}
	default:
		return
	}
	t.Misses += f.GetValue()
	i := slices.IndexFunc(t.Reasons, func(r reason) bool { return r.Name == why })
	if i < 0 {
		i = len(t.Reasons)
		t.Reasons = append(t.Reasons, reason{Name: why})
	}
	t.Reasons[i].N += f.GetValue()
}

// All is what the tier was asked for.
func (t tier) All() float64 { return t.Hits + t.Misses }
