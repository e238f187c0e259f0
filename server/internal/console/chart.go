package console

import (
	"cmp"
	"maps"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// chart is embedded in the page as JSON and drawn by console.js.
type chart struct {
	Title  string   `json:"title"`
	Unit   string   `json:"unit"` // rate, ms or cores
	Times  []int64  `json:"times"`
	Series []series `json:"series"`
}

// series is one line of a chart. Missing values are nil.
type series struct {
	Name   string     `json:"name"`
	Color  int        `json:"color"`
	Values []*float64 `json:"values"`
}

// Each kind of request has the same color in all charts.
const (
	colorReads = iota
	colorWrites
	colorRedis
)

// pointSeconds is the interval between chart samples. Timestamps are rounded down to a multiple of
// it, so that the samples of different nodes line up.
const pointSeconds = 10

// pointIndex holds the nodes' activity samples, indexed by time and then by node ID.
type pointIndex struct {
	times  []int64
	points map[int64]map[string]*pb.ActivityPoint
}

func indexPoints(nodes []*pb.NodeActivity) pointIndex {
	t := pointIndex{points: map[int64]map[string]*pb.ActivityPoint{}}
	for _, n := range nodes {
		for _, p := range n.GetPoints() {
			at := p.GetTime() / pointSeconds * pointSeconds
			if t.points[at] == nil {
				t.points[at] = map[string]*pb.ActivityPoint{}
			}
			t.points[at][n.GetNode()] = p
		}
	}
	t.times = slices.Sorted(maps.Keys(t.points))
	return t
}

// series builds one line of a chart. For each timestamp, it calls value with the samples of all nodes.
func (t *pointIndex) series(name string, color int, value func(map[string]*pb.ActivityPoint) *float64) series {
	s := series{Name: name, Color: color, Values: make([]*float64, len(t.times))}
	for i, at := range t.times {
		s.Values[i] = value(t.points[at])
	}
	return s
}

type statsSelector func(*pb.ActivityPoint) *pb.CallActivity

// totalRate sums the request rates of all nodes.
func (c statsSelector) totalRate(points map[string]*pb.ActivityPoint) *float64 {
	total := 0.0
	for _, p := range points { // any order: computes a sum
		total += c(p).GetRate()
	}
	return &total
}

// maxP99 returns the highest p99 latency of any node in milliseconds, or nil if there were no
// requests.
func (c statsSelector) maxP99(points map[string]*pb.ActivityPoint) *float64 {
	highest := 0.0
	for _, p := range points { // any order: computes a maximum
		highest = max(highest, c(p).GetP99())
	}
	if highest == 0 {
		return nil
	}
	highest *= 1000
	return &highest
}

func buildCharts(nodes []*pb.NodeActivity) []chart {
	t := indexPoints(nodes)
	if len(t.times) == 0 {
		return nil
	}
	reads, writes, redis := statsSelector((*pb.ActivityPoint).GetReads), statsSelector((*pb.ActivityPoint).GetWrites), statsSelector((*pb.ActivityPoint).GetResp)
	cpu := chart{Title: "CPU usage by node (cores)", Unit: "cores", Times: t.times}
	for i, n := range slices.SortedFunc(slices.Values(nodes), func(a, b *pb.NodeActivity) int { return cmp.Compare(a.GetNode(), b.GetNode()) }) {
		cpu.Series = append(cpu.Series, t.series(abbreviateID(n.GetNode()), i, func(points map[string]*pb.ActivityPoint) *float64 {
			p := points[n.GetNode()]
			if p == nil {
				return nil
			}
			return &p.Cpu
		}))
	}
	return []chart{
		{Title: "Requests per second", Unit: "rate", Times: t.times, Series: []series{
			t.series("reads", colorReads, reads.totalRate), t.series("writes", colorWrites, writes.totalRate), t.series("Redis port", colorRedis, redis.totalRate),
		}},
		{Title: "p99 latency of the slowest node (ms)", Unit: "ms", Times: t.times, Series: []series{
			t.series("reads", colorReads, reads.maxP99), t.series("writes", colorWrites, writes.maxP99), t.series("Redis port", colorRedis, redis.maxP99),
		}},
		cpu,
	}
}
