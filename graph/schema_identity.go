package graph

import (
	"context"
	"errors"
)

// ErrSchemaChanged means that the names in a request were resolved before a rename or a drop.
// The request had no effect, and can be repeated with the current schema.
var ErrSchemaChanged = errors.New("the schema changed during the request; nothing was changed")

// CheckVersion returns ErrSchemaChanged if a name or numeric ID in the schema of the given version
// may mean something else in s. It accepts 0, which stands for a request that uses no names.
func (s *Schema) CheckVersion(version uint64) error {
	if version != 0 && version < s.namesSince {
		return ErrSchemaChanged
	}
	return nil
}

// OlderThan reports whether the schema of the given version is newer than s.
func (s *Schema) OlderThan(version uint64) bool { return s.Version < version }

type schemaVersionKey struct{}

// WithSchemaVersion returns a context for writes whose names were resolved with the schema of the
// given version. A shard rejects them if the version fails CheckVersion when they are applied.
func WithSchemaVersion(ctx context.Context, version uint64) context.Context {
	return context.WithValue(ctx, schemaVersionKey{}, version)
}

// SchemaVersionFrom returns the version that WithSchemaVersion stored in ctx, or 0 if there is none.
func SchemaVersionFrom(ctx context.Context) uint64 {
	version, _ := ctx.Value(schemaVersionKey{}).(uint64)
	return version
}

// Identity identifies the edge type for as long as it stays in the cluster's schema, under any name.
// Unlike the name and the numeric ID, it is never given to another type.
func (d *EdgeTypeDef) Identity() uint64 { return d.identity }

// EdgeNameByIdentity returns the name of the edge type with the given identity, or "" if there is none.
func (s *Schema) EdgeNameByIdentity(identity uint64) string { return s.edgeNameByIdentity[identity] }

// ClusterID returns the ID of the cluster that s belongs to, or "" for a schema file.
func (s *Schema) ClusterID() string { return s.cluster }

// ForCluster returns s, a schema file or RestorePlaceholder, as the first schema of a new cluster.
func (s *Schema) ForCluster(id string) *Schema {
	doc := s.doc()
	doc.Version = 1
	doc.Cluster = id
	return doc.mustBuild()
}

// RestorePlaceholder returns the schema with which a cluster is created for a restore.
//
// The shards stay closed while they have it. The commit of the restore replaces it with the result of Restored,
// which then reaches the catalog and all nodes like any other new version.
func RestorePlaceholder() *Schema {
	doc := DefaultSchema().doc()
	doc.AwaitsRestore = true
	return doc.mustBuild()
}

// Restored returns the successor of s, a RestorePlaceholder, after the restore of a backup with the given schema. It
// has all types, settings and numeric IDs of the backup. now is in Unix microseconds.
func (s *Schema) Restored(backup *Schema, now int64) *Schema {
	doc := backup.doc()
	doc.Cluster = s.cluster
	doc.RestoredFrom = backup.cluster
	doc.RestoredAt = now
	doc.Version++
	doc.NamesSince = doc.Version
	doc.DeclaredIn = 0
	return doc.mustBuild()
}

// assignIdentities gives each edge type of doc, the successor of s, the identity that it has in s.
// A type gets a new identity unless it keeps the data of at least one destination type.
func (s *Schema) assignIdentities(doc *schemaDoc) {
	const typeIDBits = 16
	for i := range doc.Edges {
		e := &doc.Edges[i]
		e.Identity = doc.Version<<typeIDBits | uint64(e.ID[0])
		for _, id := range e.ID {
			if old := s.edgeByID[EdgeType(id)]; old != nil {
				e.Identity = old.identity
			}
		}
	}
}

// mustBuild returns the schema for doc, whose types must come from a valid schema.
func (doc *schemaDoc) mustBuild() *Schema {
	s, err := newSchema(*doc)
	if err != nil {
		panic("bug: a valid schema became invalid: " + err.Error())
	}
	return s
}
