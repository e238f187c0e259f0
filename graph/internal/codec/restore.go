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

const (
	RestoreOpStatus RestoreOp = iota
	RestoreOpBegin            // position (uvarint) | length, schema
	RestoreOpStage            // part (uvarint) last [1] | rows, as in a block of a backup
	RestoreOpClose            //
	RestoreOpSwitch           // moves the next rows
	RestoreOpOpen             //
	RestoreOpAbort            // before it is closed
	RestoreOpReopen           // after that, where another shard has dropped it
)

// RestoreCommand is a step of restore id. Made again, it changes nothing.
//
//	kind [1] operation [1] | id [8] | …
type RestoreCommand struct {
	Op       RestoreOp
	ID       uint64
	Position uint64
	Schema   []byte
	Part     uint64
	Last     bool
	Rows     []byte
}

func (c *RestoreCommand) Encode() []byte {
	b := append(make([]byte, 0, 32+len(c.Schema)+len(c.Rows)), CmdRestore, byte(c.Op))
	b = binary.BigEndian.AppendUint64(b, c.ID)
	switch c.Op {
	case RestoreOpBegin:
		b = wire.AppendBytes(binary.AppendUvarint(b, c.Position), c.Schema)
	case RestoreOpStage:
		b = append(append(binary.AppendUvarint(b, c.Part), BoolByte(c.Last)), c.Rows...)
	}
	return b
}

func DecodeRestoreCommand(b []byte) (c RestoreCommand, err error) {
	if len(b) < 9 || RestoreOp(b[0]) > RestoreOpReopen {
		return c, kv.Corruptionf("restore: %d bytes, or an unknown operation", len(b))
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

// ValidateRestoreRows returns why a shard would stop at rows, on every node, when they move.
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

// AppliesTo reports whether a shard in a phase has the step before it.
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
