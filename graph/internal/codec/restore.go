package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wire"
)

// RestoreOp is a step of a restore in one shard.
type RestoreOp byte

// Restore steps. See graph.RestorePhase for the protocol.
const (
	RestoreOpStatus RestoreOp = iota
	RestoreOpBegin            // starts staging
	RestoreOpStage            // stages rows, encoded like a backup block
	RestoreOpClose            // stops serving and votes to commit
	RestoreOpSwitch           // moves the next staged rows into place
	RestoreOpOpen             // serves the restored data
	RestoreOpAbort            // aborts before the shard has closed
	RestoreOpReopen           // aborts on a closed shard because another shard has aborted
)

// RestoreCommand is one step of a restore. Retrying it is safe.
//
//	CmdRestore | operation [1] | restore ID [8]
//	| position | "schema"       if RestoreOpBegin
//	| part | last [1] | rows    if RestoreOpStage
type RestoreCommand struct {
	Op       RestoreOp
	ID       uint64
	Position uint64
	Schema   []byte
	Part     uint64
	Last     bool
	Rows     []byte
}

// Encode returns the command encoded for the Raft log.
func (c *RestoreCommand) Encode() []byte {
	b := append(make([]byte, 0, 32+len(c.Schema)+len(c.Rows)), CmdRestore, byte(c.Op))
	b = binary.BigEndian.AppendUint64(b, c.ID)
	switch c.Op {
	case RestoreOpBegin:
		b = wire.AppendBytes(binary.AppendUvarint(b, c.Position), c.Schema)
	case RestoreOpStage:
		b = append(wire.AppendBool(binary.AppendUvarint(b, c.Part), c.Last), c.Rows...)
	}
	return b
}

// DecodeRestoreCommand decodes the body of a CmdRestore.
func DecodeRestoreCommand(b []byte) (c RestoreCommand, err error) {
	if len(b) < 9 || RestoreOp(b[0]) > RestoreOpReopen {
		return c, kv.Corruptionf("restore command of %d bytes is truncated or has an unknown operation", len(b))
	}
	c.Op, c.ID = RestoreOp(b[0]), binary.BigEndian.Uint64(b[1:])
	d := wire.Decoder{Rest: b[9:]}
	switch c.Op {
	case RestoreOpBegin:
		c.Position, c.Schema = d.Uvarint(), d.Bytes()
	case RestoreOpStage:
		c.Part, c.Last = d.Uvarint(), d.Byte() != 0
		c.Rows, d.Rest = d.Rest, nil
	}
	return c, d.Finish()
}

// ValidateRestoreRows checks that the vertex state rows and list head pages in rows can be decoded.
// A malformed row would stop every replica when the shard switches to the restored data.
func ValidateRestoreRows(rows []byte) error {
	return backup.EachRow(rows, func(key, value []byte) (err error) {
		if _, ok := ParseMarkKey(key); ok {
			_, err = DecodeMark(value)
		} else if _, page, ok := ParseListKey(key); ok && len(page) == 0 {
			_, err = OpenHead(value)
		}
		return err
	})
}

// AppliesTo reports whether a shard in phase p still needs the step.
func (op RestoreOp) AppliesTo(p graph.RestorePhase) bool {
	switch op {
	case RestoreOpClose:
		return p == graph.RestoreStaged
	case RestoreOpSwitch:
		return p == graph.RestoreClosed || p == graph.RestoreSwitching
	case RestoreOpOpen:
		return p == graph.RestoreSwitched
	case RestoreOpReopen:
		return p == graph.RestoreClosed
	}
	return p == graph.RestoreStaging || p == graph.RestoreStaged
}
