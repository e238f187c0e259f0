package graph

import (
	"fmt"
	"time"
)

// ReadLevel specifies how fresh a read must be. The levels are ordered from cheapest to most expensive.
type ReadLevel uint8

// Read levels.
const (
	MinimizeLatency ReadLevel = iota // may be stale, up to a configured bound
	Linearizable                     // reflects every acknowledged write
)

// ReadOptions sets the consistency of a read. The token is honored at every level. It only adds a requirement, and
// never lets older data pass.
type ReadOptions struct {
	Level ReadLevel
	Token *Token // may be nil
	// PreferLeader skips the followers on other nodes, because the token is too new for them.
	PreferLeader bool
	// MaxStaleness, if not 0, lets a replica that is at most this old serve the level MinimizeLatency. It is
	// a last resort, which applies only if no fresh replica responds.
	MaxStaleness time.Duration
}

// NeedsLeader reports whether neither a follower nor a cache can serve the read. A token that has overflowed no longer
// has the positions against which their data could be checked.
func (ro *ReadOptions) NeedsLeader() bool {
	hasLostPositions := ro.Token != nil && ro.Token.Overflow
	return ro.Level == Linearizable || hasLostPositions
}

const (
	// minMaxStaleness is the lowest ReadOptions.MaxStaleness. A default read can already be this old.
	minMaxStaleness = time.Second
	// MaxStalenessLimit is the highest ReadOptions.MaxStaleness.
	MaxStalenessLimit = 24 * time.Hour
)

// ParseMaxStaleness validates a client's ReadOptions.MaxStaleness, which is given in milliseconds.
func ParseMaxStaleness(field string, millis int64) (time.Duration, error) {
	low, high := minMaxStaleness.Milliseconds(), MaxStalenessLimit.Milliseconds()
	if millis != 0 && (millis < low || millis > high) {
		return 0, Invalidf(field, fmt.Sprintf("0, or %d to %d", low, high), "%d ms is out of range", millis)
	}
	return time.Duration(millis) * time.Millisecond, nil
}

// ReadVersion describes the state from which one value was read.
type ReadVersion struct {
	Applied Position // the value reflects all of its shard's changes up to this position
	Changed Position // the value reflects no change to its slot after this position
}

// A VersionedRow holds the results of several columns for one vertex.
type VersionedRow struct {
	Results []LookupResult
	Version ReadVersion
}

// ReadStats counts what a router has done with reads. A read is the part of a call that goes to one node.
type ReadStats struct {
	Merged       uint64 // calls that joined the batch of another call
	Hedged       uint64 // slow reads that were also sent to another replica
	HedgesWon    uint64 // hedges whose response was used
	HedgesDenied uint64 // slow reads that the budget did not allow to be hedged
	Behind       uint64 // reads that found a replica behind their consistency token
	CrossRegion  uint64 // requests that were sent to another region
}
