package undo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// A source reads the data from before a mistake, and gives it the names that its types have now.
type source struct {
	mistake   *Mistake
	data      *archive.Archive
	old, live *graph.Schema
}

func (s *source) vertexTypeName(t graph.VertexType) string {
	if s.live.HasVertexType(t) {
		return s.live.VertexTypeName(t)
	}
	return s.old.VertexTypeName(t)
}

func (s *source) edgeTypeName(def *graph.EdgeTypeDef) string {
	for _, variant := range def.Variants() {
		if current, ok := s.live.EdgeTypeByID(variant.ID); ok {
			return current.Name
		}
	}
	return def.Name
}

// vertex returns the name of v. Its ID is empty if the data lacks the string ID.
func (s *source) vertex(v graph.Vertex) (*lianav1.Vertex, error) {
	named := &lianav1.Vertex{Type: s.vertexTypeName(v.Type), Id: lianav1.FormatID(v.ID)}
	var err error
	if s.old.StringIDs(v.Type) {
		named.Id, err = s.data.StringID(v)
	}
	return named, err
}

func (s *source) edge(e archive.Edge) (*lianav1.Edge, error) {
	attributes, err := graph.DecodeAttributes(e.Props)
	if err != nil {
		return nil, err
	}

	src, err := s.vertex(graph.Vertex{Type: e.Type.From, ID: e.Src})
	if err != nil {
		return nil, err
	}
	dst, err := s.vertex(graph.Vertex{Type: e.Type.To, ID: e.Dst})
	if err != nil {
		return nil, err
	}

	return &lianav1.Edge{
		Src:        src,
		Type:       s.edgeTypeName(e.Type),
		Dst:        dst,
		Time:       e.Time,
		Properties: attributes.Properties,
		Labels:     attributes.Labels,
		ExpireAt:   attributes.ExpireAt,
	}, nil
}

// checkVertex verifies the internal ID that Target.Resolve has chosen for a string ID.
func (s *source) checkVertex() error {
	if s.mistake.Vertex == nil {
		return nil
	}
	v, err := s.vertex(s.mistake.vertex)
	if err == nil && v.Id != "" && v.Id != s.mistake.Vertex.Id {
		return fmt.Errorf("the IDs %q and %q have the same hash, and the job belongs to the former",
			v.Id, s.mistake.Vertex.Id)
	}
	return err
}

// edgeTypes returns the edge types of the old schema that the mistake can have affected.
func (s *source) edgeTypes() []*graph.EdgeTypeDef {
	m := s.mistake
	return slices.DeleteFunc(slices.Clone(s.old.EdgeTypes()), func(def *graph.EdgeTypeDef) bool {
		if m.Kind == DroppedType {
			return !m.schema.EdgeTypeDropped(def.ID)
		}
		return m.edgeType != nil && !m.edgeType.HasVariant(def.ID)
	})
}

// edges calls fn once for each edge that the mistake can have deleted.
func (s *source) edges(ctx context.Context, fn func(archive.Edge) error) error {
	m := s.mistake
	if m.Vertex == nil {
		return s.data.Edges(ctx, s.edgeTypes(), fn)
	}

	for _, def := range s.edgeTypes() {
		if err := s.data.VertexEdges(m.vertex, def, m.Dir, fn); err != nil {
			return err
		}
		if m.Kind == ClearedList {
			continue
		}

		err := s.data.VertexEdges(m.vertex, def, graph.In, func(e archive.Edge) error {
			if def.From == def.To && e.Src == e.Dst { // The outgoing list has it too.
				return nil
			}
			return fn(e)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// deletedSilently reports whether the mistake deleted e without a change that a watch reports.
func (m *Mistake) deletedSilently(e archive.Edge) bool {
	switch m.Kind {
	case DeletedVertex:
		return e.Hidden
	case ClearedList:
		return e.Hidden && e.Time < m.clear.Before
	}
	return m.Kind == DroppedType
}

// counters calls fn with an increment for each counter that the mistake deleted, unless it is derived or has
// expired or been dropped since.
func (s *source) counters(ctx context.Context, fn func(*lianav1.Increment) error) error {
	m := s.mistake
	receipt := fmt.Sprint("undo-", m.Start)
	if m.Kind == DroppedType {
		receipt = fmt.Sprint("undo-schema-", m.schema.Revision())
	}

	visit := func(c graph.CounterValue) error {
		def, ok := s.lostMetric(c.Counter.Vertex.Type, c.Counter.Metric)
		if !ok || def.Derived {
			return nil
		}
		v, err := s.vertex(c.Counter.Vertex)
		if err != nil {
			return err
		}
		ref := &lianav1.CounterRef{Vertex: v, Metric: def.Name}
		return fn(&lianav1.Increment{Counter: ref, Delta: c.Value, ExpireAt: c.ExpireAt, Receipt: receipt})
	}

	switch m.Kind {
	case DeletedVertex:
		return s.data.VertexMetrics(m.vertex, time.Now().UnixMicro(), visit)
	case DroppedType:
		return s.data.Metrics(ctx, time.Now().UnixMicro(), visit)
	}
	return nil
}

func (s *source) lostMetric(t graph.VertexType, id graph.Metric) (*graph.MetricDef, bool) {
	if s.mistake.Kind == DeletedVertex {
		return s.live.MetricByID(t, id)
	}
	def, ok := s.old.MetricByID(t, id)
	return def, ok && s.mistake.schema.MetricDropped(t, id)
}
