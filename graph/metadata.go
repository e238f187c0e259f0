package graph

import (
	"sync/atomic"
	"time"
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

// NewMetadata returns metadata without a schema. The clock is used to validate client timestamps.
func NewMetadata(timeline uint64, o Owners, pageKey []byte, clock func() time.Time) *Metadata {
	md := &Metadata{pageKey: pageKey, clock: clock}
	md.timeline.Store(timeline)
	md.owners.Store(&o)
	return md
}

// Owners returns the latest known owners of all slots. The caller must not modify them.
func (md *Metadata) Owners() Owners { return *md.owners.Load() }

// PageKey returns the key that signs page tokens.
func (md *Metadata) PageKey() []byte { return md.pageKey }
