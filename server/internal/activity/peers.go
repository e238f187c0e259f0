package activity

import (
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// Peers holds copies of the other nodes' histories, so that a history is still available after its
// node has failed or restarted. The zero value is ready to use. It is safe for concurrent use.
type Peers struct {
	mu    sync.Mutex
	nodes map[string]*peer
}

type peer struct {
	updated time.Time
	report  *toolsv1.NodeActivity // immutable; nil until the first report
	hot     hotHistory
}

// touch returns the entry for a node that has just responded. The caller must hold p.mu.
func (p *Peers) touch(now time.Time, node string) *peer {
	if p.nodes == nil {
		p.nodes = map[string]*peer{}
	}
	if p.nodes[node] == nil {
		p.nodes[node] = &peer{hot: hotHistory{}}
	}
	p.nodes[node].updated = now
	return p.nodes[node]
}

// Expire discards what is older than MaxMinutes.
func (p *Peers) Expire(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.nodes, func(_ string, n *peer) bool {
		n.hot.expire(now)
		return now.Sub(n.updated) > MaxMinutes*time.Minute
	})
}

// UpdateActivity stores a node's report and takes ownership of it. It keeps the stored points that
// the report does not cover.
func (p *Peers) UpdateActivity(now time.Time, node string, report *toolsv1.NodeActivity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.touch(now, node)
	byTime := map[int64]*toolsv1.ActivityPoint{}
	for _, point := range slices.Concat(n.report.GetPoints(), report.GetPoints()) {
		byTime[point.GetTime()] = point
	}
	times := slices.Sorted(maps.Keys(byTime))
	report.Points = nil
	for _, at := range times[max(0, len(times)-maxPoints):] {
		report.Points = append(report.Points, byTime[at])
	}
	n.report = report
}

// Activity returns the last report of each node by node ID, with the points that are newer than since.
func (p *Peers) Activity(since time.Time) map[string]*toolsv1.NodeActivity {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := map[string]*toolsv1.NodeActivity{}
	for id, n := range p.nodes { // any order: fills a map
		if n.report == nil {
			continue
		}
		report := proto.CloneOf(n.report)
		report.Points = slices.DeleteFunc(report.Points,
			func(point *toolsv1.ActivityPoint) bool { return point.GetTime() <= since.Unix() })
		out[id] = report
	}
	return out
}

// UpdateHotVertices stores a node's hot vertices and takes ownership of them.
func (p *Peers) UpdateHotVertices(now time.Time, node string, hot []*toolsv1.HotVertex) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.touch(now, node).hot.update(hot)
}

// AddHotVertices adds the load of all other nodes to the result of Recorder.HotVertices for the same period.
// Reads are summed because one node serves each read. Writes use the maximum because every replica applies
// each write.
func (p *Peers) AddHotVertices(now time.Time, minutes int, hot []*toolsv1.HotVertex) []*toolsv1.HotVertex {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(p.nodes)) {
		hot = mergeHot(hot, p.nodes[id].hot.recent(now, minutes), saturatingAdd, larger)
	}
	return hot
}
