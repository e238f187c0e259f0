package graph

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv"
)

// Metadata is what a node knows about the cluster as a whole: the schema, the owners
// of the slots and the key that signs page tokens. Each part only moves forward, so updates may
// come from any source in any order. Metadata is safe for concurrent use.
type Metadata struct {
	schema       atomic.Pointer[Schema]
	owners       atomic.Pointer[Owners]
	featureLevel atomic.Uint32
	completedAt  atomic.Pointer[time.Time] // when a new schema may last have completed a derived counter
	pageKey      []byte
	clock        func() time.Time
	checkClock   func() error // may be nil
}

// NewMetadata returns a Metadata that has no schema yet. The clock returns the cluster time.
func NewMetadata(o Owners, pageKey []byte, clock func() time.Time) *Metadata {
	md := &Metadata{pageKey: pageKey, clock: clock}
	md.owners.Store(&o)
	return md
}

// Schema returns the current schema.
func (md *Metadata) Schema() *Schema { return md.schema.Load() }

// ObserveSchema makes s the node's schema if its version is higher than the current one. Package
// store then proposes the new schema to the shards that this node leads.
func (md *Metadata) ObserveSchema(s *Schema) {
	for old := md.schema.Load(); old == nil || s.Version > old.Version; old = md.schema.Load() {
		// A version that this node has missed may have had an incomplete counter too.
		if old != nil && (len(old.incomplete) > 0 || s.Version > old.Version+1) {
			md.completedAt.Store(new(time.Now()))
		}
		if md.schema.CompareAndSwap(old, s) {
			return
		}
	}
}

// MayCacheIncomplete reports whether a cache whose entries are at most maxAge old may hold a partial value for one of
// the lookups, because it reads a derived counter that is or recently was incomplete.
func (md *Metadata) MayCacheIncomplete(qs []Lookup, maxAge time.Duration) bool {
	s := md.Schema()
	at := md.completedAt.Load()
	isRecent := at != nil && time.Since(*at) <= maxAge
	if !isRecent && len(s.incomplete) == 0 {
		return false
	}

	return slices.ContainsFunc(qs, func(q Lookup) bool {
		def, ok := s.MetricByID(q.List.Vertex.Type, q.Metric)
		return ok && def.Derived && (isRecent || def.IsIncomplete())
	})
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
