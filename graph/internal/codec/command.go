package codec

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// A command in a shard's Raft log is a kind byte followed by the body shown here. The values are
// stored and must never change. An unknown kind stops the replica.
//
//	vertex  = type | ID
//	counter = 0 [1] | vertex | metric, or 1 [1] | "key"
const (
	CmdInit          byte = 0x01 // timeline [8] | "schema" | initial shard count
	CmdMutate        byte = 0x02 // "request ID" | n | n × mutation (see EncodeMutate)
	CmdDeliver       byte = 0x03 // repeated (schema version | from | epoch | after | up to | predecessor | base | n | n × "row")
	CmdTrim          byte = 0x04 // epoch | up to | n | n × (destination | position)
	CmdEdit          byte = 0x05 // "request ID" | n | n × edit (see EncodeEdits)
	CmdExpire        byte = 0x08 // empty
	CmdSetOwners     byte = 0x0a // owners row
	CmdSplit         byte = 0x0b // child | first slot of the child
	CmdRecover       byte = 0x20 // empty, or RecoverLogIntact [1]
	CmdSkip          byte = 0x21 // from | epoch | cursor | to
	CmdSetRetention  byte = 0x29 // entries | bytes | age in µs
	CmdBackfill      byte = 0x30 // vertex type | metric | edge type | from [12] | to [12]
	CmdMark          byte = 0x31 // operation [1] | vertex
	CmdJobStep       byte = 0x32 // vertex | job | edge type | direction | peer | edges
	CmdJobEnd        byte = 0x33 // vertex | job
	CmdStreamEnd     byte = 0x34 // slot
	CmdPurge         byte = 0x35 // job | "from" | "to" | n | n × "key"
	CmdDrain         byte = 0x36 // position
	CmdRestore       byte = 0x38 // see RestoreCommand
	CmdLoad          byte = 0x39 // see LoadCommand
	CmdRepairInverse byte = 0x40 // n | n × (edge type | src | dst)
	CmdAdjust        byte = 0x41 // "ID" | counter | ±delta | edge type | 4 × ±totals delta
	CmdCheckpoint    byte = 0x42 // ID
	CmdClearList     byte = 0x43 // key of the list head
	CmdIntern        byte = 0x50 // n | n × (vertex type | hash | "string ID")
	CmdGuard         byte = 0x51 // schema revision | another command
)

// RecoverLogIntact is a CmdRecover body that means that the shard's Raft log is complete.
// `lianad recover lists` uses it, because that command changes the stored state without truncating
// the log. The shard replays its unapplied entries at the next start.
const RecoverLogIntact byte = 1

// ErrUnknownCommand returns the corruption error for an unknown command kind.
func ErrUnknownCommand(kind byte) error {
	return fmt.Errorf("command kind %d is unknown to this version of Liana: %w", kind, kv.ErrCorruption)
}

// Guard returns a command that applies cmd only if the shard's schema accepts the given revision (see
// graph.Schema.CheckRevision). Otherwise its result is GuardRejected. Guard may overwrite cmd.
func Guard(revision uint64, cmd []byte) []byte {
	if revision == 0 {
		return cmd
	}
	var header [1 + binary.MaxVarintLen64]byte
	return slices.Insert(cmd, 0, binary.AppendUvarint(append(header[:0], CmdGuard), revision)...)
}

// GuardRejected is the result of a CmdGuard whose command was not applied.
type GuardRejected struct{}

// DecodeGuard decodes the body of a CmdGuard.
func DecodeGuard(b []byte) (revision uint64, cmd []byte, err error) {
	revision, n := binary.Uvarint(b)
	if n <= 0 || n == len(b) || b[n] == CmdGuard {
		return 0, nil, kv.Corruptionf("guard command of %d bytes is malformed", len(b))
	}
	return revision, b[n:], nil
}

// EncodeInit returns the command that initializes a shard or updates its schema.
func EncodeInit(timeline uint64, s *graph.Schema, shards int) []byte {
	b := binary.BigEndian.AppendUint64([]byte{CmdInit}, timeline)
	return binary.AppendUvarint(wire.AppendBytes(b, s.Encode()), uint64(shards))
}

// DecodeInit decodes the body of an init command.
func DecodeInit(b []byte) (timeline uint64, s *graph.Schema, shards int, err error) {
	if len(b) < 8 {
		return 0, nil, 0, kv.Corruptionf("init command is truncated")
	}
	d := wire.Decoder{Rest: b[8:]}
	text := d.Bytes()
	if shards = int(d.Uint32()); shards < 1 || shards > graph.MaxShards {
		d.Failf("init command has an invalid shard count %d", shards)
	}
	if err := d.Finish(); err != nil {
		return 0, nil, 0, err
	}
	s, err = graph.DecodeSchema(text)
	if err != nil {
		return 0, nil, 0, kv.Corruptionf("decoding the schema in an init command: %w", err)
	}
	return binary.BigEndian.Uint64(b), s, shards, nil
}
