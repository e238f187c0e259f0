package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"slices"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// stringVertexType is the vertex type with string IDs. The model numbers its vertices like all others.
const stringVertexType = "post"

// stringIDFormats returns formats of IDs that are easy to confuse or that need escaping.
func stringIDFormats() []string {
	return []string{
		"%d", "0%d", "at://did:plc:a/%d", "-%d", "%d:exists", ` "a,b" %d `, "点赞👍%d", "post:%d",
		"%0256d", "%d%%2F?#+&{*}\\", "a\n%d", "A\n%d",
	}
}

// publicID returns the ID that requests use.
func (v vertexName) publicID() string {
	if v.kind == stringVertexType && v.id != math.MaxUint64 {
		return fmt.Sprintf(stringIDFormats()[v.id%clientIDRange], v.id/clientIDRange)
	}
	return pb.FormatID(v.id)
}

// vertexOf is the inverse of vertexName.ref. An unexpected ID yields a vertex that no client owns.
func vertexOf(ref *pb.Vertex) vertexName {
	if ref.GetType() != stringVertexType {
		return vertexName{ref.GetType(), pb.IntID(ref.GetId())}
	}
	for _, number := range strings.FieldsFunc(ref.GetId(), func(r rune) bool { return r < '0' || r > '9' }) {
		for i, format := range stringIDFormats() {
			if n := pb.IntID(number); fmt.Sprintf(format, n) == ref.GetId() {
				return vertexName{stringVertexType, n*clientIDRange + uint64(i)}
			}
		}
	}
	return vertexName{stringVertexType, math.MaxUint64}
}

// modelEdgeType is an edge type with one of its destination types.
type modelEdgeType struct {
	name, from, to string
	symmetric      bool
	maxOutDegree   int
	labels         string // "", "one" or "many"
	ttl            time.Duration
	byTime         bool // the write with the newest time wins; the labels are ratingLabels
}

const (
	conflictWindow = 7 * 24 * time.Hour
	// modelTTL is so long that only edges with a time chosen for that purpose expire during the test.
	modelTTL = 365 * 24 * time.Hour
)

func (t modelEdgeType) inverse() string { return t.name + "_by" }

// modelWeights maps labels to their weights. If it is nil, each edge counts once.
type modelWeights map[string]int64

// option returns the YAML to append to the options of a derived metric or a ranking.
func (w modelWeights) option() string {
	if w == nil {
		return ""
	}
	text, _ := json.Marshal(w)
	return ", weights: " + string(text)
}

// of returns the weight of an edge with the given labels.
func (w modelWeights) of(labels labelSet) (weight int64) {
	if w == nil {
		return 1
	}
	for _, label := range labels.list() {
		weight += w[label]
	}
	return weight
}

type modelMetric struct {
	vertex, name string
	limit        int64  // if positive, the schema restricts values to [-limit, limit]
	sum, over    string // if derived: the edge type counted, and the type linking owner to items
	sumsMetric   bool   // sum names a metric of the items instead
	weights      modelWeights
	periods      bool
}

// modelSchema describes a schema by the changes that led to it.
type modelSchema struct {
	// Each extension adds an edge type and two derived metrics that have to be backfilled. The first
	// also appends a destination type to both edge types of the derived metrics.
	extensions int
	// Each generation renames one edge type and metric, and replaces another. It also changes the weights of a
	// derived metric.
	generation int
	// slack is added to max_out_degree and to the bounds of metrics.
	slack int
	// permanentOnly omits the types that depend on the generation. Clients set it during a change.
	permanentOnly bool
	// onlyRanking, if not empty, omits the rankings with other names.
	onlyRanking string
	// calendar is that of all metrics with periods.
	calendar modelCalendar
	// viewPeriods is the option that gives periods to the views and to their sum, or "". The model does not know those
	// periods, so they exist only while the clients pause.
	viewPeriods string
}

const (
	renamedPrefix = "saved"
	droppedPrefix = "draft"
)

// renamed returns the name of the edge type and of the metric that the next generation renames.
func (s modelSchema) renamed() string { return fmt.Sprint(renamedPrefix, s.generation) }

// dropped returns the name of the edge type and of the metric that the next generation drops. The
// generation after that reuses the name.
func (s modelSchema) dropped() string { return fmt.Sprint(droppedPrefix, s.generation%2) }

func isPermanent(name string) bool {
	return !strings.HasPrefix(name, renamedPrefix) && !strings.HasPrefix(name, droppedPrefix)
}

