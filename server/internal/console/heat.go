package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// heatPage shows reads and writes by slot range and minute.
type heatPage struct {
	Periods     []option
	Map         heatMap
	Top         []hotRange
	Unreachable []string
}

// heatMap is embedded in the page as JSON and drawn by console.js.
type heatMap struct {
	First         int64       `json:"first"` // minutes since the Unix epoch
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

// hotRange holds the average reads and writes per minute of a slot range.
type hotRange struct {
	First, Last   int
	Shard         uint32
	Reads, Writes float64
}

// topRanges is the number of rows in the table of hottest slots.
const topRanges = 12

// heatPeriods lists the selectable periods. The first is the default.
var heatPeriods = []struct {
	text    string
	minutes int
}{{"1 h", 60}, {"3 h", 180}, {"6 h", 360}}

func (c *Console) loadHeat(ctx context.Context, r *http.Request) (any, error) {
	p := heatPage{}
	minutes, _ := strconv.Atoi(r.URL.Query().Get("minutes"))
	if !slices.ContainsFunc(p.periodOptions(minutes), func(c option) bool { return c.Selected }) {
		minutes = heatPeriods[0].minutes
	}
	p.Periods = p.periodOptions(minutes)
	heat, err := c.activity.GetHeatMap(ctx, &pb.GetHeatMapRequest{Minutes: uint32(minutes)})
	if err != nil {
		return nil, err
	}
	cluster, err := c.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	p.Unreachable = heat.GetUnreachableNodes()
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

func (heatPage) periodOptions(minutes int) []option {
	var out []option
	for _, t := range heatPeriods {
		out = append(out, option{t.text, "/console/heat?minutes=" + strconv.Itoa(t.minutes), t.minutes == minutes})
	}
	return out
}

// hottest returns the ranges with the most reads and writes.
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
