// Package cachetest provides a conformance suite for cache tiers and an in-memory model of storage.
// The model records its past states so that it can check the results of cached reads.
package cachetest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
)

// Bugs makes a Model violate the storage contract, to verify that tests detect the violation.
type Bugs struct {
	SplitResetsPosition bool // a shard created by a split restarts its change log at position 1
	OmitsOldLabels      bool // the change log lacks the former labels of an edge
}

// Model is an in-memory cache.Storage and rediscache.Log. A vertex belongs to slot ID % Slots.
type Model struct {
	Bugs           Bugs
	Slots          int
	RecordHistory  bool // keep all past states; required by Check
	MaxNewestEdges int  // maximum number of edges in a loaded cache.NewestEdges
	// MinBitmapEdges is the minimum number of edges in a cache.Bitmap. Load omits sparser bitmaps.
	MinBitmapEdges int
	// SharedPositions gives all changes in one Apply call the same change log position, as real
	// storage does for counter updates.
	SharedPositions bool

	mu      sync.Mutex
	shards  []*shard
	lists   map[graph.ListKey]map[uint64]cache.Edge // with attributes of any length
	metrics map[graph.Vertex]map[graph.Metric]cache.Field
	last    map[graph.Slot]graph.Position
	history map[graph.ListKey][]version
	values  map[metricKey][]version
	loads   int
	reads   int
}

type shard struct {
	graph.ShardDescriptor
	counter graph.Position
	log     []graph.Change
	trimmed graph.Position // changes up to this position have been trimmed
}

type metricKey struct {
	vertex graph.Vertex
	metric graph.Metric
}

// version is one state of an edge list or counter, with the change log position and time at which
// that state took effect.
type version struct {
	at    graph.Position
	since time.Time
	edges []cache.Edge // oldest first
	value cache.Field
}

// NewModel returns an empty Model with one shard.
func NewModel(slots int) *Model {
	m := &Model{
		Slots:          slots,
		MaxNewestEdges: cache.MaxNewestEdges,
		MinBitmapEdges: 2,
		lists:          map[graph.ListKey]map[uint64]cache.Edge{},
		metrics:        map[graph.Vertex]map[graph.Metric]cache.Field{},
		last:           map[graph.Slot]graph.Position{},
		history:        map[graph.ListKey][]version{},
		values:         map[metricKey][]version{},
	}
	m.shards = []*shard{{ShardDescriptor: graph.ShardDescriptor{Shard: 1, Last: graph.Slot(slots - 1)}}}
	return m
}

// SlotOf returns the slot of v.
func (m *Model) SlotOf(v graph.Vertex) graph.Slot { return graph.Slot(v.ID % uint64(m.Slots)) }

func (m *Model) owner(s graph.Slot) *shard {
	for _, sh := range m.shards {
		if s >= sh.First && s <= sh.Last {
			return sh
		}
	}
	panic("bug: no shard owns the slot")
}

// Apply applies changes as one log entry and returns those that had an effect. It sets each returned
// change's slot and change log position and, for a deleted or updated edge, the edge's previous time and attributes.
func (m *Model) Apply(cs ...graph.Change) []graph.Change {
	m.mu.Lock()
	defer m.mu.Unlock()

	var applied []graph.Change
	entry := map[uint32]graph.Position{}
	for _, c := range cs {
		c.Slot = m.SlotOf(c.List.Vertex)
		if !m.mutate(&c) {
			continue
		}

		sh := m.owner(c.Slot)
		if !m.SharedPositions || entry[sh.Shard] == 0 {
			sh.counter++
			entry[sh.Shard] = sh.counter
		}
		c.Position = sh.counter

		sh.log = append(sh.log, c)
		m.record(&c)
		applied = append(applied, c)
	}

	return applied
}

// mutate applies c and reports whether it had an effect.
func (m *Model) mutate(c *graph.Change) bool {
	if c.Counter.Key != "" {
		return true
	}

	if c.Kind == graph.CounterChanged {
		metrics := m.metrics[c.List.Vertex]
		if metrics == nil {
			metrics = map[graph.Metric]cache.Field{}
			m.metrics[c.List.Vertex] = metrics
		}

		if c.Deleted {
			_, existed := metrics[c.Counter.Metric]
			delete(metrics, c.Counter.Metric)
			return existed
		}

		metrics[c.Counter.Metric] = cache.FieldOf(c.Value)
		return true
	}

	l := m.lists[c.List]
	if l == nil {
		l = map[uint64]cache.Edge{}
		m.lists[c.List] = l
	}

	old, existed := l[c.Edge.Neighbor]
	if existed != (c.Kind != graph.EdgeAdded) {
		return false
	}

	if !m.Bugs.OmitsOldLabels {
		c.OldProps = old.Stored().Props
	}

	edge := cache.Edge{Time: c.Edge.Time, Neighbor: c.Edge.Neighbor, Props: string(c.Edge.Props)}
	switch c.Kind {
	case graph.EdgeDeleted:
		c.Edge.Time = old.Time
		delete(l, c.Edge.Neighbor)
	case graph.EdgeUpdated:
		c.OldTime = old.Time
		l[c.Edge.Neighbor] = edge
	default:
		l[c.Edge.Neighbor] = edge
	}
	return true
}