func (s modelSchema) edgeTypes() []modelEdgeType {
	types := []modelEdgeType{
		{name: "like", from: "user", to: "note"}, {name: "like", from: "user", to: "post"},
		{name: "published", from: "user", to: "note"}, {name: "published", from: "user", to: "user"},
		{name: "friend", from: "user", to: "user", symmetric: true},
		{name: "follow", from: "user", to: "user", maxOutDegree: 6, labels: "one"},
		{name: "follow", from: "user", to: "post", maxOutDegree: 6, labels: "one"},
		{name: "react", from: "user", to: "note", labels: "many", ttl: modelTTL},
		{name: "react", from: "user", to: "post", labels: "many", ttl: modelTTL},
		{name: "rate", from: "user", to: "post", labels: "one", byTime: true},
		{name: "rate", from: "user", to: "user", labels: "one", byTime: true},
	}
	if !s.permanentOnly {
		types = append(types, modelEdgeType{name: s.renamed(), from: "post", to: "user"},
			modelEdgeType{name: s.dropped(), from: "post", to: "post", labels: "many"})
	}
	if s.extensions > 0 {
		types = append(types, modelEdgeType{name: "like", from: "user", to: "user"},
			modelEdgeType{name: "published", from: "user", to: "post"})
	}
	for i := range s.extensions {
		types = append(types, modelEdgeType{
			name: fmt.Sprint("link", i), from: "note", to: "note", symmetric: i%2 == 0, labels: "many",
		})
	}
	return types
}

// unlimitedEdgeTypes returns the types whose writes are idempotent without a request ID.
func (s modelSchema) unlimitedEdgeTypes() []modelEdgeType {
	return slices.DeleteFunc(s.edgeTypes(), func(t modelEdgeType) bool { return t.maxOutDegree > 0 })
}

// variants returns one element for each destination type of an edge type.
func (s modelSchema) variants(name string) []modelEdgeType {
	return slices.DeleteFunc(s.edgeTypes(), func(t modelEdgeType) bool { return t.name != name })
}

func (s modelSchema) destinations(name string) (types []string) {
	for _, t := range s.variants(name) {
		types = append(types, t.to)
	}
	return types
}

func (s modelSchema) edgeType(name string) modelEdgeType { return s.variants(name)[0] }

// neighborTypes returns the vertex types that a list can contain.
func (s modelSchema) neighborTypes(l modelList) []string {
	switch {
	case l.in:
		return []string{l.kind.from}
	case l.kind.to == "":
		return s.destinations(l.kind.name)
	}
	return []string{l.kind.to}
}

func (s modelSchema) metrics() []modelMetric {
	metrics := []modelMetric{
		{vertex: "note", name: "views"}, {vertex: "post", name: "views"},
		{vertex: "note", name: "reads", periods: true}, {vertex: "post", name: "reads", periods: true},
		{vertex: "user", name: "credit", limit: 10 + int64(s.slack)},
		{vertex: "user", name: "likes_received", sum: "like", over: "published", periods: true},
		{vertex: "user", name: "views_received", sum: "views", over: "published", sumsMetric: true},
		{vertex: "user", name: "reads_received", sum: "reads", over: "published", sumsMetric: true, periods: true},
		{
			vertex: "user", name: "stars", sum: "rate", over: "published", weights: modelWeights{"1": -2, "3": 1},
			periods: true,
		},
		{
			vertex: "user", name: "karma", sum: "react", over: "published",
			weights: modelWeights{"a": 2, "a b": -3, "👍": int64(s.generation)},
		},
	}
	if !s.permanentOnly {
		metrics = append(metrics, modelMetric{vertex: "post", name: s.renamed(), periods: true},
			modelMetric{vertex: "note", name: s.dropped(), periods: true})
	}
	for i := range s.extensions {
		metrics = append(metrics, modelMetric{
			vertex: "user", name: fmt.Sprint("authors_liked", i), sum: "published", over: "like", periods: i%2 == 0,
		}, modelMetric{
			vertex: "user", name: fmt.Sprint("reads_liked", i), sum: "reads", over: "like", sumsMetric: true,
			periods: i%2 == 0,
		})
	}
	return metrics
}

func (s modelSchema) yaml() string {
	nameFields := func(name string) string {
		if name == s.renamed() && s.generation > 0 {
			return fmt.Sprintf("name: %s, renamed_from: %s%d", name, renamedPrefix, s.generation-1)
		}
		return "name: " + name
	}
	var b strings.Builder
	b.WriteString(s.calendar.zoneYAML() + "vertices:\n")
	for _, v := range [][2]string{{"user", "integer"}, {"note", "integer"}, {stringVertexType, "string"}} {
		fmt.Fprintf(&b, "- name: %s\n  ids: %s\n  metrics:\n", v[0], v[1])
		for _, m := range s.metrics() {
			options := ""
			switch {
			case m.vertex != v[0]:
				continue
			case m.sum != "":
				options = fmt.Sprintf(", derived: {sum: %s, over: %s%s}", m.sum, m.over, m.weights.option())
			case m.limit > 0:
				options = fmt.Sprintf(", min: %d, max: %d", -m.limit, m.limit)
			}
			if m.periods {
				options += s.calendar.option()
			}
			if m.name == "views" || m.sum == "views" {
				options += s.viewPeriods
			}
			fmt.Fprintf(&b, "  - {%s%s}\n", nameFields(m.name), options)
		}
	}
	b.WriteString("edges:\n")
	for _, t := range s.edgeTypes() {
		options := "inverse: " + t.inverse()
		switch {
		case t != s.edgeType(t.name):
			continue
		case t.symmetric:
			options = "symmetric: true"
		case t.maxOutDegree > 0:
			options += fmt.Sprint(", max_out_degree: ", t.maxOutDegree+s.slack)
		}
		if t.labels != "" {
			options += ", labels: " + t.labels
		}
		if t.ttl > 0 {
			options += fmt.Sprintf(", ttl: %.0fh", t.ttl.Hours())
		}
		if t.byTime {
			options += fmt.Sprintf(", allowed_labels: ['%s'], conflicts: {by_time: %.0fh}",
				strings.Join(ratingLabels.list(), "', '"), conflictWindow.Hours())
		}
		fmt.Fprintf(&b, "- {%s, from: %s, to: [%s], %s}\n",
			nameFields(t.name), t.from, strings.Join(s.destinations(t.name), ", "), options)
	}
	b.WriteString("rankings:\n")
	for _, r := range s.rankings() {
		b.WriteString(r.yaml())
	}
	return b.String()
}

