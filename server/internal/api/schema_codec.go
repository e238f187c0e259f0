package api

import (
	"cmp"
	"fmt"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// schemaFunc returns the current schema.
type schemaFunc func() *graph.Schema

func (f schemaFunc) codec() schemaCodec { return schemaCodec{Schema: f()} }

// schemaCodec converts between API messages, which use names, and graph types, which use numeric
// schema IDs. In its methods, the field parameter names the request field to cite in an error.
type schemaCodec struct {
	*graph.Schema
	create    bool        // see creating
	stringIDs *requestIDs // set by idCodec if the schema has string IDs
}

func (sc schemaCodec) decodeEdgeType(field, name string) (*graph.EdgeTypeDef, error) {
	def, ok := sc.EdgeType(name)
	if ok {
		return def, nil
	}
	if def, ok := sc.EdgeTypeByInverse(name); ok {
		return nil, graph.Invalidf(field, def.Name, "%q is an inverse name (a read-only, "+
			"reversed view of an edge type); use %q, which has the opposite direction", name, def.Name)
	}
	var known []string
	for _, d := range sc.EdgeTypes() {
		if d == d.Variants()[0] {
			known = append(known, d.Name)
		}
	}
	return nil, unknownNameError(field, name, "edge type", known)
}

func (sc schemaCodec) decodeVertex(field string, v *pb.Vertex) (graph.Vertex, error) {
	t, err := sc.decodeVertexType("type", v.GetType())
	if err != nil {
		return graph.Vertex{}, graph.PrefixField(field, err)
	}
	id, err := sc.decodeVertexID(field, t, v)
	return graph.Vertex{Type: t, ID: id}, err
}

func (sc schemaCodec) decodeVertexType(field, name string) (graph.VertexType, error) {
	if t, ok := sc.VertexType(name); ok {
		return t, nil
	}
	var known []string
	for _, d := range sc.VertexTypes() {
		known = append(known, d.Name)
	}
	return 0, unknownNameError(field, name, "vertex type", known)
}

// decodeEndpoints returns the edge type definition that matches name and dst's vertex type, along
// with the IDs of src and dst.
func (sc schemaCodec) decodeEndpoints(
	name string, src, dst *pb.Vertex,
) (def *graph.EdgeTypeDef, s, d uint64, err error) {
	if def, err = sc.decodeEdgeType("type", name); err != nil {
		return nil, 0, 0, err
	}

	if t, ok := sc.VertexType(src.GetType()); !ok || t != def.From {
		return nil, 0, 0, endpointTypeError("src.type", "source", def, src.GetType(), sc.VertexTypeName(def.From))
	}
	if s, err = sc.decodeVertexID("src", def.From, src); err != nil {
		return nil, 0, 0, err
	}

	to, _ := sc.VertexType(dst.GetType())
	variant, ok := def.Variant(to)
	if !ok {
		return nil, 0, 0, endpointTypeError("dst.type", "destination", def, dst.GetType(), sc.destinationNames(def))
	}
	d, err = sc.decodeVertexID("dst", to, dst)
	return variant, s, d, err
}

// counterKey returns the free-form key of ref, or "" if it has none.
func counterKey(ref *pb.CounterRef) string {
	if len(ref.GetBinaryKey()) > 0 {
		return string(ref.GetBinaryKey())
	}
	return ref.GetKey()
}

func (sc schemaCodec) decodeCounter(field string, ref *pb.CounterRef) (graph.CounterRef, error) {
	if ref.GetKey() != "" && len(ref.GetBinaryKey()) > 0 {
		return graph.CounterRef{}, graph.Invalidf(field, "key or binary_key", "key cannot be combined with binary_key")
	}
	if key := counterKey(ref); key != "" {
		if ref.GetVertex() != nil || ref.GetMetric() != "" || ref.Period != nil {
			return graph.CounterRef{}, graph.Invalidf(field, "vertex and metric, or key",
				"key cannot be combined with vertex, metric or period")
		}
		return graph.CounterRef{Key: key}, nil
	}

	if ref.GetVertex() == nil {
		return graph.CounterRef{}, graph.Invalidf(field, "vertex and metric, or key",
			"a counter needs a vertex or a key")
	}
	v, err := sc.decodeVertex(field+".vertex", ref.GetVertex())
	if err != nil {
		return graph.CounterRef{}, err
	}
	m, err := sc.decodeMetric(field+".metric", v.Type, ref.GetMetric())
	c := graph.CounterRef{Vertex: v, Metric: m}
	if err != nil || ref.Period == nil {
		return c, err
	}

	ps := sc.PeriodsOf(v.Type, m)
	if ps == nil || !ps.StartsPeriod(*ref.Period) {
		return c, graph.Invalidf(field+".period", "the start of a period of the metric",
			"metric %s has no period that starts at %d", ref.GetMetric(), *ref.Period)
	}
	c.Period = ps.PeriodOf(*ref.Period)
	return c, nil
}

// decodeWritableCounter is like decodeCounter, but rejects derived metrics, whose values are
// computed and cannot be written.
func (sc schemaCodec) decodeWritableCounter(field string, ref *pb.CounterRef) (graph.CounterRef, error) {
	r, err := sc.decodeCounter(field, ref)
	if err != nil {
		return r, err
	}
	if r.Key != "" {
		return r, nil
	}

	if def, ok := sc.MetricByID(r.Vertex.Type, r.Metric); ok && def.Derived {
		field += ".metric"
		return r, rpcerr.WithMetadata(fmt.Errorf("%s: %s: %w", field, def.Name, graph.ErrDerived), "field", field)
	}
	return r, nil
}

func (sc schemaCodec) decodeMetric(field string, t graph.VertexType, name string) (graph.Metric, error) {
	if def, ok := sc.Metric(t, name); ok {
		return def.ID, nil
	}
	var known []string
	for _, d := range sc.Metrics(t) {
		known = append(known, d.Name)
	}
	return 0, unknownNameError(field, name, sc.VertexTypeName(t)+" metric", known)
}

// decodeLimit validates a numeric field in which 0 selects the default.
func decodeLimit(field string, requested uint32, defaultValue, maxValue int) (int, error) {
	if int64(requested) > int64(maxValue) {
		return 0, graph.Invalidf(field, fmt.Sprintf("1 to %d, or 0 for %d", maxValue, defaultValue),
			"%d is out of range", requested)
	}
	return cmp.Or(int(requested), defaultValue), nil
}
