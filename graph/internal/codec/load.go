package codec

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// LoadOp is a step of a bulk load in one shard.
type LoadOp byte

// Bulk load steps. See graph.LoadPhase for the protocol.
const (
	LoadOpStatus  LoadOp = iota
	LoadOpCheck          // reports whether LoadOpFence would be rejected
	LoadOpFence          // blocks writes of the edge types, which is called fencing
	LoadOpStart          // starts accepting parts
	LoadOpIngest         // ingests one part
	LoadOpCommit         // makes the lists visible
	LoadOpAbort          // deletes the ingested rows of the next few slots
	LoadOpRelease        // removes the fence, so that writes are accepted again
)

// LoadCommand is one step of a bulk load. Retrying it is safe.
//
//	CmdLoad | operation | ID | source | n | n × edge type | part | digest | last [1] | rows
type LoadCommand struct {
	Op     LoadOp
	ID     uint64
	Source uint64           // for LoadOpFence
	Types  []graph.EdgeType // for LoadOpCheck and LoadOpFence
	Part   graph.LoadPart   // for LoadOpIngest; the shard is not encoded
}

// Encode returns the command encoded for the Raft log.
func (c *LoadCommand) Encode() []byte {
	b := appendEdgeTypes(encodeUvarints(CmdLoad, uint64(c.Op), c.ID, c.Source), c.Types)
	return append(wire.AppendBool(appendUvarints(b, c.Part.Index, c.Part.Digest), c.Part.Last), c.Part.Rows...)
}

// DecodeLoadCommand decodes the body of a CmdLoad.
func DecodeLoadCommand(b []byte) (*LoadCommand, error) {
	d := wire.Decoder{Rest: b}
	c := &LoadCommand{Op: LoadOp(d.Byte()), ID: d.Uvarint(), Source: d.Uvarint(), Types: decodeEdgeTypes(&d)}
	c.Part = graph.LoadPart{Index: d.Uvarint(), Digest: d.Uvarint(), Last: d.Byte() != 0}
	c.Part.Rows = d.Rest
	if c.Op > LoadOpRelease {
		d.Failf("bulk load command has unknown operation %d", c.Op)
	}
	return c, d.Err
}

// LoadState is the row that holds a shard's current or last bulk load.
//
//	row  = version [1] | load | fence position | next slot | totals row
//	load = ID | phase | source | time | parts | digest | active [1] | n | n × edge type
type LoadState struct {
	graph.Load
	FencePos uint64     // position of the shard when it was fenced
	NextSlot graph.Slot // first slot whose ingested rows an abort has not deleted yet
	Totals   Totals     // edges in the ingested parts
}

const loadVersion = 1

// Encode returns the encoded row value.
func (s *LoadState) Encode() []byte {
	b := appendUvarints(appendLoad([]byte{loadVersion}, &s.Load), s.FencePos, uint64(s.NextSlot))
	return append(b, s.Totals.Encode()...)
}

// DecodeLoadState decodes a row written by LoadState.Encode.
func DecodeLoadState(row []byte) (s LoadState, err error) {
	d := rowDecoder("bulk load", loadVersion, row)
	s = LoadState{Load: decodeLoad(&d), FencePos: d.Uvarint(), NextSlot: graph.Slot(d.Uint16())}
	if d.Err != nil {
		return s, d.Err
	}
	s.Totals, err = DecodeTotals(d.Rest)
	return s, err
}

// EncodeLoadStatus returns the DeliverResult.Detail of a CmdLoad. It omits the shard's descriptor.
func EncodeLoadStatus(s *graph.LoadShard) []byte {
	return wire.AppendBool(wire.AppendBool(appendLoad(nil, &s.Load), s.Drained), s.Backfilling)
}

// DecodeLoadStatus decodes the result of EncodeLoadStatus into s.
func DecodeLoadStatus(b []byte, s *graph.LoadShard) error {
	d := wire.Decoder{Rest: b}
	s.Load, s.Drained, s.Backfilling = decodeLoad(&d), d.Byte() != 0, d.Byte() != 0
	return d.Finish()
}

// HiddenByLoad reports whether a row belongs to a list that a bulk load has not committed.
func HiddenByLoad(load *graph.Load, key []byte) bool {
	if !load.InProgress() {
		return false
	}
	const localKeySize = 2 + 4 + 1
	if len(key) == localKeySize+HeadSize && key[0] == LocalPrefix>>8 && key[localKeySize-1] == LocalTree {
		key = key[localKeySize:]
	}
	l, _, isList := ParseListKey(key)
	return isList && load.Hides(l.Type)
}

func appendLoad(b []byte, l *graph.Load) []byte {
	b = appendUvarints(b, l.ID, uint64(l.Phase), l.Source, uint64(l.Time), l.Parts, l.Digest)
	return appendEdgeTypes(wire.AppendBool(b, l.Active), l.Types)
}

func decodeLoad(d *wire.Decoder) graph.Load {
	l := graph.Load{
		ID: d.Uvarint(), Phase: graph.LoadPhase(d.Byte()), Source: d.Uvarint(), Time: int64(d.Uvarint()),
		Parts: d.Uvarint(), Digest: d.Uvarint(), Active: d.Byte() != 0, Types: decodeEdgeTypes(d),
	}
	if l.Phase > graph.LoadCommitted {
		d.Failf("bulk load has unknown phase %d", l.Phase)
	}
	return l
}

func appendEdgeTypes(b []byte, types []graph.EdgeType) []byte {
	b = appendUvarints(b, uint64(len(types)))
	for _, t := range types {
		b = appendUvarints(b, uint64(t))
	}
	return b
}

func decodeEdgeTypes(d *wire.Decoder) (types []graph.EdgeType) {
	for range d.Count() {
		types = append(types, graph.EdgeType(d.Uint16()))
	}
	return types
}