// setSchema moves the data of renamed types and deletes the data of dropped types.
func (m *systemModel) setSchema(next modelSchema) {
	old := m.schema
	m.schema = next
	if old.generation == next.generation {
		return
	}
	for e, value := range maps.Clone(m.stored) {
		switch e.kind.name {
		case old.renamed():
			moved := e
			moved.kind.name = next.renamed()
			m.stored[moved], m.visible[moved] = value, slices.Clone(m.visible[e])
			fallthrough
		case old.dropped():
			m.setEdge(e, edgeValue{}, true)
		}
	}
	for n, history := range maps.Clone(m.counters) {
		switch n.metric {
		case old.renamed():
			moved := n
			moved.metric = next.renamed()
			m.counters[moved] = slices.Clone(history)
			fallthrough
		case old.dropped():
			m.setCounter(n, counterValue{})
		}
	}
	for r := range maps.Clone(m.receipts) {
		switch r.counter.metric {
		case old.renamed():
			moved := r
			moved.counter.metric = next.renamed()
			m.receipts[moved] = true
			fallthrough
		case old.dropped():
			delete(m.receipts, r)
		}
	}
}

func (s *systemRun) extendSchema(rng *rand.Rand) error {
	s.schema.extensions++
	return s.putSchema(rng, false)
}

// prepareRenameAndDrop stops the clients from using the affected types. It also checks that neither
// a dry run nor an unconfirmed request applies the change.
func (s *systemRun) prepareRenameAndDrop(rng *rand.Rand) error {
	old, hasData := s.schema, false
	s.schema.generation++
	s.keys.drops++
	for _, c := range s.clients {
		c.model.schema.permanentOnly, c.replays = true, nil
		for e, value := range c.model.stored {
			if e.kind.name == old.dropped() && value.exists() {
				hasData = true
			}
		}
	}
	return s.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
		resp, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: s.schema.yaml(), DryRun: true})
		for _, name := range []string{old.renamed(), old.dropped(), s.schema.renamed(), s.schema.dropped()} {
			if err == nil && !strings.Contains(fmt.Sprint(resp.GetChanges()), name) {
				err = fmt.Errorf("the dry run does not mention %s: %v", name, resp)
			}
		}
		if err != nil || !hasData {
			return err
		}
		_, err = d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: s.schema.yaml()})
		if !hasReason(err, "CONFIRMATION_REQUIRED") {
			return cmp.Or(err, fmt.Errorf("%s was dropped without confirmation", old.dropped()))
		}
		return checkOneOf("the dry run requires confirmation", resp.GetConfirmationReason() != "", true)
	})
}

func (s *systemRun) renameAndDrop(rng *rand.Rand) error { return s.putSchema(rng, true) }

// maybeRenameAndDrop gives some restores a schema change to undo.
func (s *systemRun) maybeRenameAndDrop(rng *rand.Rand) error {
	if rng.Intn(2) == 0 {
		return nil
	}
	if err := s.prepareRenameAndDrop(rng); err != nil {
		return err
	}
	return s.renameAndDrop(rng)
}

// putSchema applies the schema of the model, and waits until all shards use it.
func (s *systemRun) putSchema(rng *rand.Rand, confirm bool) error {
	return s.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
		resp, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: s.schema.yaml(), Confirm: confirm})
		if resp.GetPending() {
			err = fmt.Errorf("%w: a shard has not confirmed the schema", errTransient)
		}
		if hasReason(err, "CONFIRMATION_REQUIRED") && strings.Contains(err.Error(), "not all stored values") {
			err = fmt.Errorf("%w: a fault has interrupted the search for large values", errTransient)
		}
		if err != nil {
			return err
		}
		return s.advanceSchemaVersion(resp.GetVersion())
	})
}

// advanceSchemaVersion records the version after a change. The cluster adds versions of its own, when it confirms
// periods and when it starts or finishes computing a derived counter.
func (s *systemRun) advanceSchemaVersion(version uint64) error {
	if version <= s.schemaVersion {
		return fmt.Errorf("the schema has version %d after a change of version %d", version, s.schemaVersion)
	}
	s.schemaVersion = version
	return nil
}
