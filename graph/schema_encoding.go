package graph

import (
	"bytes"
	"encoding/json"
	"fmt"

	"go.yaml.in/yaml/v4"
)

// schemaDoc is the serialized form of a schema. Users write it as YAML, and shards store it as
// JSON. A field that is added to it, or to any type in it, needs the tag "level"; see Schema.FeatureLevel.
type schemaDoc struct {
	// Format is the version of the stored form: the feature level that can decode it. It is omitted at the first level.
	Format uint32 `yaml:"-" json:"format,omitempty" level:"2"`

	Version       uint64        `yaml:"version,omitempty" json:"version,omitempty"`
	NamesSince    uint64        `yaml:"-" json:"names_since,omitempty"`
	DeclaredIn    uint64        `yaml:"-" json:"declared_in,omitempty" level:"2"`
	Cluster       string        `yaml:"-" json:"cluster,omitempty"`
	AwaitsRestore bool          `yaml:"-" json:"awaits_restore,omitempty"`
	RestoredFrom  string        `yaml:"-" json:"restored_from,omitempty"`
	RestoredAt    int64         `yaml:"-" json:"restored_at,omitempty"`
	Retired       []retiredName `yaml:"-" json:"retired,omitempty"`
	LastZoneID    uint16        `yaml:"-" json:"last_zone_id,omitempty" level:"2"`
	TimeZones     []zoneDoc     `yaml:"time_zones,omitempty" json:"time_zones,omitempty" level:"2"`
	Vertices      []vertexDoc   `yaml:"vertices" json:"vertices"`
	Rankings      []rankingDoc  `yaml:"rankings,omitempty" json:"rankings,omitempty"`
	Edges         []edgeDoc     `yaml:"edges" json:"edges"` // last, so that a script can append an edge type
}

type vertexDoc struct {
	Name        string      `yaml:"name" json:"name"`
	RenamedFrom string      `yaml:"renamed_from,omitempty" json:"-"`
	ID          uint32      `yaml:"id" json:"id"`
	IDs         string      `yaml:"ids,omitempty" json:"ids,omitempty"`
	Metrics     []metricDoc `yaml:"metrics,omitempty" json:"metrics,omitempty"`
}

type metricDoc struct {
	Name        string      `yaml:"name" json:"name"`
	RenamedFrom string      `yaml:"renamed_from,omitempty" json:"-"`
	ID          uint32      `yaml:"id" json:"id"`
	Min         *int64      `yaml:"min,omitempty" json:"min,omitempty"`
	Max         *int64      `yaml:"max,omitempty" json:"max,omitempty"`
	Derived     *derivedDoc `yaml:"derived,omitempty" json:"derived,omitempty"`
	Periods     *periodsDoc `yaml:"periods,omitempty,flow" json:"periods,omitempty"`
	Computation computation `yaml:"-" json:"computation,omitempty" level:"2"`
}

type derivedDoc struct {
	Sum     string  `yaml:"sum" json:"sum"`
	Over    string  `yaml:"over" json:"over"`
	Weights Weights `yaml:"weights,omitempty,flow" json:"weights,omitempty"`
}

type edgeDoc struct {
	Name          string            `yaml:"name" json:"name"`
	RenamedFrom   string            `yaml:"renamed_from,omitempty" json:"-"`
	ID            oneOrMore[uint32] `yaml:"id,flow" json:"id"` // one for each element of To
	From          string            `yaml:"from" json:"from"`
	To            oneOrMore[string] `yaml:"to,flow" json:"to"`
	Inverse       string            `yaml:"inverse,omitempty" json:"inverse,omitempty"`
	Symmetric     bool              `yaml:"symmetric,omitempty" json:"symmetric,omitempty"`
	MaxOutDegree  uint64            `yaml:"max_out_degree,omitempty" json:"max_out_degree,omitempty"`
	Labels        LabelMode         `yaml:"labels,omitempty" json:"labels,omitempty"`
	AllowedLabels oneOrMore[string] `yaml:"allowed_labels,omitempty,flow" json:"allowed_labels,omitempty"`
	TTL           string            `yaml:"ttl,omitempty" json:"ttl,omitempty"`
	Conflicts     *conflictsDoc     `yaml:"conflicts,omitempty,flow" json:"conflicts,omitempty"`
	Identity      uint64            `yaml:"-" json:"identity,omitempty"` // the default is the first ID
}

const defaultSchema = `
vertices:
  - name: user
    metrics: [{name: likes_received, derived: {sum: like, over: published}}]
  - name: note
    metrics: [{name: views}, {name: replies}, {name: shares}]
  - name: comment
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: favorite, from: user, to: note, inverse: favorited_by}
  - {name: follow, from: user, to: user, inverse: followed_by}
  - {name: published, from: user, to: note, inverse: published_by}
`

