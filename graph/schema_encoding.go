package graph

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"

	"go.yaml.in/yaml/v3"
)

// schemaDoc is the serialized form of a schema. Users write it as YAML, and shards store it as
// JSON.
type schemaDoc struct {
	Version  uint64      `yaml:"version,omitempty" json:"version,omitempty"`
	Vertices []vertexDoc `yaml:"vertices" json:"vertices"`
	Edges    []edgeDoc   `yaml:"edges" json:"edges"`
}

type vertexDoc struct {
	Name    string      `yaml:"name" json:"name"`
	ID      uint32      `yaml:"id" json:"id"`
	IDs     string      `yaml:"ids,omitempty" json:"ids,omitempty"`
	Metrics []metricDoc `yaml:"metrics,omitempty" json:"metrics,omitempty"`
}

type metricDoc struct {
	Name    string      `yaml:"name" json:"name"`
	ID      uint32      `yaml:"id" json:"id"`
	Min     *int64      `yaml:"min,omitempty" json:"min,omitempty"`
	Max     *int64      `yaml:"max,omitempty" json:"max,omitempty"`
	Derived *derivedDoc `yaml:"derived,omitempty" json:"derived,omitempty"`
}

type derivedDoc struct {
	Sum  string `yaml:"sum" json:"sum"`
	Over string `yaml:"over" json:"over"`
}

type edgeDoc struct {
	Name      string `yaml:"name" json:"name"`
	ID        uint32 `yaml:"id" json:"id"`
	From      string `yaml:"from" json:"from"`
	To        string `yaml:"to" json:"to"`
	Inverse   string `yaml:"inverse,omitempty" json:"inverse,omitempty"`
	Symmetric bool   `yaml:"symmetric,omitempty" json:"symmetric,omitempty"`
}

func defaultDoc() schemaDoc {
	return schemaDoc{
		Version: 1,
		Vertices: []vertexDoc{
			{Name: "user", ID: 1, Metrics: []metricDoc{
				{Name: "likes_received", ID: 1, Derived: &derivedDoc{Sum: "like", Over: "published"}},
			}},
			{Name: "note", ID: 2, Metrics: []metricDoc{
				{Name: "views", ID: 1}, {Name: "replies", ID: 2}, {Name: "shares", ID: 3},
			}},
			{Name: "comment", ID: 3},
		},
		Edges: []edgeDoc{
			{Name: "like", ID: 1, From: "user", To: "note", Inverse: "liked_by"},
			{Name: "favorite", ID: 2, From: "user", To: "note", Inverse: "favorited_by"},
			{Name: "follow", ID: 3, From: "user", To: "user", Inverse: "followed_by"},
			{Name: "published", ID: 4, From: "user", To: "note", Inverse: "published_by"},
		},
	}
}

// DefaultSchema returns the schema that is used if none is configured.
func DefaultSchema() *Schema {
	s, err := newSchema(defaultDoc())
	if err != nil {
		panic("bug: invalid default schema: " + err.Error())
	}
	return s
}

// ParseSchema parses and validates a YAML schema. It rejects unknown keys. All errors wrap
// ErrSchema.
func ParseSchema(text []byte) (*Schema, error) {
	dec := yaml.NewDecoder(bytes.NewReader(text))
	dec.KnownFields(true)
	var doc schemaDoc
	if err := dec.Decode(&doc); err != nil {
		if errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("%w: the file is empty", ErrSchema)
		}
		return nil, fmt.Errorf("%w: %w", ErrSchema, err)
	}
	return newSchema(doc)
}

// YAML returns the schema in the format of ParseSchema.
func (s *Schema) YAML() string {
	b, err := yaml.Marshal(s.doc())
	if err != nil {
		panic("bug: cannot encode schema: " + err.Error())
	}
	return string(b)
}

// Encode returns the stored form of the schema, which is deterministic JSON.
func (s *Schema) Encode() []byte {
	b, err := json.Marshal(s.doc())
	if err != nil {
		panic("bug: cannot encode schema: " + err.Error())
	}
	return b
}

// DecodeSchema is the inverse of Encode.
func DecodeSchema(b []byte) (*Schema, error) {
	var doc schemaDoc
	if err := json.Unmarshal(b, &doc); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSchema, err)
	}
	return newSchema(doc)
}

func (s *Schema) doc() schemaDoc {
	doc := schemaDoc{Version: s.Version}
	for _, v := range s.vertices {
		vd := vertexDoc{Name: v.Name, ID: uint32(v.ID)}
		if v.Dense {
			vd.IDs = "dense"
		}
		for _, m := range v.Metrics {
			vd.Metrics = append(vd.Metrics, s.metricDoc(v, m))
		}
		doc.Vertices = append(doc.Vertices, vd)
	}
	for _, e := range s.edges {
		doc.Edges = append(doc.Edges, edgeDoc{
			Name: e.Name, ID: uint32(e.ID), From: s.VertexTypeName(e.From), To: s.VertexTypeName(e.To),
			Inverse: e.Inverse, Symmetric: e.Symmetric,
		})
	}
	return doc
}

func (s *Schema) metricDoc(v *VertexTypeDef, m *MetricDef) metricDoc {
	md := metricDoc{Name: m.Name, ID: uint32(m.ID)}
	if m.Min != math.MinInt64 {
		md.Min = &m.Min
	}
	if m.Max != math.MaxInt64 {
		md.Max = &m.Max
	}
	for _, d := range s.derived {
		if d.Vertex == v.ID && d.Metric == m.ID {
			md.Derived = &derivedDoc{Sum: s.edgeByID[d.Sum].Name, Over: s.edgeByID[d.Over].Name}
		}
	}
	return md
}
