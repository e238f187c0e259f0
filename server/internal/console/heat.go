package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// heatPage shows reads and writes by slot range and minute.
type heatPage struct {
	Periods     []option
	Map         heatMap
	Vertices    []hotVertex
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
	Hot           []hotCell   `json:"hot"`
}

// hotCell is the load on one vertex or counter key during one minute.
type hotCell struct {
	Name   string `json:"name"`
	Minute int64  `json:"minute"` // minutes since the Unix epoch
	Slot   uint32 `json:"slot"`
	Reads  uint32 `json:"reads"`
	Writes uint32 `json:"writes"`
}

// hotVertex holds the highest reads and writes per minute of a vertex or counter key.
type hotVertex struct {
	Target        target
	Slot          uint32
	Shard         string
	Reads, Writes uint32
	LastHot       string
}

type slotOwner struct {
	ID    uint32 `json:"id"`
	First uint32 `json:"first"`
	Last  uint32 `json:"last"`
}

// hotRange holds the highest reads and writes per minute of a slot range.
type hotRange struct {
	First, Last   int
	Shard         string
	Reads, Writes uint32
}

// topRows is the number of rows in the tables of hottest vertices and slots.
const topRows = 12

// heatPeriods lists the selectable periods. The first is the default.
var heatPeriods = []struct {
	text    string
	minutes int
}{{"15 min", 15}, {"1 h", 60}, {"3 h", 180}, {"6 h", 360}}

func (c *Console) loadHeat(ctx context.Context, r *http.Request) (any, error) {
	p := heatPage{}
	minutes, _ := strconv.Atoi(r.URL.Query().Get("minutes"))
	if !slices.ContainsFunc(p.periodOptions(minutes), func(c option) bool { return c.Selected }) {
		minutes = heatPeriods[0].minutes
	}
	p.Periods = p.periodOptions(minutes)

	waitCluster := start(ctx, c.cluster.GetCluster, &pb.GetClusterRequest{})
	heat, err := c.activity.GetHeatMap(ctx, &pb.GetHeatMapRequest{Minutes: uint32(minutes)})
	cluster, clusterErr := waitCluster()
	if err != nil {
		return nil, err
	}

	p.Unreachable = nameNodes(cluster).ofAll(heat.GetUnreachableNodes())
	p.Map = heatMap{
		First:         heat.GetFirst(),
		Minutes:       int(heat.GetMinutes()),
		SlotsPerRange: int(heat.GetSlotsPerRange()),
		Reads:         heat.GetReads(),
		Writes:        heat.GetWrites(),
		Shards:        []slotOwner{},
		Hot:           []hotCell{},
	}
	for _, s := range cluster.GetShards() {
		if !s.GetCatalog() {
			p.Map.Shards = append(p.Map.Shards, slotOwner{s.GetId(), s.GetFirstSlot(), s.GetLastSlot()})
		}
	}

	p.Top = p.Map.hottest()
	p.addHotVertices(heat.GetHotVertices())
	return p, clusterErr
}

// addHotVertices fills in Vertices and Map.Hot. The list must be sorted by minute.
func (p *heatPage) addHotVertices(all []*pb.HotVertex) {
	type identity struct {
		target target
		slot   uint32
	}

	index := map[identity]int{}
	for _, v := range all {
		t := target{Name: "counter " + v.GetKey()}
		if v.GetVertex() != nil {
			t = vertexTarget(v.GetVertex())
		}
		p.Map.Hot = append(p.Map.Hot, hotCell{t.Name, v.GetMinute(), v.GetSlot(), v.GetReads(), v.GetWrites()})

		id := identity{t, v.GetSlot()}
		if _, ok := index[id]; !ok {
			index[id] = len(p.Vertices)
			p.Vertices = append(p.Vertices, hotVertex{Target: t, Slot: v.GetSlot(), Shard: p.Map.shardOf(v.GetSlot())})
		}

		row := &p.Vertices[index[id]]
		row.Reads, row.Writes = max(row.Reads, v.GetReads()), max(row.Writes, v.GetWrites())
		row.LastHot = time.Unix(60*v.GetMinute(), 0).UTC().Format("15:04")
	}

	slices.SortStableFunc(p.Vertices, func(a, b hotVertex) int {
		return cmp.Compare(sum(b.Reads, b.Writes), sum(a.Reads, a.Writes))
	})
	p.Vertices = p.Vertices[:min(len(p.Vertices), topRows)]
}

func sum(reads, writes uint32) uint64 { return uint64(reads) + uint64(writes) }

func (m *heatMap) shardOf(slot uint32) string {
	for _, s := range m.Shards {
		if s.First <= slot && slot <= s.Last {
			return strconv.FormatUint(uint64(s.ID), 10)
		}
	}
	return unknown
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
		r.Reads = max(r.Reads, m.Reads[i])
		r.Writes = max(r.Writes, m.Writes[i])
	}

	ranges = slices.DeleteFunc(ranges, func(r hotRange) bool { return sum(r.Reads, r.Writes) == 0 })
	slices.SortStableFunc(ranges, func(a, b hotRange) int {
		return cmp.Compare(sum(b.Reads, b.Writes), sum(a.Reads, a.Writes))
	})
	ranges = ranges[:min(len(ranges), topRows)]

	for i := range ranges {
		ranges[i].Shard = m.shardOf(uint32(ranges[i].First))
	}
	return ranges
}
