package codec

import (
	"bytes"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// Purge is a shard's progress in deleting the rows of dropped types. It is immutable once shared.
//
//	version [1] | job | since | "next"
type Purge struct {
	Job   uint64 // position at which the purge started
	Since uint64 // the drops up to this schema version have been purged before
	Next  []byte // all smaller keys have been visited
}

const purgeVersion = 1

// Encode returns the encoded row value.
func (p *Purge) Encode() []byte {
	return wire.AppendBytes(appendUvarints([]byte{purgeVersion}, p.Job, p.Since), p.Next)
}

// DecodePurge decodes a row written by Purge.Encode.
func DecodePurge(row []byte) (*Purge, error) {
	d := rowDecoder("purge", purgeVersion, row)
	p := &Purge{Job: d.Uvarint(), Since: d.Uvarint(), Next: bytes.Clone(d.Bytes())}
	return p, d.Finish()
}

// PurgeStep is the command that deletes data whose definition was dropped from the schema. It
// covers the keys in [From, To).
type PurgeStep struct {
	Job      uint64
	From, To []byte
	Keys     [][]byte // rows that hold dropped data; the key of a list's head stands for all its pages
}

// Encode returns the command encoded for the Raft log.
func (s PurgeStep) Encode() []byte {
	b := wire.AppendBytes(wire.AppendBytes(encodeUvarints(CmdPurge, s.Job), s.From), s.To)
	b = appendUvarints(b, uint64(len(s.Keys)))
	for _, key := range s.Keys {
		b = wire.AppendBytes(b, key)
	}
	return b
}

// DecodePurgeStep decodes the body of a CmdPurge. The result aliases b.
func DecodePurgeStep(b []byte) (PurgeStep, error) {
	d := wire.Decoder{Rest: b}
	s := PurgeStep{Job: d.Uvarint(), From: d.Bytes(), To: d.Bytes()}
	for range d.Count() {
		s.Keys = append(s.Keys, d.Bytes())
	}
	return s, d.Finish()
}

// VertexOfKey returns the vertex to which a data row belongs, or false if it belongs to none.
func VertexOfKey(key []byte) (graph.Vertex, bool) {
	if len(key) <= len(VertexPrefix{}) || binary.BigEndian.Uint16(key[2:]) > graph.MaxTypeID {
		return ParseMarkKey(key)
	}
	return graph.Vertex{Type: graph.VertexType(binary.BigEndian.Uint16(key[2:])), ID: binary.BigEndian.Uint64(key[4:])}, true
}
