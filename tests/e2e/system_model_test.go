package e2e

import (
	"fmt"
	"maps"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// This file is the model of TestWholeSystem. It follows docs/api.md and shares no code with the
// server.

// modelEdge identifies an edge. The source of a symmetric edge is the smaller ID.
type modelEdge struct {
	kind     modelEdgeType
	src, dst uint64
}

func (t modelEdgeType) edge(src, dst uint64) modelEdge {
	if t.symmetric && src > dst {
		src, dst = dst, src
	}
	return modelEdge{t, src, dst}
}

func (e modelEdge) String() string {
	return fmt.Sprintf("%v-%s-%v", e.source(), e.kind.name, e.destination())
}
func (e modelEdge) source() vertexName      { return vertexName{e.kind.from, e.src} }
func (e modelEdge) destination() vertexName { return vertexName{e.kind.to, e.dst} }

// lists returns the list that stores the edge and the list that stores its inverse.
func (e modelEdge) lists() []modelList {
	return []modelList{{kind: e.kind, id: e.src}, {kind: e.kind, id: e.dst, in: !e.kind.symmetric}}
}

// modelList identifies an edge list. An outgoing list with an empty kind.to has all destination types.
type modelList struct {
	kind  modelEdgeType
	id    uint64
	in    bool
	label labelSet // if not empty, the list has only the edges with this label
}

func (l modelList) String() string {
	return fmt.Sprintf("%v/{%v}", l.vertex(), l.selector())
}

func (l modelList) vertex() vertexName {
	if l.in {
		return vertexName{l.kind.to, l.id}
	}
	return vertexName{l.kind.from, l.id}
}

// selector returns the request fields that select the list. Some lists use the inverse name.
func (l modelList) selector() *pb.ListKind {
	label := l.label.first()
	switch {
	case !l.in:
		return &pb.ListKind{Type: l.kind.name, Direction: pb.Direction_OUT, NeighborType: l.kind.to, Label: label}
	case l.id%3 == 1 && !l.kind.symmetric:
		return &pb.ListKind{Type: l.kind.inverse(), Direction: pb.Direction(l.id / 3 % 3), Label: label}
	}
	return &pb.ListKind{Type: l.kind.name, Direction: pb.Direction_IN, Label: label}
}

// at returns the list of owner that corresponds to l, and false if the type of owner has no such list.
func (l modelList) at(owner vertexName) (modelList, bool) {
	l.id = owner.id
	if l.in && !l.kind.symmetric {
		l.kind.to = owner.kind
	}
	return l, l.vertex() == owner
}

func (l modelList) edge(peer vertexName) modelEdge {
	if l.in {
		return l.kind.edge(peer.id, l.id)
	}
	l.kind.to = peer.kind
	return l.kind.edge(l.id, peer.id)
}

// edgeValue is what an edge stores. The zero value means "no edge".
type edgeValue struct {
	time     int64
	tag      string // the only property
	labels   labelSet
	expireAt int64
}

// edgeDetails is implemented by pb.Edge and pb.EdgeDetails.
type edgeDetails interface {
	GetTime() int64
	GetProperties() map[string]string
	GetLabels() []string
	GetExpireAt() int64
}

func edgeValueOf(e edgeDetails) edgeValue {
	return edgeValue{e.GetTime(), e.GetProperties()["tag"], labelSetOf(e.GetLabels()...), e.GetExpireAt()}
}

func (v edgeValue) exists() bool { return v.time != 0 }

// addsTo reports whether a write that turns old into v adds the edge or a label, and is charged to its quota.
func (v edgeValue) addsTo(old edgeValue) bool {
	created := v.exists() && !old.exists()
	return created || v.labels&^old.labels != 0
}

func (v edgeValue) properties() map[string]string {
	if v.tag == "" {
		return nil
	}
	return map[string]string{"tag": v.tag}
}

type counterValue struct {
	exists          bool
	value, expireAt int64
	increments      *incrementLog // only for a metric with periods
}

// total returns what a read without a window sees of v.
func (v counterValue) total() counterValue {
	v.increments = nil
	return v
}

// revision is a value that an edge or a counter has had.
type revision[V any] struct {
	value V
	// acked and inverseAcked are the times since which the value is known to be stored at the
	// source and at the destination. They are zero while that is unknown.
	acked, inverseAcked time.Time
}

// revisions is the history of an edge or a counter, which starts out with the zero value.
type revisions[V any] []revision[V]

func (h revisions[V]) latest() (v V) {
	if len(h) > 0 {
		v = h[len(h)-1].value
	}
	return v
}

// uncertain reports whether the outcome of the last write is unknown.
func (h revisions[V]) uncertain() bool { return len(h) > 0 && h[len(h)-1].acked.IsZero() }

// since returns the values that a read may return if it must see all writes acknowledged by cutoff.
func (h revisions[V]) since(cutoff time.Time, inverse bool) (values []V) {
	for _, r := range slices.Backward(h) {
		values = append(values, r.value)
		acked := r.acked
		if inverse {
			acked = r.inverseAcked
		}
		if !acked.IsZero() && !acked.After(cutoff) {
			return values
		}
	}
	var initial V
	return append(values, initial)
}

// withoutPast returns the history as if the last acknowledged value had always been there.
func (h revisions[V]) withoutPast() revisions[V] {
	for i, r := range slices.Backward(h) {
		if !r.acked.IsZero() {
			longAgo := time.Unix(0, 0)
			return append(revisions[V]{{r.value, longAgo, longAgo}}, h[i+1:]...)
		}
	}
	return h
}

// systemModel is the expected state of the vertices and counters that one client owns.
type systemModel struct {
	schema   modelSchema
	ids      map[string][]uint64 // by vertex type, ascending
	stored   map[modelEdge]edgeValue
	hidden   map[vertexName]bool
	visible  map[modelEdge]revisions[edgeValue] // edge histories; edges of hidden vertices count as absent
	counters map[counterName]revisions[counterValue]
	quotas   map[quotaName]int64 // the amounts used
	receipts map[receiptName]bool
	expiring map[counterName]expiringCounter // lacks the counters whose state is unknown
	// deletedAt holds the time of the latest delete of the edges whose type resolves conflicts by time.
	// clearedAt holds the same for deletes of whole lists.
	deletedAt map[modelEdge]int64
	clearedAt map[modelList]int64
	// deleted holds the vertices that have ever been deleted.
	deleted map[vertexName]bool
	// expiringEdges holds the edges that the server deletes within seconds, until they are seen to be gone. They
	// count as absent, but reads may still return them.
	expiringEdges map[modelEdge]edgeValue
	// jobEnded holds the time at which the last job that deleted, hid or unhid a vertex was seen to have ended.
	jobEnded map[vertexName]time.Time
}

// quotaName identifies a quota. Its owner is a vertexName or a counterName.
type quotaName struct {
	owner any
	name  string
}

// receiptName identifies the receipt of an increment.
type receiptName struct {
	counter counterName
	name    string
}

// clientIDRange is the size of the ID range of a client.
const clientIDRange = 100

func newSystemModel(base uint64) *systemModel {
	m := &systemModel{
		ids: map[string][]uint64{}, stored: map[modelEdge]edgeValue{}, hidden: map[vertexName]bool{},
		visible: map[modelEdge]revisions[edgeValue]{}, counters: map[counterName]revisions[counterValue]{},
		quotas: map[quotaName]int64{}, expiring: map[counterName]expiringCounter{}, receipts: map[receiptName]bool{},
		deletedAt: map[modelEdge]int64{}, clearedAt: map[modelList]int64{}, expiringEdges: map[modelEdge]edgeValue{},
		jobEnded: map[vertexName]time.Time{}, deleted: map[vertexName]bool{},
	}
	// Use few vertices so that operations collide, but more than the 32 that fit in a consistency token.
	for i := range uint64(40) {
		m.ids["note"] = append(m.ids["note"], base+i)
	}
	m.ids["user"] = m.ids["note"][:10]
	m.ids[stringVertexType] = m.ids["note"][:len(stringIDFormats())]
	return m
}

func (m *systemModel) isHidden(e modelEdge) bool {
	return m.hidden[e.source()] || m.hidden[e.destination()]
}

// setEdge records an acknowledged write. both is true if the write waited for the inverse edge.
func (m *systemModel) setEdge(e modelEdge, v edgeValue, both bool) {
	m.stored[e] = v
	r := revision[edgeValue]{acked: time.Now()}
	if !m.isHidden(e) {
		r.value = v
	}
	if both {
		r.inverseAcked = r.acked
	}
	m.visible[e] = append(m.visible[e], r)
}

func (m *systemModel) exceedsQuota(owner any, q *pb.Quota, cost int64) bool {
	return q != nil && m.quotas[quotaName{owner, q.Name}]+cost > q.Limit
}

// remainingQuota returns 0 if q is nil.
func (m *systemModel) remainingQuota(owner any, q *pb.Quota) int64 {
	return max(0, q.GetLimit()-m.quotas[quotaName{owner, q.GetName()}])
}

func (m *systemModel) consumeQuota(owner any, q *pb.Quota, cost int64) {
	if q != nil {
		m.quotas[quotaName{owner, q.Name}] += cost
	}
}

// rejections returns the error reasons of all rules and limits that reject a mutation.
func (m *systemModel) rejections(mu edgeMutation) (reasons []string) {
	switch old := m.stored[mu.edge]; {
	case slices.ContainsFunc(mu.conditions,
		func(c modelCondition) bool { return m.stored[c.edge].exists() == c.Absent }):
		return []string{"CONDITION_FAILED"}
	case mu.isTooOld() && !mu.allowOld:
		return []string{"WRITE_TOO_OLD"}
	case mu.applyTo(old, 0).labels.len() > maxLabelsPerEdge:
		return []string{"LABEL_LIMIT_EXCEEDED"}
	case !mu.mayCreate(), old.exists() && !mu.applyTo(old, 0).addsTo(old):
		return nil
	}
	if m.exceedsQuota(mu.edge.source(), mu.quota, 1) {
		reasons = append(reasons, "QUOTA_EXCEEDED")
	}
	if free := mu.edge.kind.maxOutDegree; free > 0 && !m.stored[mu.edge].exists() {
		free += m.schema.slack
		for e, v := range m.stored {
			if e.src == mu.edge.src && e.kind.name == mu.edge.kind.name && v.exists() && !m.isHidden(e) {
				free--
			}
		}
		if free <= 0 {
			reasons = append(reasons, "DEGREE_LIMIT_EXCEEDED")
		}
	}
	return reasons
}

// mutate applies a mutation that is not rejected.
func (m *systemModel) mutate(mu edgeMutation, both bool) (r edgeResult) {
	old := m.stored[mu.edge]
	v := mu.applyTo(old, m.lastDelete(mu.edge))
	if mu.op == pb.MutationOp_DELETE {
		m.rememberDelete(mu.edge, mu.value.time)
	} else if !mu.mayCreate() && !m.visible[mu.edge].latest().exists() {
		v, r.rejection = old, "EDGE_NOT_FOUND"
	}
	m.setEdge(mu.edge, v, both)
	r.changed, r.created, r.previousLabel = v != old, v.exists() && !old.exists(), mu.previousLabel(old)
	if v.addsTo(old) {
		m.consumeQuota(mu.edge.source(), mu.quota, 1)
	}
	if mu.op == mutationToggle {
		r.created = v.exists() && v.labels&mu.value.labels == mu.value.labels
	}
	return r
}

func (m *systemModel) setCounter(n counterName, v counterValue) {
	m.counters[n] = append(m.counters[n], revision[counterValue]{value: v, acked: time.Now()})
}

// incremented returns the result of an increment, and false if a limit rejects it. It leaves the periods to
// withIncrement.
func (m *systemModel) incremented(n counterName, in *pb.Increment) (counterValue, bool) {
	old := m.counters[n].latest()
	sum := old.value + in.GetDelta()
	for _, metric := range m.schema.metrics() {
		if metric.name != n.metric || metric.limit == 0 {
			continue
		}
		risesAbove := sum > old.value && sum > metric.limit
		fallsBelow := sum < old.value && sum < -metric.limit
		if risesAbove || fallsBelow {
			return old, false
		}
	}
	tooLow := in.Min != nil && sum < in.GetMin()
	tooHigh := in.Max != nil && sum > in.GetMax()
	if tooLow || tooHigh {
		return old, false
	}
	if old.exists {
		return counterValue{true, sum, old.expireAt, old.increments}, true
	}
	return counterValue{exists: true, value: sum, expireAt: in.GetExpireAt()}, true
}

// changeVertex deletes, hides or unhides a vertex and returns the affected edges.
func (m *systemModel) changeVertex(op vertexOp, v vertexName) (edges []modelEdge) {
	m.hidden[v] = op == vertexHide
	m.deleted[v] = m.deleted[v] || op == vertexDelete
	m.jobEnded[v] = time.Now()
	for e, value := range m.stored {
		if value.exists() && (e.source() == v || e.destination() == v) {
			if op == vertexDelete {
				value = edgeValue{}
			}
			m.setEdge(e, value, false)
			edges = append(edges, e)
		}
	}
	for _, t := range m.schema.edgeTypes() {
		for _, in := range []bool{false, true} {
			if l := (modelList{kind: t, id: v.id, in: in}); op == vertexDelete && l.vertex() == v {
				m.rememberClear(l, time.Now().UnixMicro())
			}
		}
	}
	for n := range m.counters {
		if op == vertexDelete && n.vertex == v {
			m.setCounter(n, counterValue{})
		}
	}
	for q := range m.quotas {
		n, isCounter := q.owner.(counterName)
		ofItsCounter := isCounter && n.vertex == v
		if op == vertexDelete && (q.owner == v || ofItsCounter) {
			delete(m.quotas, q)
		}
	}
	maps.DeleteFunc(m.receipts, func(r receiptName, _ bool) bool { return op == vertexDelete && r.counter.vertex == v })
	return edges
}

// inversesDelivered records that all inverse edges have been observed.
func (m *systemModel) inversesDelivered() {
	for _, h := range m.visible {
		if last := &h[len(h)-1]; last.inverseAcked.IsZero() {
			last.inverseAcked = time.Now()
		}
	}
}

// snapshot returns a function that resets the model to its current state. That function also forgets all older
// values, because a restored cluster cannot return them even to a stale read.
func (m *systemModel) snapshot() (restore func()) {
	stored, hidden, counters, quotas := maps.Clone(m.stored), maps.Clone(m.hidden), maps.Clone(m.counters),
		maps.Clone(m.quotas)
	deletedAt, clearedAt, expiringEdges := maps.Clone(m.deletedAt), maps.Clone(m.clearedAt), maps.Clone(m.expiringEdges)
	receipts, deleted := maps.Clone(m.receipts), maps.Clone(m.deleted)
	return func() {
		m.hidden, m.quotas, m.receipts = maps.Clone(hidden), maps.Clone(quotas), maps.Clone(receipts)
		m.deletedAt, m.clearedAt, m.deleted = maps.Clone(deletedAt), maps.Clone(clearedAt), maps.Clone(deleted)
		clear(m.expiring)
		clear(m.expiringEdges)
		for e := range m.stored {
			m.setEdge(e, stored[e], true)
		}
		for e, v := range expiringEdges {
			m.setExpiringEdge(e, v)
		}
		for n := range m.counters {
			if h := counters[n]; h.uncertain() {
				m.setCounter(n, h[:len(h)-1].latest())
				m.counters[n] = append(m.counters[n], h[len(h)-1])
			} else {
				m.setCounter(n, h.latest())
			}
		}

		for e, h := range m.visible {
			m.visible[e] = h.withoutPast()
		}
		for n, h := range m.counters {
			m.counters[n] = h.withoutPast()
		}
	}
}

// vertices returns the client's vertices of the given types.
func (m *systemModel) vertices(types ...string) (all []vertexName) {
	for _, kind := range types {
		for _, id := range m.ids[kind] {
			all = append(all, vertexName{kind, id})
		}
	}
	return all
}

// listsLike returns the lists of all vertices that have the edge type and the direction of l.
func (m *systemModel) listsLike(l modelList) (lists []modelList) {
	for _, id := range m.ids[l.vertex().kind] {
		l.id = id
		lists = append(lists, l)
	}
	return lists
}

// writableCounters returns the counters that the client uses.
func (m *systemModel) writableCounters() (names []counterName) {
	for i, id := range m.ids["user"][:5] {
		names = append(names, counterName{key: fmt.Sprint("key-", id)})
		for _, metric := range m.schema.metrics() {
			if metric.sum == "" {
				names = append(names, counterName{
					vertex: vertexName{metric.vertex, m.ids[metric.vertex][i]}, metric: metric.name,
				})
			}
		}
	}
	return names
}

// derivedCounters returns the values that derived metrics converge to.
func (m *systemModel) derivedCounters() map[counterName]int64 {
	values, v := map[counterName]int64{}, m.converged()
	for _, metric := range m.schema.metrics() {
		if metric.sum == "" {
			continue
		}
		for owner, items := range m.summedItems(metric) {
			var sum int64
			for _, item := range items {
				if metric.sumsMetric {
					sum += m.counters[counterName{vertex: item, metric: metric.sum}].latest().value
					continue
				}
				counted := modelList{kind: m.schema.edgeType(metric.sum), in: true}
				sum += v.weigh(item, counted, metric.weights, nil).least
			}
			values[counterName{vertex: owner, metric: metric.name}] = sum
		}
	}
	return values
}

// summedItems returns the vertices that a derived metric adds up for each of its owners.
func (m *systemModel) summedItems(metric modelMetric) map[vertexName][]vertexName {
	items := map[vertexName][]vertexName{}
	for _, l := range m.listsLike(modelList{kind: m.schema.edgeType(metric.over)}) {
		l.kind.to = ""
		items[l.vertex()] = m.converged().peers(l, nil).must
	}
	return items
}

// modelView decides which results one read may return.
type modelView struct {
	*systemModel
	consistency *pb.Consistency
	cutoff      time.Time    // the read must see all writes acknowledged by this time
	covered     map[any]bool // the edges, lists and counters that the read's token covers
	exact       bool         // only the latest values are allowed
}

// converged returns the view that every read must reach once writes have stopped.
func (m *systemModel) converged() modelView { return modelView{systemModel: m, exact: true} }

// edgeValues returns the values that the edge to peer may have in a list. An edge counts as absent
// if it is outside the window or lacks the list's label.
func (v modelView) edgeValues(l modelList, peer vertexName, w *pb.Window) (values []edgeValue) {
	l.in = l.in && !l.kind.symmetric
	e := l.edge(peer)
	label := l.label
	l.kind, l.label = e.kind, 0
	h := v.visible[e]
	inverse := l.in || l.id != e.src
	switch {
	case v.exact || v.covered[e]:
		values = []edgeValue{h.latest()}
	case v.covered[l]:
		values = h.since(time.Now(), inverse)
	default:
		values = h.since(v.cutoff, inverse)
	}
	for i, value := range values {
		outsideWindow := w != nil && (value.time < w.GetSince() || value.time >= w.GetUntil())
		if value.labels&label != label || outsideWindow {
			values[i] = edgeValue{}
		}
	}
	return values
}

// counterValues returns what a read without a window may return.
func (v modelView) counterValues(n counterName) (values []counterValue) {
	for _, state := range v.counterStates(n) {
		values = append(values, state.total())
	}
	return values
}

// counterStates returns the states that a read may see, newest first.
func (v modelView) counterStates(n counterName) []counterValue {
	if v.exact || v.covered[n] {
		return v.counters[n].since(time.Now(), false)
	}
	return v.counters[n].since(v.cutoff, false)
}

// idBounds bounds an expected set of IDs. The must field lists the required IDs, and may lists all allowed IDs.
type idBounds struct{ must, may []vertexName }

func (v modelView) peers(l modelList, w *pb.Window) (b idBounds) {
	for _, peer := range v.vertices(v.schema.neighborTypes(l)...) {
		values := v.edgeValues(l, peer, w)
		if slices.ContainsFunc(values, edgeValue.exists) {
			b.may = append(b.may, peer)
		}
		if !slices.Contains(values, edgeValue{}) {
			b.must = append(b.must, peer)
		}
	}
	return b
}

// neighborsAt returns the members of the list of owner that corresponds to l. The result is empty if the
// type of owner has no such list.
func (v modelView) neighborsAt(owner vertexName, l modelList, w *pb.Window) idBounds {
	if l, ok := l.at(owner); ok {
		return v.peers(l, w)
	}
	return idBounds{}
}

// stable reports whether the view allows only one state of each list. If it allows several, an edge
// may move between the pages of a paginated read.
func (v modelView) stable(lists ...modelList) bool {
	for _, l := range lists {
		for _, peer := range v.vertices(v.schema.neighborTypes(l)...) {
			if len(slices.Compact(v.edgeValues(l, peer, nil))) > 1 {
				return false
			}
		}
	}
	return true
}

func idsWithout(a, b []vertexName) []vertexName {
	return slices.DeleteFunc(slices.Clone(a), func(id vertexName) bool { return slices.Contains(b, id) })
}

func (b idBounds) difference(o idBounds) idBounds {
	return idBounds{idsWithout(b.must, o.may), idsWithout(b.may, o.must)}
}

func (b idBounds) intersection(o idBounds) idBounds {
	return idBounds{idsWithout(b.must, idsWithout(b.must, o.must)), idsWithout(b.may, idsWithout(b.may, o.may))}
}

func (b idBounds) union(o idBounds) idBounds {
	return idBounds{append(idsWithout(b.must, o.must), o.must...), append(idsWithout(b.may, o.may), o.may...)}
}

func (b idBounds) check(what any, got []vertexName) error {
	missing, extra := idsWithout(b.must, got), idsWithout(got, b.may)
	if len(missing)+len(extra) > 0 || len(b.may)-len(idsWithout(b.may, got)) != len(got) {
		return fmt.Errorf("%v: got %v, want no duplicates; missing %v, unexpected %v", what, got, missing, extra)
	}
	return nil
}

func (b idBounds) checkCount(what any, got uint64) error {
	if got < uint64(len(b.must)) || got > uint64(len(b.may)) {
		return fmt.Errorf("%v: got count %d, want %d to %d (certain %v, possible %v)",
			what, got, len(b.must), len(b.may), b.must, idsWithout(b.may, b.must))
	}
	return nil
}

func checkOneOf[V comparable](what any, got V, allowed ...V) error {
	if !slices.Contains(allowed, got) {
		return fmt.Errorf("%v: got %+v, want one of %+v", what, got, allowed)
	}
	return nil
}
