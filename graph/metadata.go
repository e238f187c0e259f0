package graph

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv"
)

// Metadata is what a node knows about the cluster as a whole: the schema, the timeline, the owners
// of the slots and the key that signs page tokens. Each part only moves forward, so updates may
// come from any source in any order. Metadata is safe for concurrent use.
type Metadata struct {
	schema        atomic.Pointer[Schema]
	owners        atomic.Pointer[Owners]
	timeline      atomic.Uint64
	featureLevel  atomic.Uint32
	firstTimeline Timeline // the timeline before any restore
	pageKey       []byte
	clock         func() time.Time
	checkClock    func() error // may be nil
}

// NewMetadata returns a Metadata that has no schema yet. timeline is the one with which the cluster
// was created. The clock returns the cluster time.
func NewMetadata(timeline Timeline, o Owners, pageKey []byte, clock func() time.Time) *Metadata {
	md := &Metadata{firstTimeline: timeline, pageKey: pageKey, clock: clock}
	md.timeline.Store(uint64(timeline))
	md.owners.Store(&o)
	return md
}

// Schema returns the current schema.
func (md *Metadata) Schema() *Schema { return md.schema.Load() }

// ObserveSchema makes s the node's schema if its revision is higher than the current one. Package
// store then proposes the new schema to the shards that this node leads.
func (md *Metadata) ObserveSchema(s *Schema) {
	for old := md.schema.Load(); old == nil || s.Revision() > old.Revision(); old = md.schema.Load() {
		if md.schema.CompareAndSwap(old, s) {
			return
		}
	}
}

// Timeline returns the ID of the cluster's current history. Restoring a backup changes the ID.
// Every consistency token carries it, so that tokens from before the restore can be rejected.
func (md *Metadata) Timeline() Timeline { return Timeline(md.timeline.Load()) }

// ObserveTimeline sets the node's timeline to timeline if that ID is newer. Each restore
// from a backup creates a new ID.
func (md *Metadata) ObserveTimeline(timeline Timeline) {
	for current := md.timeline.Load(); timeline != Timeline(current) &&
		consistency.TimelineAfter(timeline, Timeline(current)); current = md.timeline.Load() {
		if md.timeline.CompareAndSwap(current, uint64(timeline)) {
			return
		}
	}
}

// CheckTimeline compares t with the node's timeline. It returns nil if they match, the retryable
// ErrNotFresh if t comes from a restore that this node has not learned of yet, and ErrOldTimeline
// otherwise.
func (md *Metadata) CheckTimeline(t Timeline) error {
	switch current := md.Timeline(); {
	case t == current:
		return nil
	case consistency.TimelineAfter(t, current):
		return fmt.Errorf("this node has not yet applied the latest restore from a backup: %w", ErrNotFresh)
	}
	return ErrOldTimeline
}

// RequireTimeline returns the retryable ErrNotFresh unless t equals the node's timeline,
// which changes when a backup is restored.
func (md *Metadata) RequireTimeline(t Timeline) error {
	if t != md.Timeline() {
		return fmt.Errorf("the cluster was restored from a backup during the request: %w", ErrNotFresh)
	}
	return nil
}

// Owners returns the latest slot-to-shard table that this node knows. The caller must not modify it.
func (md *Metadata) Owners() Owners { return *md.owners.Load() }

// ShardOf returns the shard that owns a slot, as far as this node knows. To group the writes of a
// batch, call Owners once instead. A split between two calls of ShardOf would send the writes of one
// vertex to two shards, and the new shard would apply the later ones first.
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
		if !old.OlderThan(descriptors) {
			return nil
		}
		next := old.Merge(descriptors)
		if md.owners.CompareAndSwap(old, &next) {
			return nil
		}
	}
}

// PageKey returns the key that signs pagination tokens.
func (md *Metadata) PageKey() []byte { return md.pageKey }

// NowMicros returns the cluster time in Unix microseconds.
func (md *Metadata) NowMicros() int64 { return md.clock().UnixMicro() }

// SetClockCheck sets the function that reports whether the clock can be trusted yet. Call it before md is shared.
func (md *Metadata) SetClockCheck(check func() error) { md.checkClock = check }

// CheckClock returns a retryable error if NowMicros may be wrong, because the node has just started. Such a node
// leads no shard, so the error matches kv.ErrNotLeader.
func (md *Metadata) CheckClock() error {
	if md.checkClock == nil {
		return nil
	}
	if err := md.checkClock(); err != nil {
		return fmt.Errorf("%w%.0w", err, kv.ErrNotLeader)
	}
	return nil
}
