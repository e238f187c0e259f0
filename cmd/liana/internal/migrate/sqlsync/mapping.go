package sqlsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxReadVertices is the API's limit on the vertices in one read.
const maxReadVertices = 1000

// A mapping is a layout whose names have been resolved in a schema. It is immutable.
type mapping struct {
	*layout
	stringIDs bool
	// outgoing and incoming list the edge types that are counted at their source and at their destination.
	outgoing, incoming []string
	// sources has the IDs of the stored lists and metrics that the columns of a vertex are read from.
	sources []string
	// weights describes the weights of each derived counter, by its index among the values of a vertex.
	weights map[int]string
}

func (l *layout) bind(schema *graph.Schema) (*mapping, error) {
	vertexType, ok := schema.VertexType(l.vertexType)
	if !ok {
		return nil, fmt.Errorf("--vertex-type: the schema has no vertex type %q; see `liana schema get`", l.vertexType)
	}
	m := &mapping{layout: l, stringIDs: schema.StringIDs(vertexType), weights: map[int]string{}}

	for _, list := range l.lists {
		if err := m.bindList(schema, vertexType, list); err != nil {
			return nil, fmt.Errorf("--columns: count:%s: %w", list.Type, err)
		}
	}

	for i, name := range l.metrics {
		def, ok := schema.Metric(vertexType, name)
		if !ok {
			return nil, fmt.Errorf("--columns: vertex type %q has no metric %q; see `liana schema get`",
				l.vertexType, name)
		}
		m.sources = append(m.sources, fmt.Sprint("metric ", vertexType, def.ID))

		for _, d := range schema.DerivedCounters() {
			if d.Vertex == vertexType && d.Metric == def.ID {
				m.weights[len(l.lists)+i] = d.Weights.String()
			}
		}
	}
	return m, nil
}

func (m *mapping) bindList(schema *graph.Schema, vertexType graph.VertexType, list *lianav1.ListKind) error {
	dir := graph.Out
	if list.Direction == lianav1.Direction_IN {
		dir = graph.In
	}

	def, ok := schema.EdgeTypeByInverse(list.Type)
	if ok {
		dir = graph.In
	} else if def, ok = schema.EdgeType(list.Type); !ok {
		return errors.New("the schema has no such edge type; see `liana schema get`")
	}

	neighbor, ok := schema.VertexType(list.NeighborType)
	if !ok && list.NeighborType != "" {
		return fmt.Errorf("the schema has no vertex type %q; see `liana schema get`", list.NeighborType)
	}
	variants := def.Select(vertexType, dir, neighbor)
	if len(variants) == 0 {
		return fmt.Errorf("a %s has no such edges; add or remove :in, as in count:like:in", m.vertexType)
	}

	for _, variant := range variants {
		m.sources = append(m.sources, fmt.Sprint("list ", variant.ID))
	}
	if dir == graph.Out || def.Symmetric {
		m.outgoing = append(m.outgoing, def.Name)
	}
	if dir == graph.In || def.Symmetric {
		m.incoming = append(m.incoming, def.Name)
	}
	return nil
}

// values selects the counts and metrics of the columns.
func (m *mapping) values() cli.Values {
	return cli.Values{
		EdgeTypes: slices.Concat(m.outgoing, m.incoming),
		HasMetric: func(vertexType, metric string) bool {
			return vertexType == m.vertexType && slices.Contains(m.metrics, metric)
		},
	}
}

// identity changes if the data behind the names may have changed without a change in the logs.
func (m *mapping) identity() string { return strings.Join(m.sources, ",") }

// filter returns a request for the changes that matter.
func (m *mapping) filter() *lianav1.WatchRequest {
	req := &lianav1.WatchRequest{VertexTypes: []string{m.vertexType}}
	if len(m.metrics) == 0 { // This filter would exclude all counters.
		req.EdgeTypes = slices.Concat(m.outgoing, m.incoming)
	}
	if len(m.lists) == 0 {
		req.Kinds = []lianav1.ChangeKind{lianav1.ChangeKind_COUNTER_CHANGED}
	}
	return req
}

// markDirty adds the IDs of the vertices that a change affects.
func (m *mapping) markDirty(c *lianav1.Change, dirty map[string]bool) {
	mark := func(v *lianav1.Vertex, name string, counted []string) {
		if v.GetType() == m.vertexType && slices.Contains(counted, name) {
			dirty[v.GetId()] = true
		}
	}
	mark(c.GetEdge().GetSrc(), c.GetEdge().GetType(), m.outgoing)
	mark(c.GetEdge().GetDst(), c.GetEdge().GetType(), m.incoming)
	mark(c.GetCounter().GetVertex(), c.GetCounter().GetMetric(), m.metrics)
}

// read returns the values of the columns after the ID, for each of some distinct IDs. token is the consistency token
// of a watch. read also returns a token that is as strict, but makes further reads cheaper.
func (m *mapping) read(
	ctx context.Context, client lianav1.GraphClient, ids []string, token string,
) (map[string][]int64, string, error) {
	values := make(map[string][]int64, len(ids))
	for part := range slices.Chunk(ids, min(maxReadVertices, graph.MaxBatch/len(m.sources))) {
		req := &lianav1.GetVerticesRequest{
			Vertices:    &lianav1.VertexBatch{Types: []string{m.vertexType}, Ids: part},
			Counts:      m.lists,
			Metrics:     m.metrics,
			Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE, Token: token},
		}
		resp, err := client.GetVertices(ctx, req)
		if err != nil {
			return nil, "", err
		}
		if !resp.Answers(req) {
			return nil, "", errIncompleteResponse
		}
		token = resp.GetToken()

		for _, c := range slices.Concat(resp.GetCounts(), resp.GetMetrics()) {
			for i, id := range part {
				values[id] = append(values[id], c.Values[i])
			}
		}
	}
	return values, token, nil
}

// checkID returns an error unless a column holds an ID exactly as Liana formats it. A lookup by the ID would
// not find the row otherwise.
func (m *mapping) checkID(text string) error {
	id, err := cli.CanonicalID(text, m.stringIDs)
	if err != nil {
		return err
	}
	if id != text {
		return errors.New("an integer ID has leading zeros")
	}
	return nil
}
