package graph

// ReadLevel specifies how fresh a read must be. The levels are ordered from cheapest to most expensive.
type ReadLevel uint8

// Read levels.
const (
	MinimizeLatency ReadLevel = iota // may be stale, up to a configured bound
	AtLeastAsFresh                   // reflects everything that the token covers
	Linearizable                     // reflects every acknowledged write
)

// ReadOptions sets the consistency of a read. The token is honored at every level.
type ReadOptions struct {
	Level ReadLevel
	Token *Token // may be nil
	// PreferLeader skips the followers on other nodes, because the token is too new for them.
	PreferLeader bool
}

// ReadVersion describes the state from which one value was read.
type ReadVersion struct {
	Timeline Timeline
	Applied  Position // the value reflects all of its shard's changes up to this position
	Changed  Position // the value reflects no change to its slot after this position
}

// ReadStats counts what a router has done with reads. A read is the part of a call that goes to one node.
type ReadStats struct {
	Merged       uint64 // reads that joined the request of another read
	Hedged       uint64 // slow reads that were also sent to another replica
	HedgesWon    uint64 // hedges whose response was used
	HedgesDenied uint64 // slow reads that the budget did not allow to be hedged
	Behind       uint64 // reads that found a replica behind their consistency token
}
