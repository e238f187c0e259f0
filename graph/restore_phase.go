package graph

// A restore puts another state in the place of what the shards of a cluster have: all of them
// get it, or none. Each step is a command of a shard's log, so it is on all replicas, and
// nothing is lost with the node that made it.
//
//	staging    rows of the new state come, and lie beside the present one, which serves
//	staged     all of them are here
//	closed     the shard serves nothing; the present state is as it was
//	switching  the rows move to where they belong, some with each command
//	switched   the new state is in place
//	(none)     it serves
//
// A shard that closes votes for the restore, one that drops it votes against, and neither
// takes that back. No shard switches before all have closed, and none serves before all have
// switched (restore_drive.go). So while any shard still has the old state nobody reads a new
// one, and a restore that was broken off ends as all shards together say: there is no other
// record of it.
//
// Streams between shards begin anew, in another epoch: what was on its way when the shards
// closed is refused wherever it comes late. The new state is on a new timeline: tokens and
// cached entries of the old one are refused (CACHE V3). Each timeline follows from the one
// before, so that of two a node knows which came later.

// RestorePhase says how far a restore is in a shard.
type RestorePhase byte

// The phases, in their order.
const (
	RestoreNone RestorePhase = iota
	RestoreStaging
	RestoreStaged
	RestoreClosed
	RestoreSwitching
	RestoreSwitched
	// RestoreEnded is what a shard answers to whom asks for a restore that it serves.
	RestoreEnded
)

func (p RestorePhase) String() string {
	return [...]string{"none", "staging", "staged", "closed", "switching", "switched", "restored"}[min(p, RestoreEnded)]
}

// RestoreShard tells how far a restore is in a shard.
type RestoreShard struct {
	ShardDescriptor
	Phase RestorePhase
	Parts uint64 // taken
}
