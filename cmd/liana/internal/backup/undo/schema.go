package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// schemaFile is a schema in YAML. It passes on the options that an undo does not need to understand.
type schemaFile struct {
	TimeZones declarations `yaml:"time_zones,omitempty"`
	Vertices  declarations `yaml:"vertices"`
	Edges     declarations `yaml:"edges"`
	Rankings  declarations `yaml:"rankings,omitempty"`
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

// schemaWithDropped returns the live schema in YAML, with the declarations that the incident has dropped.
// Those that have been added again stay as they are.
func (u *Undo) schemaWithDropped() (string, error) {
	var old, dropped, live schemaFile
	err := errors.Join(
		yaml.Unmarshal([]byte(u.old.YAML()), &old),
		yaml.Unmarshal([]byte(u.incident.schema.YAML()), &dropped),
		yaml.Unmarshal([]byte(u.live.YAML()), &live))
	if err != nil {
		return "", err
	}

	for _, v := range u.old.VertexTypes() {
		name := u.vertexTypeName(v.ID)
		declared := old.Vertices.find(v.Name)
		if u.incident.schema.VertexTypeDropped(v.ID) {
			live.Vertices.add(name, declared)
		}
		for _, m := range v.Metrics {
			if u.incident.schema.MetricDropped(v.ID, m.ID) {
				live.Vertices.add(name, declared).Metrics.add(m.Name, declared.Metrics.find(m.Name))
			}
		}
	}

	for _, def := range u.droppedEdgeTypes() {
		d := live.Edges.add(u.edgeTypeName(def), old.Edges.find(def.Name))
		d.Options["from"] = u.vertexTypeName(def.From)
		d.Options["to"] = u.destinations(def)
	}

	for _, r := range old.Rankings {
		if dropped.Rankings.find(r.Name) == nil {
			live.Rankings.add(r.Name, r)
		}
	}

	// The periods that come back need the offsets with which they were counted.
	for _, zone := range old.TimeZones {
		if dropped.TimeZones.find(zone.Name) == nil {
			live.TimeZones.add(zone.Name, zone)
		}
	}

	text, err := yaml.Marshal(live)
	return string(text), err
}

// destinations returns the live destination types of an old edge type, followed by the dropped ones.
func (u *Undo) destinations(def *graph.EdgeTypeDef) (names []string) {
	if current, ok := u.live.EdgeType(u.edgeTypeName(def)); ok {
		for _, variant := range current.Variants() {
			names = append(names, u.live.VertexTypeName(variant.To))
		}
	}
	for _, variant := range def.Variants() {
		name := u.vertexTypeName(variant.To)
		if u.incident.schema.EdgeTypeDropped(variant.ID) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func (p *pass) recoverSchema(ctx context.Context) error {
	text, err := p.schemaWithDropped()
	if err != nil {
		return err
	}

	req := &lianav1.PutSchemaRequest{Yaml: text, DryRun: p.preview, IfVersion: p.live.Version}
	resp, err := p.opts.Admin.PutSchema(ctx, req)
	if err != nil {
		return fmt.Errorf("cannot declare the dropped types again; add them with `liana schema put` first: %w", err)
	}
	p.result.SchemaChanges = resp.Changes
	if resp.Pending {
		return errors.New("the types are declared again, but a shard has not confirmed that")
	}
	if p.preview {
		return nil
	}

	if p.live, err = cli.FetchSchema(ctx, p.opts.Admin); err != nil {
		return err
	}
	p.followRedeclaredTypes()
	return nil
}
