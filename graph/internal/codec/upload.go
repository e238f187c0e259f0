package codec

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// UploadOp is a step of an upload in one shard.
type UploadOp byte

// These are the steps of an upload. See graph.UploadPhase for the protocol.
const (
	UploadOpStatus  UploadOp = iota
	UploadOpCheck            // reports whether the shard's data and schema allow the upload
	UploadOpBegin            // makes the upload active
	UploadOpStart            // ends the waiting phase
	UploadOpStage            // stages one part
	UploadOpPrepare          // promises not to abort
	UploadOpCommit           // commits
	UploadOpAbort            // aborts, or starts to do so
	UploadOpRelease          // makes the upload inactive
	UploadOpDiscard          // deletes some rows of a bulk load that is aborting
)

// UploadCommand is one step of an upload. Retrying it is safe. Its result is a DeliverResult whose
// Detail is the shard's graph.UploadShard.
type UploadCommand struct {
	Op UploadOp
	graph.UploadID

	// These fields are for UploadOpCheck and UploadOpBegin.
	Source   uint64
	Types    []graph.EdgeType // for a bulk load
	Position graph.Position   // for a restore: the highest position in the backup
	Schema   []byte           // for a restore: the schema to install with the rows
	// FeatureLevel is the highest level whose formats the rows may use. UploadOpBegin raises the shard to it.
	FeatureLevel uint32

	Part  graph.UploadPart // for UploadOpStage
	Until []byte           // for UploadOpDiscard: the key before which it stops
}

// Encode returns the command encoded for the Raft log.
func (c UploadCommand) Encode() []byte { return encode(CmdUpload, c) }

func (c UploadCommand) validate() error {
	knownKind := c.Kind == graph.UploadRestore || c.Kind == graph.UploadLoad
	if c.Op > UploadOpDiscard || !knownKind {
		return kv.Corruptionf("upload command has an unknown operation %d or kind %d", c.Op, c.Kind)
	}
	return nil
}

// IsUploadPart reports whether the valid command cmd stages rows.
func IsUploadPart(cmd []byte) bool {
	const opOffset = 2 // Op follows the command's kind and its number of fields.
	return cmd[0] == CmdUpload && UploadOp(cmd[opOffset]) == UploadOpStage
}

// EncodeUploadStatus returns the DeliverResult.Detail of a CmdUpload. Decode is its inverse.
func EncodeUploadStatus(s graph.UploadShard) []byte { return encode(0, s)[1:] }

// UploadState is the row that holds a shard's current or last upload of one kind.
type UploadState struct {
	graph.Upload
	Schema []byte // for a restore: the schema to install at the commit
	Load   LoadProgress
}

// LoadProgress is the part of an UploadState that only bulk loads use.
type LoadProgress struct {
	LockPosition graph.Position // the shard's position when the load locked it
	Totals       EdgeCounts     // edges in the staged parts
}

const uploadVersion = 5

// Encode returns the encoded row value.
func (s UploadState) Encode() []byte { return encode(uploadVersion, s) }

// DecodeUploadState decodes a row written by UploadState.Encode.
func DecodeUploadState(row []byte) (UploadState, error) {
	return decodeRow[UploadState](uploadVersion, row)
}

func (s UploadState) validate() error {
	if s.Phase > graph.UploadCommitted {
		return kv.Corruptionf("the stored upload has an unknown phase %d", s.Phase)
	}
	return s.Load.Totals.validate()
}

// HiddenByLoad reports whether a row belongs to edges that a bulk load has not committed.
func HiddenByLoad(load *graph.Upload, key []byte) bool {
	if !load.InProgress() {
		return false
	}
	if x, ok := ParseEdgeExpiryKey(key); ok {
		return load.Hides(x.List.Type)
	}
	l, _, isList := ParseListKey(key)
	return isList && load.Hides(l.Type)
}
