package codec

import (
	"github.com/lianadb/liana/graph"
)

// RecoveryGap is how many positions a shard skips when it is recovered from a single
// replica. Other shards may have applied records that this replica lost, and would drop new records
// with the same numbers as duplicates.
const RecoveryGap = 1 << 40

// Recover is the first command that a shard applies after it may have lost the end of its log.
type Recover struct {
	// ClusterEpoch is the number of the epoch that the recovery starts, or 0 if it starts none.
	ClusterEpoch uint32
	// FirstUncertain is the first position that may come from an entry that was never committed. It is 0 if all
	// entries are known to be committed. Cursors holds what the shard had received before that position.
	FirstUncertain graph.Position
	Cursors        []StreamPosition
}

// Encode returns the encoded command.
func (r Recover) Encode() []byte { return encode(CmdRecover, r) }

// EncodeRecover returns a Recover for a shard whose entries are all committed.
func EncodeRecover(clusterEpoch uint32) []byte { return Recover{ClusterEpoch: clusterEpoch}.Encode() }

// A RepairStage says what remains to be done until a shard agrees with the others again.
type RepairStage uint8

// The values are stored.
const (
	NoRepair RepairStage = iota
	// RepairFromLogs means that the change logs name everything that may be wrong. The shard's edge totals, and
	// what it has added to derived counters, match its own lists.
	RepairFromLogs
	// RepairByCheck means that only a check of all data can find what is wrong.
	RepairByCheck
	// RepairEnding means that the shard is repaired, but that the repair of others may still need its Loss.
	RepairEnding
)

// Recoveries records how lost data has affected a shard. Copies share the slices, which are never modified.
type Recoveries struct {
	Count        uint64 // recoveries of this shard
	ClusterEpoch uint32 // of the last recovery that started one
	Stage        RepairStage
	// Incident increases whenever the work of a repair in progress may have become incomplete. It is greater than
	// the shard's position at that moment.
	Incident uint64
	Loss     Loss
}

// NeedsRepair reports whether the shard may disagree with the others.
func (r *Recoveries) NeedsRepair() bool { return r.Stage != NoRepair }

// RepairsFromLogs reports whether the shard takes part in a repair that needs no check.
func (r *Recoveries) RepairsFromLogs() bool {
	return r.Stage == RepairFromLogs || r.Stage == RepairEnding
}

// MayHaveLostStringIDs reports whether a repair deletes the edges of the shard's vertices that have no string ID. At
// other times, a missing ID is damage, and its edges are worth more than it is.
func (r *Recoveries) MayHaveLostStringIDs() bool { return r.Count > 0 && r.NeedsRepair() }

// Loss is what a shard knows about the outbox records that a recovery has lost at one of their two ends.
type Loss struct {
	// FirstLost is the first position at which other shards may have records that the shard itself lacks, or 0 if
	// it was not recovered. Cursors holds the last position that it had received from each shard by then.
	FirstLost graph.Position
	Cursors   []StreamPosition
	// Received holds, for each recovered shard, the last position from before that recovery that this shard has
	// applied. The sender may have lost the records from its FirstLost up to that position.
	Received []StreamPosition
	// Skipped holds the records that this shard has lost, and that their senders could not send again.
	Skipped []Skip
	// Corrected is the last derived counter that a Correction has changed, or zero.
	Corrected graph.CounterRef
}

const recoveriesVersion = 4

// Encode returns the encoded row value.
func (r Recoveries) Encode() []byte { return encode(recoveriesVersion, r) }

// DecodeRecoveries decodes a row written by Recoveries.Encode.
func DecodeRecoveries(row []byte) (Recoveries, error) {
	return decodeRow[Recoveries](recoveriesVersion, row)
}
