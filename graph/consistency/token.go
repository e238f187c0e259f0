// Package consistency encodes and merges consistency tokens. Clients treat tokens as opaque text.
//
// In the encoding, fields without a size in bytes are uvarints:
//
//	base64url( version [1] | flags [1] | cluster tag [8] | n | n × (slot, position)
//	           | n | n × (source shard, position, destination slot)
//	           | n | n × (first slot minus that of the previous floor, position)
//	           | schema version, if a flag says so | epoch number and ID [8], if a flag says so
//	           | CRC-32C [4] )
//
// A client may send several tokens, joined with ".". The list "." is the empty token. If
// the list contains "~", the client has omitted some tokens, and the result has the strictest requirements.
package consistency

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
)

const (
	// MaxSlots limits the length of Token.Seen and of Token.Pending.
	MaxSlots = 32
	// MaxTextBytes limits an encoded token, so that it fits in a cookie.
	MaxTextBytes = 1000
	// MaxJoinedBytes limits a list of joined tokens.
	MaxJoinedBytes = 4096

	// numSlots duplicates kv.NumSlots, so that this package does not depend on package kv.
	numSlots = 4096
)

// Slot is a hash slot: 0 to 4,095.
type Slot uint16

// A Position numbers the changes of a shard in the order in which they were applied. It is not a Raft
// index. Positions increase but may have gaps, and they are comparable only within one cluster.
type Position uint64

// Timeline returns the timeline of p in a shard's history.
func (p Position) Timeline(h timeline.History) timeline.ID { return h.At(uint64(p)) }

// A ClusterTag is the short form of a cluster ID that tokens and cache keys carry. Another cluster may use the
// same positions for different changes, even if it was restored from a backup of this one.
type ClusterTag uint64

// TagOf returns the tag of the cluster with the given ID.
func TagOf(clusterID string) ClusterTag {
	sum := sha256.Sum256([]byte(clusterID))
	return ClusterTag(binary.BigEndian.Uint64(sum[:]))
}

// Token is a decoded consistency token. It lists the latest position that a client has seen for each
// slot, and the inverse edges that were still pending when the client's writes returned. A read with
// the token reflects all of those changes.
type Token struct {
	// Cluster and Epoch are those of the node that returned the token to a client. Tokens between nodes need neither.
	Cluster ClusterTag
	Epoch   epoch.Epoch
	// SchemaVersion is the oldest schema with which a read may resolve its names, or 0 for any schema.
	SchemaVersion uint64
	// Overflow is set if an entry was dropped because Seen or Pending was full. It is unknown which
	// slot lost an entry, so every read with this token must be linearizable.
	Overflow bool
	// Undelivered is set if a write returned before the destination's shard stored the inverse edge.
	// If Overflow is set too, a read must wait until its shard has applied all updates that other
	// shards have queued for it.
	Undelivered bool
	Seen        []SlotPosition
	Pending     []PendingInverse
	// Floors holds older positions in compact form, as one upper bound per slot range, sorted
	// by slot. Tokens share this slice, so it must not be modified in place.
	Floors []Floor
}

// SlotPosition pairs a hash slot with a position in the change log of the shard
// that owns the slot. In a Token, it means that reads of Slot must reflect all changes up to Position.
type SlotPosition struct {
	Slot     Slot
	Position Position
}

// PendingInverse records that shard Src has yet to deliver an inverse edge to slot Dst. Reads of
// Dst must wait until its shard has applied Src's updates up to position Position. The entry
// stays valid if either shard splits: Src keeps its undelivered updates, and a new owner of Dst
// inherits the record of received updates.
type PendingInverse struct {
	Src      uint32
	Position Position
	Dst      Slot
}

// Observe records that the client has seen the changes of slot up to position pos. It sets
// Overflow if the token has no room for another slot.
func (t *Token) Observe(slot Slot, pos Position) {
	for i := range t.Seen {
		if t.Seen[i].Slot == slot {
			t.Seen[i].Position = max(t.Seen[i].Position, pos)
			return
		}
	}
	if len(t.Seen) >= MaxSlots {
		t.Overflow = true
		return
	}
	t.Seen = append(t.Seen, SlotPosition{slot, pos})
}

