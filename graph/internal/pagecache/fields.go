package pagecache

import (
	"slices"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// A field is the place of one kind of count, such as the number of a note's likes. A kind gets its place when it
// is first read, and keeps it. The schema limits the number of kinds.
type field struct {
	kind  uint64       // see Key
	group *countsGroup // nil if the kind has never been cached
	index int          // in the records of the group
	label string       // only for a kind from Cache.LabelKey
}

// countsGroup holds the tables for up to maxFields counts of one vertex type. Most types need only one group.
type countsGroup [graph.NumSlots]atomic.Pointer[countsTable]

// table returns the table that has the field for a slot, or nil.
func (f field) table(slot graph.Slot) *countsTable {
	if f.group == nil {
		return nil
	}
	return f.group[slot].Load()
}

// allFields returns the fields in the order in which they were added. The caller must not modify them.
func (c *Cache) allFields() []field {
	if fields := c.fields.Load(); fields != nil {
		return *fields
	}
	return nil
}

func (c *Cache) findField(kind uint64) field {
	for _, f := range c.allFields() {
		if f.kind == kind {
			return f
		}
	}
	return field{kind: kind}
}

// addField returns the field of a kind, which it adds if necessary.
func (c *Cache) addField(kind uint64) field {
	if f := c.findField(kind); f.group != nil {
		return f
	}

	c.fieldsMu.Lock()
	defer c.fieldsMu.Unlock()
	return c.addFieldLocked(field{kind: kind})
}

// addFieldLocked gives a field its place, unless its kind has one. c.fieldsMu must be held.
func (c *Cache) addFieldLocked(added field) field {
	for _, f := range c.allFields() {
		switch {
		case f.kind == added.kind:
			return f
		case vertexTypeOf(f.kind) == vertexTypeOf(added.kind):
			added.group = f.group
			added.index = f.index + 1
		}
	}
	if added.group == nil || added.index == maxFields {
		added.group = new(countsGroup)
		added.index = 0
	}

	fields := append(slices.Clone(c.allFields()), added)
	c.fields.Store(&fields)
	return added
}

// kindsOf returns the kinds of a group's fields, by index.
func (c *Cache) kindsOf(group *countsGroup) []uint64 {
	kinds := make([]uint64, 0, maxFields)
	for _, f := range c.allFields() {
		if f.group == group {
			kinds = append(kinds, f.kind)
		}
	}
	return kinds
}
