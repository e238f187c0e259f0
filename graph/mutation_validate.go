package graph

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
)

// NormalizeMutations validates mutations in place. It orders the endpoints of symmetric edges so
// that Src is the smaller ID, and clears the fields that a delete or a partial update ignores.
func (md *Metadata) NormalizeMutations(s *Schema, ms []Mutation) error {
	v, err := md.NewWriteValidator(s)
	if err != nil {
		return err
	}
	return validateWrites("mutations", len(ms), func(i int) *WriteID { return &ms[i].ID },
		func(i int, field func(string) string) error { return v.normalizeMutation(field, &ms[i]) })
}

// normalizeMutation validates and normalizes one mutation.
func (v WriteValidator) normalizeMutation(field func(string) string, m *Mutation) error {
	def, ok := v.schema.EdgeTypeByID(m.Type)
	if !ok {
		return Invalidf(field("type"), "an edge type declared in the schema", "unknown edge type %d", m.Type)
	}
	if err := ValidateID(field("src_id"), m.Src); err != nil {
		return err
	}
	if err := ValidateID(field("dst_id"), m.Dst); err != nil {
		return err
	}

	if def.Symmetric {
		if m.Src == m.Dst {
			return Invalidf(field("dst_id"), "an ID other than src_id",
				"symmetric edge type %s cannot connect a vertex to itself", def.Name)
		}
		if m.Src > m.Dst {
			m.Src, m.Dst = m.Dst, m.Src
			m.Conditions = slices.Clone(m.Conditions)
			for i := range m.Conditions {
				m.Conditions[i].Reverse = !m.Conditions[i].Reverse
			}
		}
	}

	// Another node may have encoded the attributes. In the log, unknown ones would stop every replica.
	if err := edgelist.CheckAttributes(m.Props); err != nil {
		return Invalidf(field("properties"), "attributes that this version supports", "%v", err)
	}

	switch m.Op {
	case OpAdd, OpUpdate, OpUpsert, OpToggle:
	case OpDelete:
		m.Props = edgelist.Attributes{Labels: edgelist.ParseAttributes(m.Props).Labels}.Encode()
		if def.ConflictWindow == 0 {
			m.Time = 0
		}
	default:
		return Invalidf(field("op"), "ADD, DELETE, UPDATE or UPSERT", "unknown operation %d", m.Op)
	}

	if err := normalizePartialUpdate(field, m); err != nil {
		return err
	}

	if err := v.validateEventTime(field("time"), m.Time, m.Single); err != nil {
		return err
	}
	if err := validateAttributes(field, def, m); err != nil {
		return err
	}
	if err := validateConflicts(field, def, m); err != nil {
		return err
	}
	if err := v.schema.validateConditions(field, def, m); err != nil {
		return err
	}
	return v.schema.validateEdgeQuota(field, def, m)
}

// normalizePartialUpdate validates m.Keep, and clears the fields that it names.
func normalizePartialUpdate(field func(string) string, m *Mutation) error {
	switch {
	case m.Keep == 0:
		return nil
	case m.Op != OpUpdate || m.Keep >= AllEdgeFields:
		return Invalidf(field("update_mask"), "one or more fields of an edge, and only with UPDATE",
			"operation %d cannot keep the fields %#x", m.Op, m.Keep)
	}

	a := edgelist.ParseAttributes(m.Props)
	if m.Keep.Has(FieldTime) {
		m.Time = 0
	}
	if m.Keep.Has(FieldProperties) {
		a.Data = nil
	}
	if m.Keep.Has(FieldLabels) {
		a.Labels = nil
	}
	if m.Keep.Has(FieldExpiry) {
		a.ExpireAt = 0
	}
	m.Props = a.Encode()
	return nil
}

// ValidateAttributes checks the labels, expiry and properties of an add with the given time and Props.
func (d *EdgeTypeDef) ValidateAttributes(edgeTime int64, props []byte) error {
	add := Mutation{Op: OpAdd, Time: edgeTime, Props: props}
	return validateAttributes(relativeField, d, &add)
}

// validateAttributes checks the labels, expiry and properties of m against its edge type.
func validateAttributes(field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	a := edgelist.ParseAttributes(m.Props)
	switch size := AttributesSize(a); {
	case size > MaxProps:
		return propsSizeError(field("properties"), size)
	case a.ExpireAt != 0 && a.ExpireAt <= m.Time:
		return Invalidf(field("expire_at"), "a time after the edge's time", "%d is not after %d", a.ExpireAt, m.Time)
	case len(a.Labels) == 0:
	case def.Labels == NoLabels:
		return Invalidf(field("labels"), "none", "edge type %q has no labels; "+
			"declare `labels: one` or `labels: many` in the schema", def.Name)
	case len(a.Labels) > 1 && (def.Labels == OneLabel || m.Op == OpToggle):
		return Invalidf(field("labels"), "one label in a toggle or with `labels: one`", "got %d labels", len(a.Labels))
	case m.Op == OpAdd: // The shard checks other writes, because they may keep or remove a stored label.
		if i := def.IndexUnknownLabel(a.Labels, nil); i >= 0 {
			return def.UnknownLabelError(field("labels"), a.Labels[i])
		}
	}
	return nil
}

// validateConflicts rejects the writes whose result would depend on the order of arrival, if the edge type
// resolves conflicts by time.
func validateConflicts(field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	var name, what string
	switch {
	case def.ConflictWindow == 0:
		return nil
	case m.Op == OpUpdate:
		return Invalidf(field("type"), "plain adds and deletes",
			"edge type %q resolves conflicts by time, so an update could bring back a deleted edge; "+
				"to write the whole edge whether or not it exists, use an add", def.Name)
	case m.Op == OpToggle:
		name = "type"
		what = "a toggle"
	case m.Quota != nil:
		name = "quota"
		what = "a quota"
	case len(m.Conditions) > 0:
		name = "conditions"
		what = "a condition"
	case m.Op == OpDelete && len(m.Props) > 0:
		name = "labels"
		what = "a delete with a label"
	default:
		return nil
	}

	return Invalidf(field(name), "plain adds and deletes",
		"edge type %q resolves conflicts by time, but the result of %s depends on the order of arrival", def.Name, what)
}

// validateConditions checks that the edge of each condition can connect the vertices of m.
func (s *Schema) validateConditions(field func(string) string, def *EdgeTypeDef, m *Mutation) error {
	if len(m.Conditions) > MaxConditions {
		return Invalidf(field("conditions"), fmt.Sprintf("at most %d", MaxConditions), "got %d", len(m.Conditions))
	}
	for _, c := range m.Conditions {
		from, to := def.From, def.To
		if c.Reverse {
			from, to = to, from
		}
		if other, ok := s.EdgeTypeByID(c.Type); !ok || other.From != from || other.To != to {
			return Invalidf(field("conditions"), "edge types that connect the same vertex types",
				"edge type %d does not lead from %s to %s", c.Type, s.VertexTypeName(from), s.VertexTypeName(to))
		}
	}
	return nil
}