// AddPending records a pending inverse edge. It sets Overflow if the token is full.
func (t *Token) AddPending(p PendingInverse) {
	for i := range t.Pending {
		if t.Pending[i].Src == p.Src && t.Pending[i].Dst == p.Dst {
			t.Pending[i].Position = max(t.Pending[i].Position, p.Position)
			return
		}
	}
	if len(t.Pending) >= MaxSlots {
		t.Overflow = true
		return
	}
	t.Pending = append(t.Pending, p)
}

// Position returns the position that reads of slot must reflect, or 0 if the token
// does not list the slot.
func (t *Token) Position(slot Slot) Position {
	for i := range t.Seen {
		if t.Seen[i].Slot == slot {
			return t.Seen[i].Position
		}
	}
	return 0
}

// A Requirement is what a token demands of the data in a range of slots. The zero value demands nothing.
type Requirement struct {
	// Position is a change that the data must reflect. The shard has that change, so a replica may wait for it.
	Position Position
	// Floor is like Position, but the shard may never reach it. See the type Floor.
	Floor Position
	// Pending is true if the data must include an inverse edge from another shard; see Token.Pending.
	Pending bool
	// Linearizable is true if the token has lost track of its positions; see Token.Overflow.
	Linearizable bool
}

// Requirement returns what t demands of the slots from first to last. t may be nil.
func (t *Token) Requirement(first, last Slot) Requirement {
	if t == nil {
		return Requirement{}
	}

	r := Requirement{Floor: t.Floor(first), Linearizable: t.Overflow}
	inRange := func(s Slot) bool { return first <= s && s <= last }
	for _, s := range t.Seen {
		if inRange(s.Slot) {
			r.Position = max(r.Position, s.Position)
		}
	}
	for _, p := range t.Pending {
		r.Pending = r.Pending || inRange(p.Dst)
	}
	for i := 0; first < last && i < len(t.Floors); i++ {
		if f := t.Floors[i]; inRange(f.First) {
			r.Floor = max(r.Floor, f.Position)
		}
	}
	return r
}

// IsPositional reports whether a position can prove that data meets r. If not, only a replica of the shard can.
func (r Requirement) IsPositional() bool { return !r.Pending && !r.Linearizable }

// MetAt reports whether data that reflects all changes up to pos certainly meets r.
func (r Requirement) MetAt(pos Position) bool {
	return r.IsPositional() && max(r.Position, r.Floor) <= pos
}

// IsEmpty reports whether t is nil or places no requirement on reads.
func (t *Token) IsEmpty() bool {
	if t == nil {
		return true
	}
	return !t.Overflow && len(t.Seen)+len(t.Pending)+len(t.Floors) == 0
}

// Merge adds the read requirements of another token, which may be nil, to t.
func (t *Token) Merge(other *Token) {
	if other == nil {
		return
	}

	// A recovery may have lost the schema version of an earlier epoch.
	if !t.Epoch.After(other.Epoch) {
		t.SchemaVersion = max(t.SchemaVersion, other.SchemaVersion)
	}
	switch {
	case other.Epoch.After(t.Epoch):
		t.Epoch = other.Epoch
		t.SchemaVersion = other.SchemaVersion
	case other.Epoch.Conflicts(t.Epoch):
		t.Epoch.ID = 0 // Neither side has all changes, so the result conflicts with both.
	}

	t.Overflow = t.Overflow || other.Overflow
	t.Undelivered = t.Undelivered || other.Undelivered
	t.Floors = maxFloors(t.Floors, other.Floors)

	if len(t.Seen)+len(other.Seen) > MaxSlots {
		t.Seen = slices.DeleteFunc(t.Seen, t.belowFloor)
	}
	for _, s := range other.Seen {
		if len(t.Seen) < MaxSlots || !t.belowFloor(s) {
			t.Observe(s.Slot, s.Position)
		}
	}

	for _, p := range other.Pending {
		t.AddPending(p)
	}
}

// belowFloor reports whether s is redundant because t.Floors already requires at least s.Position for its slot.
func (t *Token) belowFloor(s SlotPosition) bool {
	return len(t.Floors) > 0 && s.Position <= t.Floor(s.Slot)
}
