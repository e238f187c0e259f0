package undo

import (
	"errors"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/graph"
)

// schemaFile is a schema in YAML. It passes on the options that an undo does not need to understand.
type schemaFile struct {
	Vertices declarations `yaml:"vertices"`
	Edges    declarations `yaml:"edges"`
	Rankings declarations `yaml:"rankings,omitempty"`
}

type declaration struct {
	Name    string         `yaml:"name"`
	Metrics declarations   `yaml:"metrics,omitempty"`
	Options map[string]any `yaml:",inline"`
}

type declarations []*declaration

func (ds declarations) find(name string) *declaration {
	for _, d := range ds {
		if d.Name == name {
			return d
		}
	}
	return nil
}

// add returns the declaration with the given name. If there is none, it adds one with the options of old.
func (ds *declarations) add(name string, old *declaration) *declaration {
	d := ds.find(name)
	if d == nil {
		d = &declaration{Name: name, Options: old.Options}
		*ds = append(*ds, d)
	}
	delete(d.Options, "id") // The server matches it by name, or assigns a new ID.
	return d
}

// schemaWithDropped returns the live schema in YAML, with the declarations that the mistake has dropped.
// Those that have been added again stay as they are.
func (s *source) schemaWithDropped() (string, error) {
	var old, dropped, live schemaFile
	err := errors.Join(
		yaml.Unmarshal([]byte(s.old.YAML()), &old),
		yaml.Unmarshal([]byte(s.mistake.schema.YAML()), &dropped),
		yaml.Unmarshal([]byte(s.live.YAML()), &live))
	if err != nil {
		return "", err
	}

	for _, v := range s.old.VertexTypes() {
		name := s.vertexTypeName(v.ID)
		declared := old.Vertices.find(v.Name)
		if s.mistake.schema.VertexTypeDropped(v.ID) {
			live.Vertices.add(name, declared)
		}
		for _, m := range v.Metrics {
			if s.mistake.schema.MetricDropped(v.ID, m.ID) {
				live.Vertices.add(name, declared).Metrics.add(m.Name, declared.Metrics.find(m.Name))
			}
		}
	}

	for _, def := range s.edgeTypes() {
		d := live.Edges.add(s.edgeTypeName(def), old.Edges.find(def.Name))
		d.Options["from"] = s.vertexTypeName(def.From)
		d.Options["to"] = s.destinations(def)
	}

	for _, r := range old.Rankings {
		if dropped.Rankings.find(r.Name) == nil {
			live.Rankings.add(r.Name, r)
		}
	}

	text, err := yaml.Marshal(live)
	return string(text), err
}

// destinations returns the live destination types of an old edge type, followed by the dropped ones.
func (s *source) destinations(def *graph.EdgeTypeDef) (names []string) {
	if current, ok := s.live.EdgeType(s.edgeTypeName(def)); ok {
		for _, variant := range current.Variants() {
			names = append(names, s.live.VertexTypeName(variant.To))
		}
	}
	for _, variant := range def.Variants() {
		name := s.vertexTypeName(variant.To)
		if s.mistake.schema.EdgeTypeDropped(variant.ID) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
