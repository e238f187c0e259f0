package graph

import (
	"fmt"
	"slices"
)

// LoadFormat identifies the layout of the rows in the parts of a bulk load. Increment it if the
// format of edge list keys or pages changes, or if package bulk divides the rows into parts
// differently.
const LoadFormat = 3

// MaxUploadPartBytes is the maximum size of UploadPart.Rows. It limits how long staging one part
// delays the shard's other writes.
const MaxUploadPartBytes = 4 << 20

// UploadKind says what an upload does with its rows. A cluster runs at most one upload of each kind.
type UploadKind byte

// The numeric values of the kinds are stored and must not change.
const (
	// UploadRestore fills a new cluster with the data and the schema of a backup.
	//
	// The cluster must have been created with RestorePlaceholder. Its shards are closed until they are
	// released from a committed restore: they serve nothing, and do no background work. The rows can
	// therefore go straight to their final keys. A restore that begins replaces any other that is not
	// prepared yet, and deletes its rows.
	UploadRestore UploadKind = iota + 1

	// UploadLoad fills an empty edge type with prebuilt lists.
	//
	// Until it is released, a shard is locked: it rejects splits, writes of the edge type, and
	// requests to delete or hide vertices that the type can connect. Staging starts once all earlier
	// updates between shards have been delivered. An inverse edge therefore never reaches a list that
	// is incomplete or being deleted. The rows are staged under their final keys, but readers see
	// empty lists until the commit. A recovery that may have lost Raft entries aborts the load in each
	// shard that has no parts.
	UploadLoad
)

// Rejectf returns ErrRestore or ErrLoadRejected with the given reason.
func (k UploadKind) Rejectf(format string, args ...any) error {
	err := ErrLoadRejected
	if k == UploadRestore {
		err = ErrRestore
	}
	return fmt.Errorf("%w: %s", err, fmt.Sprintf(format, args...))
}

// UploadPhase is a shard's progress in an upload. An upload stages rows in all shards and then
// commits them atomically. Restores and bulk loads are uploads; see UploadKind for the differences.
//
// The protocol is a two-phase commit. Each step is an idempotent command in a shard's Raft log, and
// no state is kept elsewhere, so any node can perform or repeat any step. The first shard, which
// owns slot 0, holds the decision.
//
//  1. Begin. The upload becomes active on the first shard and then on the others.
//  2. Stage. The client sends each shard its rows in numbered parts.
//  3. Prepare. When the client commits, the first shard and then the others promise not to abort on
//     their own. A shard that has aborted or lacks parts does not promise.
//  4. Decide. The first shard commits if all shards have promised. It aborts if one has not, or if the
//     client asks for that. The first of these commands in its log wins.
//  5. Finish. The other shards apply the decision. An abort may take many commands.
//  6. Release. The upload becomes inactive on the other shards and then on the first.
//
// These invariants hold unless a shard loses log entries in a recovery from quorum loss:
//
//   - A shard commits only after the first shard has committed. A prepared shard aborts only after
//     the first shard has aborted. All shards therefore reach the same outcome.
//   - No shard is released after a commit before all shards have committed.
//   - The first shard is active and past UploadStaged for as long as any shard is prepared. Its
//     leader performs steps 3 to 6 whenever that is so, which makes the outcome independent of the
//     client.
//   - The IDs of the uploads of one kind increase, so a delayed command cannot affect a later upload
//     or revive an earlier one.
type UploadPhase byte

// The numeric values of the phases are stored and must not change.
const (
	UploadNone      UploadPhase = iota
	UploadWaiting               // a bulk load waits for earlier updates between shards
	UploadStaging               // parts are arriving
	UploadStaged                // all parts have arrived
	UploadPrepared              // the shard waits for the decision
	UploadAborting              // the staged rows are being deleted
	UploadAborted               // the data is unchanged
	UploadCommitted             // the rows are in place
)

func (p UploadPhase) String() string {
	return [...]string{
		"none", "draining", "staging", "staged", "prepared", "aborting", "aborted", "committed",
	}[min(p, UploadCommitted)]
}

// UploadID identifies an upload.
type UploadID struct {
	Kind UploadKind
	ID   uint64 // increases with each upload of the kind
}

// Upload describes a shard's current or last upload of one kind. Its own methods accept a nil
// receiver. It is stored, so the order of its fields must not change.
type Upload struct {
	UploadID
	Phase         UploadPhase
	Active        bool       // the upload has begun, and the shard has not been released
	Types         []EdgeType // IDs of a bulk load's edge type, one for each destination type
	Source        uint64     // identifies the input, so that a client can resume its upload
	Time          int64      // start of the upload in Unix microseconds
	Parts         uint64     // number of staged parts
	Digest        uint64     // UploadPart.Digest of those parts
	LastCommitted uint64     // ID of the last upload that the shard has committed
	NextDiscard   []byte     // key at which an aborting bulk load continues to delete its rows
}

// InProgress reports whether the upload is active.
func (u *Upload) InProgress() bool { return u != nil && u.Active }

// Locks reports whether writes of an edge type must be rejected.
func (u *Upload) Locks(t EdgeType) bool { return u.InProgress() && slices.Contains(u.Types, t) }

// Hides reports whether the stored lists of an edge type may be incomplete and must read as empty.
func (u *Upload) Hides(t EdgeType) bool {
	return u.Locks(t) && u.Phase >= UploadStaging && u.Phase <= UploadAborting
}

// UploadShard is the upload status of one shard.
type UploadShard struct {
	ShardDescriptor
	Upload
	Delivering  bool // other shards may not have applied all updates that the shard sent before a bulk load
	Backfilling bool // derived counters do not include all edges yet
}

// UploadPart is a piece of one shard's rows.
type UploadPart struct {
	Shard  uint32
	Index  uint64 // position among the shard's parts, starting at 0
	Last   bool
	Digest uint64 // hash of the whole input, which keeps parts of different inputs from being mixed
	Rows   []byte // in key order, encoded like a backup block
}