// record notes c as the last change to its slot. If RecordHistory is set, it also saves the new state.
func (m *Model) record(c *graph.Change) {
	m.last[c.Slot] = c.Position
	if c.Counter.Key != "" {
		return
	}

	if !m.RecordHistory {
		return
	}

	at := c.Position
	now := time.Now()

	if c.Kind == graph.CounterChanged {
		k := metricKey{c.List.Vertex, c.Counter.Metric}
		v := cache.Absent
		if !c.Deleted {
			v = cache.FieldOf(c.Value)
		}
		m.values[k] = append(m.values[k], version{at: at, since: now, value: v})
		return
	}

	m.history[c.List] = append(m.history[c.List], version{at: at, since: now, edges: m.edges(c.List)})
}

// edges returns the current edges of l, oldest first.
func (m *Model) edges(l graph.ListKey) []cache.Edge {
	edges := slices.AppendSeq(make([]cache.Edge, 0, len(m.lists[l])), maps.Values(m.lists[l]))
	slices.SortFunc(edges, cache.Edge.Compare)
	return edges
}

// Last returns the position of the slot's last change.
func (m *Model) Last(s graph.Slot) graph.Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last[s]
}

// Calls returns the number of entries loaded and queries executed so far.
func (m *Model) Calls() (loads, reads int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.loads, m.reads
}

// Poll implements cache.Leaders.
func (m *Model) Poll(_ context.Context, slots []graph.Slot, emit cache.PollFunc) error {
	for _, s := range slots {
		m.mu.Lock()
		head := m.owner(s).counter
		m.mu.Unlock()
		emit(s, m.Last(s), head)
	}
	return nil
}

// Load implements cache.Source.
func (m *Model) Load(_ context.Context, reqs []cache.Request, got []cache.Entry) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range reqs {
		m.loads++
		k := &reqs[i].Key
		got[i] = m.entry(k)
	}
	return nil
}

// Entry returns the current entry for k without counting a load.
func (m *Model) Entry(k *cache.Key) cache.Entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.entry(k)
}

func (m *Model) entry(k *cache.Key) cache.Entry {
	e := cache.Entry{At: m.owner(k.Slot).counter, Kind: k.Kind}

	switch k.Kind {
	case cache.KindCounts:
		e.Data = m.counts(k.Vertex)

	case cache.KindNewestEdges:
		e.Data = m.newestEdges(k.List())

	case cache.KindBitmap:
		c := make(cache.Bitmap, cache.BitmapBytes)
		n := 0
		for neighbor := range m.lists[k.List()] {
			if neighbor/cache.BitmapNeighbors == k.Block {
				c.Set(neighbor)
				n++
			}
		}
		if n < m.MinBitmapEdges {
			return cache.Entry{}
		}
		e.Data = c
	}

	return e
}

// Metrics and EdgeTypes are how many metrics and edge types the model's schema defines.
const (
	Metrics   = 4
	EdgeTypes = 4
)

func (m *Model) counts(v graph.Vertex) cache.Counts {
	r := make([]cache.Field, 3*max(Metrics, EdgeTypes))
	for i := range Metrics {
		r[cache.MetricField(graph.Metric(i))] = cache.Absent
		if f, ok := m.metrics[v][graph.Metric(i)]; ok {
			r[cache.MetricField(graph.Metric(i))] = f
		}
	}

	var labels []cache.LabelCount
	for e := range EdgeTypes {
		for _, dir := range []graph.Direction{graph.Out, graph.In} {
			l := graph.ListKey{Vertex: v, Type: graph.EdgeType(e), Dir: dir}
			r[cache.CountField(l)] = cache.Field(len(m.lists[l]))

			top, other := topLabels(maps.Values(m.lists[l]), graph.MaxFillLabels)
			if other > 0 {
				top = append(top, edgelist.LabelCount{Label: cache.MoreLabels})
			}
			for _, count := range top {
				labels = append(labels, cache.LabelCount{Field: cache.CountField(l), LabelCount: count})
			}
		}
	}
	return cache.NewCounts(r, labels)
}

func (m *Model) newestEdges(l graph.ListKey) cache.NewestEdges {
	all := m.edges(l)
	edges := all[max(0, len(all)-m.MaxNewestEdges):]

	var oldest cache.Edge
	for i, e := range slices.Backward(edges) {
		oldest = cache.EdgeOf(e.Stored())
		edges[i] = oldest
	}
	return cache.NewNewestEdges(edges, uint64(len(all)), oldest)
}

