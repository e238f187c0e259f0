package console

import (
	"hash/crc32"
	"slices"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// chart is embedded in the page as JSON and drawn by console.js.
type chart struct {
	Title  string   `json:"title"`
	Times  []int64  `json:"times"`
	Series []series `json:"series"`
}

// series is the line of one node. Missing values are nil.
type series struct {
	Name   string     `json:"name"`
	Color  int        `json:"color"`
	Values []*float64 `json:"values"`
	// Silent is true if the node did not respond, so that its current value is unknown.
	Silent bool `json:"silent"`
}

// numColors is the number of node colors in console.css.
const numColors = 8

// palette records which colors are in use.
type palette [numColors]bool

// assign returns a color for a node. It starts from a hash of the ID, so that other nodes rarely
// change color when one joins or leaves. Colors repeat only when all are in use.
func (p *palette) assign(node string) int {
	if !slices.Contains(p[:], false) {
		*p = palette{}
	}
	color := int(crc32.ChecksumIEEE([]byte(node)) % numColors)
	for p[color] {
		color = (color + 1) % numColors
	}
	p[color] = true
	return color
}

// pointSeconds is the interval between chart samples. Timestamps are rounded down to a multiple of
// it, so that the samples of different nodes line up.
const pointSeconds = 10

// chartTimes returns evenly spaced timestamps that cover the samples of all nodes, so that a period
// without samples appears as a gap.
func chartTimes(nodes []nodeRow) (times []int64) {
	var all []int64
	for _, n := range nodes {
		for _, p := range n.History.GetPoints() {
			all = append(all, p.GetTime()/pointSeconds*pointSeconds)
		}
	}
	if len(all) == 0 {
		return nil
	}
	last := slices.Max(all)
	for at := max(slices.Min(all), last-60*historyMinutes); at <= last; at += pointSeconds {
		times = append(times, at)
	}
	return times
}

// metric returns the value that a chart shows for a sample, and false if there is none.
type metric func(*toolsv1.ActivityPoint) (float64, bool)

func rateOf(calls func(*toolsv1.ActivityPoint) *toolsv1.CallActivity) metric {
	return func(p *toolsv1.ActivityPoint) (float64, bool) { return calls(p).GetRate(), true }
}

func p99Of(calls func(*toolsv1.ActivityPoint) *toolsv1.CallActivity) metric {
	return func(p *toolsv1.ActivityPoint) (float64, bool) { return 1000 * calls(p).GetP99(), calls(p).GetP99() > 0 }
}

// buildCharts returns charts with one line per node.
func buildCharts(nodes []nodeRow, names nodeNames) []chart {
	times := chartTimes(nodes)
	if len(times) == 0 {
		return nil
	}

	build := func(title string, value metric) chart {
		c := chart{Title: title, Times: times}
		for _, n := range nodes {
			s := series{
				Name:   names.Of(n.GetId()),
				Color:  n.Color,
				Values: make([]*float64, len(times)),
				Silent: n.Activity == nil,
			}
			for _, p := range n.History.GetPoints() {
				if v, ok := value(p); ok && p.GetTime() >= times[0] {
					s.Values[(p.GetTime()-times[0])/pointSeconds] = &v
				}
			}
			c.Series = append(c.Series, s)
		}
		return c
	}

	reads := (*toolsv1.ActivityPoint).GetReads
	writes := (*toolsv1.ActivityPoint).GetWrites
	redis := (*toolsv1.ActivityPoint).GetResp
	charts := []chart{
		build("Writes per second", rateOf(writes)),
		build("Reads per second", rateOf(reads)),
		build("Write latency, p99 (ms)", p99Of(writes)),
		build("Read latency, p99 (ms)", p99Of(reads)),
		build("Failed requests per second", func(p *toolsv1.ActivityPoint) (float64, bool) {
			return p.GetReads().GetFailures() + p.GetWrites().GetFailures(), true
		}),
		build("CPU (cores)", func(p *toolsv1.ActivityPoint) (float64, bool) { return p.GetCpu(), true }),
	}

	if usesRESP(nodes) {
		charts = append(charts, build("Redis batches per second", rateOf(redis)),
			build("Redis latency, p99 (ms)", p99Of(redis)))
	}

	return charts
}

// usesRESP reports whether a node has served the Redis protocol in the period of the charts.
func usesRESP(nodes []nodeRow) bool {
	return slices.ContainsFunc(nodes, func(n nodeRow) bool {
		return slices.ContainsFunc(n.History.GetPoints(),
			func(p *toolsv1.ActivityPoint) bool { return p.GetResp().GetRate() > 0 })
	})
}
