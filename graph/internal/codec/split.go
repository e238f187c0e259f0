package codec

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
)

const ownersVersion = 1

// EncodeOwners encodes a slot-to-shard map as a version byte, followed by the first slot, shard ID
// and version of each slot range.
func EncodeOwners(o graph.Owners) []byte {
	b := []byte{ownersVersion}
	for _, c := range o {
		b = appendUvarints(b, uint64(c.First), uint64(c.Shard), uint64(c.Version))
	}
	return b
}

// DecodeOwners is the inverse of EncodeOwners.
func DecodeOwners(b []byte) (graph.Owners, error) {
	d := rowDecoder("owners", ownersVersion, b)
	var o graph.Owners
	for len(d.Rest) > 0 {
		c := graph.ShardDescriptor{
			First:   consistency.DecodeSlot(&d),
			Last:    graph.NumSlots - 1,
			Shard:   d.Uint32(),
			Version: d.Uint32(),
		}

		n := len(o)
		outOfOrder := d.Err == nil && n > 0 && o[n-1].First >= c.First
		if outOfOrder || c.Shard >= graph.MaxShards {
			d.Failf("slot ownership table: descriptor of shard %d is out of order or out of range", c.Shard)
		} else if n > 0 {
			o[n-1].Last = c.First - 1
		}
		o = append(o, c)
	}

	if d.Err == nil && (len(o) == 0 || o[0].First != 0) {
		d.Failf("slot ownership table does not cover all slots")
	}
	if d.Err != nil {
		return nil, d.Err
	}

	return o, nil
}

// Lineage identifies the initial shard (Root) and slot range from which a shard descends through
// splits. A split cannot divide the EdgeCounts without reading every list, so both
// halves keep the parent's counts. Base records the counts that a child inherited. Summing the counts
// minus Base over Root and its descendants therefore gives the exact counts.
type Lineage struct {
	Root        uint32
	First, Last graph.Slot
	Base        EdgeCounts
}

const lineageVersion = 2

// Encode returns the encoded row value.
func (l *Lineage) Encode() []byte { return encode(lineageVersion, l) }

// DecodeLineage decodes a row written by Lineage.Encode.
func DecodeLineage(row []byte) (*Lineage, error) { return decodeRow[*Lineage](lineageVersion, row) }

func (l *Lineage) validate() error { return l.Base.validate() }

const splitOriginVersion = 1

// EncodeSplitOrigin returns the encoded row value.
func EncodeSplitOrigin(b graph.SplitOrigin) []byte { return encode(splitOriginVersion, b) }

// DecodeSplitOrigin is the inverse of EncodeSplitOrigin.
func DecodeSplitOrigin(row []byte) (*graph.SplitOrigin, error) {
	return decodeRow[*graph.SplitOrigin](splitOriginVersion, row)
}

// EncodeSetOwners returns the command that merges o into a shard's copy of the slot-to-shard map.
func EncodeSetOwners(o graph.Owners) []byte { return append([]byte{CmdSetOwners}, EncodeOwners(o)...) }

// Split is the command that moves a shard's upper slots to a new shard. At is the first slot that moves.
type Split struct {
	Child uint32
	At    graph.Slot
}

// Encode returns the command encoded for the Raft log.
func (s Split) Encode() []byte { return encode(CmdSplit, s) }
