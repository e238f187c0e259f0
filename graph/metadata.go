package graph

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph/consistency"
)

// Metadata is what a node knows about the cluster as a whole: the schema, the timeline, the owners
// of the slots and the key that signs page tokens. Each part only moves forward, so updates may
// come from any source in any order. Metadata is safe for concurrent use.
type Metadata struct {
	schema   atomic.Pointer[Schema]
	owners   atomic.Pointer[Owners]
	timeline atomic.Uint64
	pageKey  []byte
	clock    func() time.Time
}

// NewMetadata returns a Metadata that has no schema yet. The clock is used to validate client timestamps.
func NewMetadata(timeline uint64, o Owners, pageKey []byte, clock func() time.Time) *Metadata {
	md := &Metadata{pageKey: pageKey, clock: clock}
	md.timeline.Store(timeline)
	md.owners.Store(&o)
	return md
}

// Schema returns the current schema.
func (md *Metadata) Schema() *Schema { return md.schema.Load() }

// ObserveSchema makes s the node's schema if its version is higher than the current one. Package
// store then proposes the new schema to the shards that this node leads.
func (md *Metadata) ObserveSchema(s *Schema) {
	for old := md.schema.Load(); old == nil || s.Version > old.Version; old = md.schema.Load() {
		if md.schema.CompareAndSwap(old, s) {
			return
		}
	}
}

// Timeline returns the ID of the cluster's current history. Restoring a backup changes the ID.
// Every consistency token carries it, so that tokens from before the restore can be rejected.
func (md *Metadata) Timeline() uint64 { return md.timeline.Load() }

// ObserveTimeline sets the node's cluster history ID to timeline if that ID is newer. Each restore
// from a backup creates a new ID.
func (md *Metadata) ObserveTimeline(timeline uint64) {
	for current := md.timeline.Load(); timeline != current && consistency.TimelineAfter(timeline, current); current = md.timeline.Load() {
		if md.timeline.CompareAndSwap(current, timeline) {
			return
		}
	}
}

// CheckTimeline compares t with the node's cluster history ID (see Timeline). It returns nil if
// they match, the retryable ErrNotFresh if t comes from a restore that this node has not learned of
// yet, and ErrOldTimeline otherwise.
func (md *Metadata) CheckTimeline(t uint64) error {
	switch current := md.Timeline(); {
	case t == current:
		return nil
	case consistency.TimelineAfter(t, current):
		return fmt.Errorf("this node has not yet applied the latest restore from a backup: %w", ErrNotFresh)
	}
	return ErrOldTimeline
}

// RequireTimeline returns the retryable ErrNotFresh unless t equals the node's cluster history ID,
// which changes when a backup is restored.
func (md *Metadata) RequireTimeline(t uint64) error {
	if t != md.Timeline() {
		return fmt.Errorf("the cluster was restored from a backup during the request: %w", ErrNotFresh)
	}
	return nil
}

type timelineKey struct{}

// WithTimeline returns a context whose writes are valid only while the cluster history ID is t.
// Restoring a backup changes the ID, and shard leaders then reject those writes with ErrNotFresh.
func WithTimeline(ctx context.Context, t uint64) context.Context {
	return context.WithValue(ctx, timelineKey{}, t)
}

// TimelineFrom returns the cluster history ID that WithTimeline stored in ctx, or 0 if there is none.
func TimelineFrom(ctx context.Context) uint64 {
	t, _ := ctx.Value(timelineKey{}).(uint64)
	return t
}

type schemaVersionKey struct{}

// WithSchemaVersion returns a context for writes whose type IDs come from the given schema version.
// If a backup restore has replaced that schema, shard leaders reject the writes with ErrNotFresh.
// WithTimeline alone does not catch all such writes, because a node can learn of a restore before
// it receives the restored schema.
func WithSchemaVersion(ctx context.Context, version uint64) context.Context {
	return context.WithValue(ctx, schemaVersionKey{}, version)
}

// SchemaVersionFrom returns the schema version that WithSchemaVersion stored in ctx, or 0 if there is none.
func SchemaVersionFrom(ctx context.Context) uint64 {
	version, _ := ctx.Value(schemaVersionKey{}).(uint64)
	return version
}

// RequireCurrentIDs checks the values that WithTimeline and WithSchemaVersion stored in ctx. It
// returns the retryable ErrNotFresh if a backup restore has made either one obsolete.
func (md *Metadata) RequireCurrentIDs(ctx context.Context) error {
	if s := md.Schema(); s != nil && s.ReplacedAt != 0 {
		if version := SchemaVersionFrom(ctx); version != 0 && version < s.ReplacedAt {
			return fmt.Errorf("a restore replaced the schema during the request: %w", ErrNotFresh)
		}
	}
	if t := TimelineFrom(ctx); t != 0 {
		return md.RequireTimeline(t)
	}
	return nil
}

// Owners returns the latest slot-to-shard table that this node knows. The caller must not modify it.
func (md *Metadata) Owners() Owners { return *md.owners.Load() }

// ShardOf returns the shard that owns a slot, as far as this node knows.
func (md *Metadata) ShardOf(s Slot) uint32 { return md.owners.Load().OfSlot(s).Shard }

// ObserveOwners merges o into the node's slot-to-shard table. Unlike ObserveDescriptors, it returns
// no error, because o comes from a shard's state and is already validated.
func (md *Metadata) ObserveOwners(o Owners) {
	_ = md.ObserveDescriptors(o) // The descriptors were validated when they were decoded.
}

// ObserveDescriptors merges descriptors into the node's slot-to-shard table and ignores outdated
// ones. It returns an error if a descriptor is out of range.
func (md *Metadata) ObserveDescriptors(descriptors []ShardDescriptor) error {
	if err := validateDescriptors(descriptors); err != nil {
		return err
	}
	for {
		old := md.owners.Load()
		next := old.Merge(descriptors)
		if len(next) == len(*old) && &next[0] == &(*old)[0] || md.owners.CompareAndSwap(old, &next) {
			return nil
		}
	}
}

// PageKey returns the key that signs pagination tokens.
func (md *Metadata) PageKey() []byte { return md.pageKey }

// NowMicros returns the node's clock in Unix microseconds.
func (md *Metadata) NowMicros() int64 { return md.clock().UnixMicro() }
