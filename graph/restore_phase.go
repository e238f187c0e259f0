package graph

// RestorePhase is a shard's progress in a restore, which atomically replaces the data of all shards.
//
// A restore is a two-phase commit whose steps are commands in the shards' Raft logs. A shard either
// votes to commit, by closing itself to clients, or aborts. It cannot change its vote. No shard
// switches to the restored data until all have closed, and none serves clients until all have
// switched, so clients never see a mix of old and new data. The shards' phases are enough to decide
// whether an interrupted restore commits or aborts.
//
// A restore increments the epoch number on the updates that shards send to each other, so that
// updates sent before the restore are rejected. It also changes the cluster history ID (timeline),
// which invalidates old consistency tokens and cache entries.
type RestorePhase byte

// Restore phases, in order.
const (
	RestoreNone      RestorePhase = iota
	RestoreStaging                // new rows are arriving; the old data is still served
	RestoreStaged                 // all new rows have arrived
	RestoreClosed                 // the shard serves nothing; the old data is intact
	RestoreSwitching              // the new rows are being moved into place
	RestoreSwitched               // the new data is in place
	RestoreEnded                  // the shard serves the restored data
)

func (p RestorePhase) String() string {
	return [...]string{"none", "staging", "staged", "closed", "switching", "switched", "restored"}[min(p, RestoreEnded)]
}

// RestoreShard is the restore status of one shard.
type RestoreShard struct {
	ShardDescriptor
	Phase RestorePhase
	Parts uint64 // number of parts staged so far
}
