package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// heatPage is where in the slots was read and written, and when.
type heatPage struct {
	Times  []choice
	Map    heatMap
	Top    []hotRange
	Silent []string
}

// heatMap is drawn by console.js from its JSON.
type heatMap struct {
	First         int64       `json:"first"` // in minutes since 1970
	Minutes       int         `json:"minutes"`
	SlotsPerRange int         `json:"slotsPerRange"`
	Reads         []uint32    `json:"reads"`
	Writes        []uint32    `json:"writes"`
	Shards        []slotOwner `json:"shards"`
}

type slotOwner struct {
	ID    uint32 `json:"id"`
	First uint32 `json:"first"`
	Last  uint32 `json:"last"`
}

// hotRange is a range of slots with what was done in it a minute, on average.
type hotRange struct {
	First, Last   int
	Shard         uint32
	Reads, Writes float64
}

// topRanges is how many the table shows.
const topRanges = 12

// heatTimes are the times that can be chosen, in minutes.
var heatTimes = []struct {
	text    string
	minutes int
}{{"1 h", 60}, {"3 h", 180}, {"6 h", 360}}

func (c *Console) loadHeat(ctx context.Context, r *http.Request) (any, error) {
	p := heatPage{}
	minutes, _ := strconv.Atoi(r.URL.Query().Get("minutes"))
	if !slices.ContainsFunc(p.choose(minutes), func(c choice) bool { return c.Chosen }) {
		minutes = heatTimes[0].minutes
	}
	p.Times = p.choose(minutes)
	heat, err := c.activity.GetHeatMap(ctx, &pb.GetHeatMapRequest{Minutes: uint32(minutes)})
	if err != nil {
		return nil, err
	}
	cluster, err := c.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	p.Silent = heat.GetUnreachableNodes()
	p.Map = heatMap{
		First: heat.GetFirst(), Minutes: int(heat.GetMinutes()), SlotsPerRange: int(heat.GetSlotsPerRange()),
		Reads: heat.GetReads(), Writes: heat.GetWrites(),
	}
	for _, s := range cluster.GetShards() {
		if !s.GetCatalog() {
			p.Map.Shards = append(p.Map.Shards, slotOwner{s.GetId(), s.GetFirstSlot(), s.GetLastSlot()})
		}
	}
	p.Top = p.Map.hottest()
	return p, nil
}

func (heatPage) choose(minutes int) []choice {
	var out []choice
	for _, t := range heatTimes {
		out = append(out, choice{t.text, "/console/heat?minutes=" + strconv.Itoa(t.minutes), t.minutes == minutes})
	}
	return out
}

// hottest are the ranges in which most was done.
func (m *heatMap) hottest() []hotRange {
	if m.Minutes == 0 || m.SlotsPerRange == 0 {
		return nil
	}
	ranges := make([]hotRange, len(m.Reads)/m.Minutes)
	for i := range ranges {
		ranges[i].First, ranges[i].Last = i*m.SlotsPerRange, (i+1)*m.SlotsPerRange-1
	}
	for i := range m.Reads {
		r := &ranges[i%len(ranges)]
		r.Reads += float64(m.Reads[i]) / float64(m.Minutes)
		r.Writes += float64(m.Writes[i]) / float64(m.Minutes)
	}
	ranges = slices.DeleteFunc(ranges, func(r hotRange) bool { return r.Reads+r.Writes == 0 })
	slices.SortStableFunc(ranges, func(a, b hotRange) int { return cmp.Compare(b.Reads+b.Writes, a.Reads+a.Writes) })
	ranges = ranges[:min(len(ranges), topRanges)]
	for i := range ranges {
		for _, s := range m.Shards {
			if first := uint32(ranges[i].First); s.First <= first && first <= s.Last {
				ranges[i].Shard = s.ID
			}
		}
	}
	return ranges
}
