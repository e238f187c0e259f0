package codec

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// IncrementResult is the result of CmdIncrement.
type IncrementResult struct {
	Items []counter.Result
}

// ExpireResult is the result of CmdExpire. More is set if the command reached its work limit.
type ExpireResult struct{ More bool }

// MutateResult is the result of CmdMutate. For each other shard in InverseShards, Waits holds the
// sequence number of the last record queued for that shard. In WaitBoth mode, even a no-op write
// waits until those records are acknowledged, because an earlier, identical write may not have
// delivered its inverse edge yet.
type MutateResult struct {
	Effects       []MutationEffect
	InverseShards []uint32 // for each mutation, the shard that stores the inverse edge
	Waits         []StreamPosition
}

// StreamPosition is a sequence number in the stream of outbox records that is sent to or received
// from Shard.
type StreamPosition struct {
	Shard uint32
	Pos   uint64
}

// AddWait records that the write must wait until the given shard has acknowledged outbox position pos.
func (r *MutateResult) AddWait(to uint32, pos uint64) {
	if pos == 0 {
		return
	}
	for i := range r.Waits {
		if r.Waits[i].Shard == to {
			r.Waits[i].Pos = max(r.Waits[i].Pos, pos)
			return
		}
	}
	r.Waits = append(r.Waits, StreamPosition{to, pos})
}

// DeliverResult is the result of a command sent by another shard or node. Cursor is the sequence
// number up to which the receiver has applied the sender's records. Rejected, if not empty, says
// why nothing was applied.
type DeliverResult struct {
	Cursor   uint64
	Rejected string
	Owners   graph.Owners // set if the sender's slot owners are out of date
}

// Encode returns Cursor as a varint, followed by Rejected with a length prefix, and by Owners if it
// is non-nil.
func (r DeliverResult) Encode() []byte {
	b := wire.AppendBytes(binary.AppendUvarint(nil, r.Cursor), r.Rejected)
	if r.Owners != nil {
		b = append(b, EncodeOwners(r.Owners)...)
	}
	return b
}

// DecodeDeliverResult is the inverse of DeliverResult.Encode.
func DecodeDeliverResult(b []byte) (DeliverResult, error) {
	d := wire.Decoder{Rest: b}
	r := DeliverResult{Cursor: d.Uvarint(), Rejected: string(d.Bytes())}
	err := d.Err
	if err == nil && len(d.Rest) > 0 {
		r.Owners, err = DecodeOwners(d.Rest)
	}
	if err != nil {
		return r, fmt.Errorf("decoding delivery result: %w", err)
	}
	return r, nil
}

// EditsResult is the result of CmdEdit. An item's outcome is 0 if the shard does not own the
// counter or the schema forbids the edit.
type EditsResult struct{ Items []counter.EditResult }

// MarkResult is the result of CmdMark, which deletes, hides or unhides a vertex. Rejected is nil if
// the requested change is complete or in progress.
type MarkResult struct {
	Job      graph.VertexJob
	NotOwned bool // the shard does not own the vertex, or does not know its type
	Rejected error
}

// SplitResult is the result of CmdSplit. Rejected is empty if the split happened now or earlier.
type SplitResult struct{ Rejected string }
