package codec

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// IncrementResult answers an increment command, one for each item.
type IncrementResult struct {
	Items []counter.Result
}

// SetResult answers a set command. Outcome 0 is a refusal by schema or slot.
type SetResult struct{ Outcome counter.Outcome }

// RemoveResult answers a remove command.
type RemoveResult struct{ Existed, Rejected bool }

// MutateResult answers a mutate command. waits holds, for each shard that keeps an
// inverse of one of the mutations, the last position given on the stream to
// it: a BOTH write waits for these, whether or not it changed anything (RULES B4).
type MutateResult struct {
	Outcomes      []graph.Outcome
	InverseShards []uint32 // shard of the inverse of each
	Waits         []StreamPosition
}

type StreamPosition struct {
	Shard uint32
	Pos   uint64
}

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

// DeliverResult answers a deliver command. Refused says why nothing was applied
// ("" where it was, or had been before); the cursor says where to go on.
type DeliverResult struct {
	Cursor   uint64
	Rejected string
	Owners   graph.Owners // of slots, where the sender does not know them
}

// Encode is: cursor (uvarint) | length, why it was refused | owners, if any.
func (r DeliverResult) Encode() []byte {
	b := wire.AppendBytes(binary.AppendUvarint(nil, r.Cursor), r.Rejected)
	if r.Owners != nil {
		b = append(b, EncodeOwners(r.Owners)...)
	}
	return b
}

func DecodeDeliverResult(b []byte) (DeliverResult, error) {
	d := wire.Decoder{Rest: b}
	r := DeliverResult{Cursor: d.Uvarint(), Rejected: string(d.Bytes())}
	err := d.Err
	if err == nil && len(d.Rest) > 0 {
		r.Owners, err = DecodeOwners(d.Rest)
	}
	if err != nil {
		return r, fmt.Errorf("answer to a delivery: %w", err)
	}
	return r, nil
}

// EditsResult answers an edit command, one for each edit. Outcome 0 is a refusal by schema
// or slot.
type EditsResult struct{ Items []counter.EditResult }

// MarkResult answers a mark command. Refused is why nothing was changed, nil where
// the vertex is, or is becoming, what was asked for.
type MarkResult struct {
	Job      graph.VertexJob
	NotOwned bool // the shard does not own the vertex, or does not know its type
	Rejected error
}

// SplitResult answers a split command. Refused says why nothing is split ("" where it
// is, or was before).
type SplitResult struct{ Rejected string }
