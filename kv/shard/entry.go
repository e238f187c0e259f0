package shard

import (
	"encoding/binary"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// These limits are part of the entry format. The decoder rejects entries that exceed them.
const (
	// MaxCommandBytes is the maximum size of a command. It leaves room for a gRPC message of the
	// default maximum size, 4 MiB.
	MaxCommandBytes = 8 << 20
	// MaxEntryCommands is the maximum number of commands in one entry.
	MaxEntryCommands = 4096
)

// targetEntryBytes limits the size of the commands that a leader combines in one entry. A larger command gets an
// entry of its own.
const targetEntryBytes = 1 << 20

const entryVersion = 1

type entryKind byte

const (
	kindCommands entryKind = 1
	kindOpenTerm entryKind = 2
	kindTick     entryKind = 3
	kindRewind   entryKind = 4 // sets the log time back; may have commands
)

// logEntry is the decoded payload of a Raft command entry.
type logEntry struct {
	kind entryKind
	// term is the Raft term in which the entry's timestamps were assigned. It differs from the term
	// in which the entry was appended if the replica lost and regained leadership in between. The
	// inTerm field is then invalid, because it counts from the start of the earlier term.
	term     uint64
	wall     int64 // log time, in µs since the Unix epoch
	inTerm   int64 // µs since the leader started its term
	commands [][]byte
}

func (e logEntry) encodedSize() int {
	n := 2 + 4*binary.MaxVarintLen64
	for _, c := range e.commands {
		n += binary.MaxVarintLen32 + len(c)
	}
	return n
}

func (e logEntry) encode() []byte {
	b := make([]byte, 0, e.encodedSize())
	b = append(b, entryVersion, byte(e.kind))
	b = binary.AppendUvarint(b, e.term)
	b = binary.AppendUvarint(b, uint64(e.wall))
	b = binary.AppendUvarint(b, uint64(e.inTerm))
	b = binary.AppendUvarint(b, uint64(len(e.commands)))
	for _, c := range e.commands {
		b = wire.AppendBytes(b, c)
	}
	return b
}

// decodeEntry decodes a log entry. The commands in the result share memory with b.
func decodeEntry(b []byte) (logEntry, error) {
	if len(b) < 2 || b[0] != entryVersion {
		return logEntry{}, kv.Corruptionf("log entry of %d bytes has an unknown version", len(b))
	}

	e := logEntry{kind: entryKind(b[1])}
	d := wire.Decoder{Rest: b[2:]}
	e.term = d.Uvarint()
	wall := d.Uvarint()
	inTerm := d.Uvarint()
	count := d.Uvarint()
	e.wall = int64(wall)
	e.inTerm = int64(inTerm)

	switch {
	case d.Err != nil || max(wall, inTerm) > maxMicroseconds:
		return logEntry{}, kv.Corruptionf("log entry of %d bytes has an invalid header", len(b))
	case e.kind == kindCommands && (count < 1 || count > MaxEntryCommands),
		(e.kind == kindOpenTerm || e.kind == kindTick) && count != 0,
		e.kind == kindRewind && count > MaxEntryCommands,
		e.kind < kindCommands || e.kind > kindRewind:
		return logEntry{}, kv.Corruptionf("log entry of kind %d cannot have %d commands", e.kind, count)
	}

	if count > 0 {
		e.commands = make([][]byte, 0, count)
	}
	for range count {
		c := d.Bytes()
		if len(c) > MaxCommandBytes {
			return logEntry{}, kv.Corruptionf("log entry has an oversized command of %d bytes", len(c))
		}
		e.commands = append(e.commands, c)
	}
	if d.Finish() != nil {
		return logEntry{}, kv.Corruptionf("log entry of %d bytes has invalid command lengths", len(b))
	}

	return e, nil
}