// DefaultSchema returns the schema that is used if none is configured.
func DefaultSchema() *Schema {
	s, err := ParseSchema([]byte(defaultSchema))
	if err != nil {
		panic("bug: invalid default schema: " + err.Error())
	}
	return s
}

// ParseSchema parses and validates the first schema of a new cluster. See ReadSchema.
func ParseSchema(text []byte) (*Schema, error) {
	s, err := ReadSchema(text)
	if err != nil {
		return nil, err
	}
	if err := s.CheckRules(); err != nil {
		return nil, err
	}
	return s, nil
}

// ReadSchema parses a YAML schema that may describe an existing cluster. It leaves the rules for new definitions to
// Successor and CheckRules. Omitted IDs are assigned as they would be in a new cluster. It rejects unknown keys. All
// errors wrap ErrSchema.
func ReadSchema(text []byte) (*Schema, error) {
	doc, err := decodeYAML(text)
	if err != nil {
		return nil, err
	}
	return new(Schema).resolve(doc, 0) // Without a stored zone, the time does not matter.
}

// YAML returns the schema in the format of ParseSchema. Unlike Encode, it omits the record of
// renamed and dropped types.
func (s *Schema) YAML() string {
	b, err := yaml.Marshal(s.doc())
	if err != nil {
		panic("bug: cannot encode schema: " + err.Error())
	}
	return string(b)
}

// Encode returns the stored form of the schema, which is deterministic JSON.
func (s *Schema) Encode() []byte {
	doc := s.doc()
	if level := doc.featureLevel(); level > FirstFeatureLevel {
		doc.Format = level
	}

	b, err := json.Marshal(doc)
	if err != nil {
		panic("bug: cannot encode schema: " + err.Error())
	}
	return b
}

// DecodeSchema is the inverse of Encode. It rejects the options of a newer version, because a bulk load or
// a restore that ignored them would store wrong data.
func DecodeSchema(b []byte) (*Schema, error) {
	var doc schemaDoc
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	err := d.Decode(&doc) // An unknown field does not stop the decoding.
	if doc.Format > CurrentFeatureLevel {
		return nil, schemaErrorf("it needs feature level %d, but this program supports only level %d; upgrade it",
			doc.Format, CurrentFeatureLevel)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSchema, err)
	}
	return newSchema(doc)
}

func (s *Schema) doc() schemaDoc {
	doc := schemaDoc{
		Version:       s.Version,
		NamesSince:    s.namesSince,
		DeclaredIn:    s.declaredIn,
		Cluster:       s.cluster,
		AwaitsRestore: s.AwaitsRestore,
		RestoredFrom:  s.RestoredFrom,
		RestoredAt:    s.RestoredAt,
		Retired:       s.retired,
		LastZoneID:    s.lastZoneID,
		TimeZones:     s.zoneDocs(),
	}

	for _, v := range s.vertices {
		vd := vertexDoc{Name: v.Name, ID: uint32(v.ID), IDs: v.idKind()}
		for _, m := range v.Metrics {
			vd.Metrics = append(vd.Metrics, s.metricDoc(v, m))
		}
		doc.Vertices = append(doc.Vertices, vd)
	}

	for _, e := range s.edges {
		if e != e.variants[0] {
			continue
		}

		ed := edgeDoc{
			Name:         e.Name,
			From:         s.VertexTypeName(e.From),
			Inverse:      e.Inverse,
			Symmetric:    e.Symmetric,
			MaxOutDegree: e.MaxOutDegree,
		}
		ed.setOptions(&e.EdgeOptions)

		for _, v := range e.variants {
			ed.ID = append(ed.ID, uint32(v.ID))
			ed.To = append(ed.To, s.VertexTypeName(v.To))
		}
		if e.identity != uint64(e.ID) {
			ed.Identity = e.identity
		}
		doc.Edges = append(doc.Edges, ed)
	}

	for _, d := range s.rankings {
		doc.Rankings = append(doc.Rankings, d.doc)
	}

	return doc
}

func (s *Schema) metricDoc(v *VertexTypeDef, m *MetricDef) metricDoc {
	md := metricDoc{Name: m.Name, ID: uint32(m.ID), Periods: m.Periods.doc(), Computation: m.computation}
	if m.HasMin() {
		md.Min = &m.Min
	}
	if m.HasMax() {
		md.Max = &m.Max
	}
	for _, d := range s.derived {
		if d.Vertex == v.ID && d.Metric == m.ID {
			md.Derived = &derivedDoc{Sum: d.SumName, Over: s.edgeByID[d.Over].Name, Weights: d.Weights}
		}
	}
	return md
}

// idKind returns the vertex type's "ids" setting as written in a schema file, or "" for the default.
func (d *VertexTypeDef) idKind() string {
	if d.StringIDs {
		return "string"
	}
	return ""
}