// Read implements cache.Storage.
func (m *Model) Read(_ context.Context, opt Options, qs []Query, results []Result) (graph.Token, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := opt.Token
	t.Seen = slices.Clone(t.Seen)
	for i := range qs {
		m.reads++
		q := &qs[i]
		results[i] = evaluate(q, m.edges(q.List), m.value(q))
		t.Observe(q.Slot, m.last[q.Slot])
	}
	return t, nil
}

func (m *Model) value(q *Query) cache.Field {
	if f, ok := m.metrics[q.List.Vertex][q.Metric]; ok {
		return f
	}
	return cache.Absent
}

// Shards implements cache.Logs.
func (m *Model) Shards() graph.Owners { return m.LeaderShards() }

// LeaderShards implements rediscache.Log.
func (m *Model) LeaderShards() (out []graph.ShardDescriptor) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, sh := range m.shards {
		out = append(out, sh.ShardDescriptor)
	}
	return out
}

func (m *Model) shard(id uint32) (*shard, error) {
	for _, sh := range m.shards {
		if sh.Shard == id {
			return sh, nil
		}
	}
	return nil, fmt.Errorf("shard %d not found", id)
}

// ChangeBounds implements rediscache.Log.
func (m *Model) ChangeBounds(id uint32) (graph.ChangeBounds, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sh, err := m.shard(id)
	if err != nil {
		return graph.ChangeBounds{}, err
	}
	return graph.ChangeBounds{
		Descriptor: new(sh.ShardDescriptor),
		Trimmed:    sh.trimmed,
		Last:       sh.counter,
	}, nil
}

// ReadChanges implements rediscache.Log.
func (m *Model) ReadChanges(_ context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	const batchChanges = 4096
	m.mu.Lock()
	defer m.mu.Unlock()
	sh, err := m.shard(req.Shard)
	if err != nil {
		return nil, err
	}
	b := &changelog.Batch{Shard: req.Shard, After: req.After}
	b.Owners = graph.Owners{sh.ShardDescriptor}
	b.Trimmed = sh.trimmed
	from := sort.Search(len(sh.log), func(i int) bool { return sh.log[i].Position > req.After })
	b.Changes, b.Through = changelog.Cut(sh.log[from:], batchChanges, sh.counter)
	b.Changes = slices.Clone(b.Changes)
	return b, nil
}

// StaleLeader returns a copy of the current state. It acts like a deposed leader that keeps serving
// requests but sees no further writes.
func (m *Model) StaleLeader() *Model {
	m.mu.Lock()
	defer m.mu.Unlock()

	b := &Model{
		Slots:          m.Slots,
		MaxNewestEdges: m.MaxNewestEdges,
		MinBitmapEdges: m.MinBitmapEdges,
		last:           maps.Clone(m.last),
		lists:          map[graph.ListKey]map[uint64]cache.Edge{},
		metrics:        map[graph.Vertex]map[graph.Metric]cache.Field{},
	}

	for l, s := range m.lists {
		b.lists[l] = maps.Clone(s)
	}
	for v, r := range m.metrics {
		b.metrics[v] = maps.Clone(r)
	}

	for _, sh := range m.shards {
		c := *sh
		c.log = slices.Clone(sh.log)
		b.shards = append(b.shards, &c)
	}

	return b
}

// Trim truncates each shard's change log. keep is the number of most recent positions to retain.
func (m *Model) Trim(keep uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, sh := range m.shards {
		if sh.counter > graph.Position(keep) {
			sh.trimmed = max(sh.trimmed, sh.counter-graph.Position(keep))
		}
		sh.log = slices.DeleteFunc(sh.log, func(c graph.Change) bool { return c.Position <= sh.trimmed })
	}
}

// Split divides the shard that owns the given slot. That slot and the shard's higher slots move to
// a new shard.
func (m *Model) Split(at graph.Slot) {
	m.mu.Lock()
	defer m.mu.Unlock()

	parent := m.owner(at)
	if at <= parent.First {
		return
	}

	child := &shard{ShardDescriptor: parent.ShardDescriptor, counter: parent.counter, trimmed: parent.counter}
	child.Shard = uint32(len(m.shards) + 1)
	child.First, parent.Last = at, at-1
	if m.Bugs.SplitResetsPosition {
		child.counter = 0
		child.trimmed = 0
	}

	m.shards = append(m.shards, child)
	if m.Bugs.SplitResetsPosition {
		return
	}

	child.counter++ // The split counts as a change to each moved slot.
	child.trimmed = child.counter
	for s := child.First; s <= child.Last; s++ {
		m.last[s] = child.counter
	}
}
