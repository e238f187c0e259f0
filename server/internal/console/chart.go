package console

import (
	"cmp"
	"maps"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// chart is drawn by console.js from its JSON.
type chart struct {
	Title  string   `json:"title"`
	Unit   string   `json:"unit"` // rate, ms or cores
	Times  []int64  `json:"times"`
	Series []series `json:"series"`
}

// series is a line. A time without a value is null.
type series struct {
	Name   string     `json:"name"`
	Color  int        `json:"color"`
	Values []*float64 `json:"values"`
}

// The colours of lines that stand for the same on all pages.
const (
	colorReads = iota
	colorWrites
	colorRedis
)

// pointSeconds is the distance of points; nodes look at the same times, give or take a moment.
const pointSeconds = 10

// timeline has the points of each node by time.
type timeline struct {
	times []int64
	at    map[int64]map[string]*pb.ActivityPoint
}

func timelineOf(nodes []*pb.NodeActivity) timeline {
	t := timeline{at: map[int64]map[string]*pb.ActivityPoint{}}
	for _, n := range nodes {
		for _, p := range n.GetPoints() {
			at := p.GetTime() / pointSeconds * pointSeconds
			if t.at[at] == nil {
				t.at[at] = map[string]*pb.ActivityPoint{}
			}
			t.at[at][n.GetNode()] = p
		}
	}
	t.times = slices.Sorted(maps.Keys(t.at))
	return t
}

// line makes a series of what value says of the points of a time.
func (t *timeline) line(name string, color int, value func(map[string]*pb.ActivityPoint) *float64) series {
	s := series{Name: name, Color: color, Values: make([]*float64, len(t.times))}
	for i, at := range t.times {
		s.Values[i] = value(t.at[at])
	}
	return s
}

type calls func(*pb.ActivityPoint) *pb.CallActivity

// sum adds the rates of all nodes.
func (c calls) sum(points map[string]*pb.ActivityPoint) *float64 {
	total := 0.0
	for _, p := range points { // any order: a sum
		total += c(p).GetRate()
	}
	return &total
}

// slowest is the largest p99 of a node, in ms; none where there were no calls.
func (c calls) slowest(points map[string]*pb.ActivityPoint) *float64 {
	most := 0.0
	for _, p := range points { // any order: the largest
		most = max(most, c(p).GetP99())
	}
	if most == 0 {
		return nil
	}
	most *= 1000
	return &most
}

func charts(nodes []*pb.NodeActivity) []chart {
	t := timelineOf(nodes)
	if len(t.times) == 0 {
		return nil
	}
	reads, writes, redis := calls((*pb.ActivityPoint).GetReads), calls((*pb.ActivityPoint).GetWrites), calls((*pb.ActivityPoint).GetResp)
	cpu := chart{Title: "Processors in use, by node", Unit: "cores", Times: t.times}
	for i, n := range slices.SortedFunc(slices.Values(nodes), func(a, b *pb.NodeActivity) int { return cmp.Compare(a.GetNode(), b.GetNode()) }) {
		cpu.Series = append(cpu.Series, t.line(short(n.GetNode()), i, func(points map[string]*pb.ActivityPoint) *float64 {
			p := points[n.GetNode()]
			if p == nil {
				return nil
			}
			return &p.Cpu
		}))
	}
	return []chart{
		{Title: "Calls a second", Unit: "rate", Times: t.times, Series: []series{
			t.line("reads", colorReads, reads.sum), t.line("writes", colorWrites, writes.sum), t.line("Redis port", colorRedis, redis.sum),
		}},
		{Title: "p99 of the slowest node, ms", Unit: "ms", Times: t.times, Series: []series{
			t.line("reads", colorReads, reads.slowest), t.line("writes", colorWrites, writes.slowest), t.line("Redis port", colorRedis, redis.slowest),
		}},
		cpu,
	}
}
