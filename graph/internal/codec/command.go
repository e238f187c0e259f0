package codec

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// A command in a shard's Raft log is a kind byte followed by the body shown here. The values are
// stored and must never change. An unknown kind stops the replica. The name of a type stands for
// its field encoding.
//
//	vertex  = type | ID
//	counter = 0 [1] | vertex | metric, or 1 [1] | "key"
const (
	CmdInit   byte = 0x01 // see EncodeInit
	CmdMutate byte = 0x02 // n | n × (write ID | mutation); see EncodeMutate
	// repeated (feature level | schema version | from | after | up to | predecessor | base | n | n × "row")
	CmdDeliver       byte = 0x03
	CmdTrim          byte = 0x04 // Trim
	CmdEdit          byte = 0x05 // n | n × (write ID | edit); see EncodeEdits
	CmdExpire        byte = 0x08 // empty, or ExpireSkipEdges [1]
	CmdSetOwners     byte = 0x0a // owners row
	CmdSplit         byte = 0x0b // Split
	CmdRaiseLevel    byte = 0x0c // feature level
	CmdRecover       byte = 0x20 // Recover
	CmdSkip          byte = 0x21 // Skip
	CmdSetRetention  byte = 0x29 // SetRetention
	CmdBackfill      byte = 0x30 // BackfillStep
	CmdMark          byte = 0x31 // MarkCommands
	CmdJobStep       byte = 0x32 // []JobStep
	CmdJobEnd        byte = 0x33 // []JobEnd
	CmdStreamEnd     byte = 0x34 // slot
	CmdPurge         byte = 0x35 // PurgeStep
	CmdBarrier       byte = 0x36 // Barrier
	CmdFanOut        byte = 0x37 // FanOutKey; see EncodeFanOutStep
	CmdUpload        byte = 0x38 // UploadCommand
	CmdTrimPeriods   byte = 0x39 // keys of rows; see EncodeTrimPeriods
	CmdAnnounce      byte = 0x3a // AnnouncementStep
	CmdRepairInverse byte = 0x40 // []graph.EdgeName
	CmdAdjust        byte = 0x41 // Adjustment
	CmdCheckpoint    byte = 0x42 // Checkpoint
	CmdClearList     byte = 0x43 // ClearList
	CmdSetStage      byte = 0x44 // StageChange
	CmdErase         byte = 0x45 // []Erasure
	CmdCorrect       byte = 0x46 // Corrections
	CmdIntern        byte = 0x50 // n | n × (vertex type | hash | "string ID")
	CmdGuard         byte = 0x51 // schema version | another command
	CmdSweepIDs      byte = 0x52 // StringIDSweep

	// countRequestsPrefix never starts a command in the log; see PrependCountRequests.
	countRequestsPrefix byte = 0xfe
)

// ExpireSkipEdges is a CmdExpire body that postpones the expiry of edges. A leader uses it while
// its outbox is backlogged.
const ExpireSkipEdges byte = 1

// ErrUnknownCommand returns the corruption error for an unknown command kind.
func ErrUnknownCommand(kind byte) error {
	return fmt.Errorf("command kind %d is unknown to this version of Liana: %w", kind, kv.ErrCorruption)
}

// Guard returns a command that applies cmd only if the shard's schema accepts the given version (see
// graph.Schema.CheckVersion). Otherwise its result is GuardRejected. Guard may overwrite cmd.
func Guard(version uint64, cmd []byte) []byte {
	if version == 0 {
		return cmd
	}
	var header [1 + binary.MaxVarintLen64]byte
	return slices.Insert(cmd, 0, binary.AppendUvarint(append(header[:0], CmdGuard), version)...)
}

// GuardRejected is the result of a CmdGuard whose command was not applied.
type GuardRejected struct{}

// DecodeGuard decodes the body of a CmdGuard.
func DecodeGuard(b []byte) (version uint64, cmd []byte, err error) {
	version, n := binary.Uvarint(b)
	if n <= 0 || n == len(b) || b[n] == CmdGuard {
		return 0, nil, kv.Corruptionf("guard command of %d bytes is malformed", len(b))
	}
	return version, b[n:], nil
}

// initCommand is the body of a CmdInit.
type initCommand struct {
	Schema []byte
	Shards uint16 // initial number of shards
}

// EncodeInit returns the command that initializes a shard or updates its schema.
func EncodeInit(s *graph.Schema, shards int) []byte {
	return encode(CmdInit, initCommand{s.Encode(), uint16(shards)})
}

// DecodeInit decodes the body of an init command.
func DecodeInit(b []byte) (s *graph.Schema, shards int, err error) {
	c, err := Decode[initCommand](b)
	if err == nil {
		s, err = graph.DecodeSchema(c.Schema)
	}
	if err != nil || c.Shards < 1 || c.Shards > graph.MaxShards {
		return nil, 0, kv.Corruptionf("init command for %d shards is invalid: %v", c.Shards, err)
	}
	return s, int(c.Shards), nil
}
