package graph

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrSchemaChanged means that the names in a request were resolved before a rename, a drop or a
// restore. The request had no effect, and can be repeated with the current schema.
var ErrSchemaChanged = errors.New("the schema changed during the request; nothing was changed")

// versionBits is the number of bits of a revision that hold the version.
const versionBits = 48

// Revision orders the schemas of a cluster. It is never 0. Version alone is not enough, because a
// schema change that races with the commit of a restore can get the same version as the restored
// schema, and the restored schema must win.
func (s *Schema) Revision() uint64 { return s.Restores<<versionBits | s.Version }

// CheckRevision returns ErrSchemaChanged if a name or numeric ID in the schema of the given revision
// may mean something else in s. It accepts 0, which stands for a request that uses no names.
func (s *Schema) CheckRevision(revision uint64) error {
	if revision != 0 && revision < s.Restores<<versionBits|s.namesSince {
		return ErrSchemaChanged
	}
	return nil
}

// OlderThan reports whether the schema of the given revision is newer than s.
func (s *Schema) OlderThan(revision uint64) bool { return s.Revision() < revision }

// MissedRestore reports whether the schema of the given revision comes from a later restore than s.
func (s *Schema) MissedRestore(revision uint64) bool { return revision>>versionBits > s.Restores }

type schemaRevisionKey struct{}

// WithSchemaRevision returns a context for writes whose names were resolved with the schema of the
// given revision. A shard rejects them if the revision fails CheckRevision when they are applied.
func WithSchemaRevision(ctx context.Context, revision uint64) context.Context {
	return context.WithValue(ctx, schemaRevisionKey{}, revision)
}

// SchemaRevisionFrom returns the revision that WithSchemaRevision stored in ctx, or 0 if there is none.
func SchemaRevisionFrom(ctx context.Context) uint64 {
	revision, _ := ctx.Value(schemaRevisionKey{}).(uint64)
	return revision
}

// Identity identifies the edge type for as long as it stays in the cluster's schema, under any name.
// Unlike the name and the numeric ID, it is never given to another type, even by a restore. A type
// that was dropped and is brought back by a restore has a new identity.
func (d *EdgeTypeDef) Identity() uint64 { return d.identity }

// EdgeNameByIdentity returns the name of the edge type with the given identity, or "" if there is none.
func (s *Schema) EdgeNameByIdentity(identity uint64) string { return s.edgeNameByIdentity[identity] }

// ClusterID returns the ID of the cluster that s belongs to, or "" for a schema file.
func (s *Schema) ClusterID() string { return s.cluster }

// ForCluster returns s, a schema file, as the first schema of a new cluster.
func (s *Schema) ForCluster(id string) *Schema {
	doc := s.doc()
	doc.Version = 1
	doc.Cluster = id
	for i := range doc.Edges {
		doc.Edges[i].Origin = doc.newOrigin(doc.Edges[i].ID[0])
	}
	return doc.mustBuild()
}

// newOrigin returns the origin of an edge type that is added in doc and has the given first ID.
func (doc *schemaDoc) newOrigin(id uint32) uint64 {
	if doc.Cluster == "" {
		return uint64(id)
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%d/%d/%d", doc.Cluster, doc.Restores, doc.Version, id))
	return binary.BigEndian.Uint64(sum[:])
}

// assignIdentities gives each edge type of doc, the successor of s, the identity that it has in s.
// A type gets a new identity unless it keeps the data of at least one destination type.
func (s *Schema) assignIdentities(doc *schemaDoc) {
	for i := range doc.Edges {
		e := &doc.Edges[i]
		e.Origin = doc.newOrigin(e.ID[0])
		e.Identity = 0
		for _, id := range e.ID {
			if old := s.edgeByID[EdgeType(id)]; old != nil {
				e.Origin = old.origin
				e.Identity = old.identity
			}
		}
	}
}

// Restored returns the schema that a cluster with schema s has after restoring a backup. It has the
// types, settings and numeric IDs of the backup. The rows cannot be converted to the IDs of s
// instead, because changing a row's type ID would change its hash slot.
func (s *Schema) Restored(backup *Schema) *Schema {
	doc := backup.doc()
	doc.Cluster = s.cluster
	doc.Restores = s.Restores + 1
	doc.Version = max(s.Version, backup.Version) + 1
	doc.NamesSince = doc.Version

	identities := map[uint64]uint64{} // by origin
	for _, e := range s.edges {
		identities[e.origin] = e.identity
	}
	for i := range doc.Edges {
		e := &doc.Edges[i]
		identity, ok := identities[backup.edgeByName[e.Name].origin]
		if !ok {
			identity = doc.newOrigin(e.ID[0])
		}
		e.Identity = identity
	}

	return doc.mustBuild()
}

// mustBuild returns the schema for doc, whose types must come from a valid schema.
func (doc *schemaDoc) mustBuild() *Schema {
	s, err := newSchema(*doc)
	if err != nil {
		panic("bug: a valid schema became invalid: " + err.Error())
	}
	return s
}
