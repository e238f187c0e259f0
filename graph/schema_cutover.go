package graph

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"time"
)

// A migration write copies an edge from the database that Liana replaces. A cutover refuses such writes,
// because they would undo the application's own. It is part of the schema, so it is in every shard, backup
// and change archive. It is not part of a schema file, so applying an old file cannot remove it.
//
// The node that receives a migration write calls CheckMigration or CheckAttempt. Its schema may be outdated,
// or the write may be delayed. The write therefore carries a MigrationRevision, which a shard rejects if a
// cutover has changed since. Other writes are not affected.

// ErrCutOver means that a migration write or a step of a cutover conflicts with a cutover.
var ErrCutOver = errors.New("refused by a cutover")

// Cutover is the state of a variant of an edge type that refuses migration writes.
type Cutover struct {
	// Attempt identifies the command that began the cutover. It is never 0.
	Attempt uint64 `json:"attempt"`
	// Time is when the cutover began, in Unix microseconds.
	Time int64 `json:"time"`
	// AuditPosition is set while the application writes to Liana and the edges are still being compared with
	// the old database. Only the command that compares them interprets it.
	AuditPosition string `json:"audit_position,omitempty"`
	// Complete is true once the old database is no longer needed.
	Complete bool `json:"complete,omitempty"`
}

// MaxAuditPosition is the limit on the length of Cutover.AuditPosition, in bytes.
const MaxAuditPosition = 128 << 10

// Switched reports whether Liana may have the only copy of the application's writes. Such a cutover cannot be
// canceled.
func (c Cutover) Switched() bool { return c.Complete || c.AuditPosition != "" }

// Refusal returns the error for a migration write of the named types. It wraps ErrCutOver.
func (c Cutover) Refusal(edgeType, dstType string) error {
	at := time.UnixMicro(c.Time).UTC().Format(time.RFC3339)
	if !c.Switched() {
		return fmt.Errorf("%w: the cutover of %s edges to a %s began at %s; this is expected while its command "+
			"runs; if that was killed, see `liana cutover status --help`", ErrCutOver, edgeType, dstType, at)
	}
	return fmt.Errorf("%w: %s edges to a %s were cut over to Liana at %s, so the old database may no longer "+
		"change them; to return to that database, see `liana cutover revert --help`", ErrCutOver, edgeType, dstType, at)
}

// migrationBit marks the revision of a migration write.
const migrationBit = 1 << 63

// MigrationRevision marks a schema revision as that of a migration write. See Schema.CheckRevision.
func MigrationRevision(revision uint64) uint64 { return revision | migrationBit }

// NewerThan reports whether s is newer than the schema of a revision, which may be a MigrationRevision.
func (s *Schema) NewerThan(revision uint64) bool { return s.Revision() > revision&^migrationBit }

// Cutover returns the cutover of a variant, if it has one.
func (s *Schema) Cutover(t EdgeType) (Cutover, bool) {
	c, ok := s.cutovers[t]
	return c, ok
}

// CheckMigration returns an error that wraps ErrCutOver if a variant refuses migration writes.
func (s *Schema) CheckMigration(t EdgeType) error {
	c, ok := s.cutovers[t]
	if !ok {
		return nil
	}
	def := s.edgeByID[t]
	return c.Refusal(def.Name, s.VertexTypeName(def.To))
}

// CheckAttempt is like CheckMigration for the writes of a cutover itself. It accepts them only while their attempt
// is in progress, because a delayed one would otherwise change edges that a later attempt has compared.
func (s *Schema) CheckAttempt(t EdgeType, attempt uint64) error {
	if c := s.cutovers[t]; c.Attempt != attempt || c.Complete {
		return fmt.Errorf("%w: this cutover of %s edges has been canceled, replaced or completed; "+
			"see `liana cutover status`", ErrCutOver, s.edgeByID[t].Name)
	}
	return nil
}

// WithCutovers returns the successor of s in which some variants have new cutovers. The zero Cutover removes
// one. The result is s if nothing changes.
func (s *Schema) WithCutovers(changes map[EdgeType]Cutover) *Schema {
	doc := s.doc()
	doc.Cutovers = map[EdgeType]Cutover{}
	maps.Copy(doc.Cutovers, s.cutovers)
	maps.Copy(doc.Cutovers, changes)
	doc.Version++
	doc.CutoversSince = doc.Version
	next := doc.mustBuild()
	if maps.Equal(next.cutovers, s.cutovers) {
		return s
	}
	return next
}

// setCutovers adopts the cutovers of doc, except for those of dropped types.
func (s *Schema) setCutovers(doc *schemaDoc) {
	s.cutoversSince = doc.CutoversSince
	s.cutovers = maps.Clone(doc.Cutovers)
	maps.DeleteFunc(s.cutovers, func(t EdgeType, c Cutover) bool { return s.edgeByID[t] == nil || c == Cutover{} })
}

// restoredCutovers returns the cutovers of both s and a backup, by the IDs of the backup. Restoring a moment
// before a cutover does not make the old database current again.
func (s *Schema) restoredCutovers(backup *Schema) map[EdgeType]Cutover {
	all := map[EdgeType]Cutover{}
	for _, e := range backup.edges {
		all[e.ID] = backup.cutovers[e.ID]
		if now := s.edgeByID[e.ID]; now != nil && now.origin == e.origin {
			all[e.ID] = cmp.Or(s.cutovers[e.ID], all[e.ID])
		}
	}
	return all
}
