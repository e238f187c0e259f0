package store

import (
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// readRequirements describes how fresh the views of one read must be. Its methods only compute the
// requirements; readTxn waits for them.
type readRequirements struct {
	level  graph.ReadLevel
	tokens []*graph.Token
	// maxStaleness is graph.ReadOptions.MaxStaleness.
	maxStaleness time.Duration
	// minPosition is the minimum shard position to read at, even if no token requires it.
	minPosition graph.Position
	// awaitAllInverses is set if a consistency token had no room to list its undelivered inverse edges. Each
	// shard being read must then first apply all updates that other shards have queued for it.
	awaitAllInverses bool
	// floorsWaived lists the shards that were passed to waiveFloors.
	floorsWaived []uint32
}

// init sets the requirements from the arguments of newReadTxn.
func (q *readRequirements) init(opts graph.ReadOptions, firstPage *graph.Token) {
	q.level = opts.Level
	q.maxStaleness = opts.MaxStaleness
	for _, t := range [...]*graph.Token{opts.Token, firstPage} {
		if t == nil {
			continue
		}

		q.tokens = append(q.tokens, t)
		if t.Overflow {
			q.level = graph.Linearizable
			q.awaitAllInverses = q.awaitAllInverses || t.Undelivered
		}
	}
}

// reset removes all requirements and keeps the buffer of tokens.
func (q *readRequirements) reset() {
	clear(q.tokens)
	*q = readRequirements{tokens: q.tokens[:0]}
}

// freshness returns what the shard must have applied before a read of slot satisfies the tokens:
// a position in its own change log, and any required updates from other shards.
func (q *readRequirements) freshness(id uint32, slot graph.Slot) view.Freshness {
	f := view.Freshness{Position: q.minPosition}
	for _, t := range q.tokens {
		f.Position = max(f.Position, t.Requirement(slot, slot).Position)
		for _, p := range t.Pending {
			switch {
			case p.Dst != slot:
			case p.Src == id:
				f.Position = max(f.Position, p.Position)
			default:
				f.Incoming = append(f.Incoming, codec.StreamPosition{Shard: p.Src, Position: p.Position})
			}
		}
	}
	return f
}

// floor returns the highest floor that a token has for slot, which belongs to shard id. It returns 0
// if ReadIndex makes the floor redundant, because the read is linearizable or has already called it.
func (q *readRequirements) floor(id uint32, slot graph.Slot) graph.Position {
	var floor graph.Position
	for _, t := range q.tokens {
		floor = max(floor, t.Requirement(slot, slot).Floor)
	}
	if floor == 0 || q.level == graph.Linearizable || slices.Contains(q.floorsWaived, id) {
		return 0
	}
	return floor
}

// waiveFloors records that ReadIndex has succeeded on a shard during the read. Its replica then has
// everything that the client can have seen, even if it is behind a floor.
func (q *readRequirements) waiveFloors(id uint32) {
	q.floorsWaived = append(q.floorsWaived, id)
}

// tokensMetBy reports whether v is recent enough for the tokens in every slot that it owns.
func (q *readRequirements) tokensMetBy(v *view.View) bool {
	own := v.Descriptor
	for _, t := range q.tokens {
		if own == nil {
			return false
		}

		required := t.Requirement(own.First, own.Last)
		required.Linearizable = false // q.level already accounts for this.
		if !required.MetAt(v.Position) {
			return false
		}
	}
	return true
}
