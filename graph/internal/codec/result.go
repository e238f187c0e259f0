package codec

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// Postponed is the result of a command that was not applied, because earlier commands have used up the work budget
// of its log entry. The proposer must submit it again.
type Postponed struct{}

// ExpireResult is the result of CmdExpire.
type ExpireResult struct {
	More  bool // the command reached one of its work limits
	Edges bool // it reached the limit for edges
}

// StreamPosition is a position in the stream of outbox records that is sent to or received
// from Shard.
type StreamPosition struct {
	Shard    uint32
	Position graph.Position
}

// DeliverResult is the result of a command sent by another shard or node. Cursor is the position
// up to which the receiver has applied the sender's records. Rejected, if not empty, says
// why the command, or the part of a delivery after Cursor, was not applied.
//
// Cursor covers only the slots that the receiver owns. A receiver that has been split therefore sets
// Owners in the first result of every CmdDeliver.
type DeliverResult struct {
	Cursor   graph.Position
	Rejected string
	Owners   graph.Owners // set if the sender's slot owners may be out of date
	Detail   []byte       // for CmdUpload, see EncodeUploadStatus; for CmdDeliver, see AddCount
	// Changes holds the position of the last change to slots that the delivery has records for. Each position
	// covers the slot's records up to Cursor. Only results for other nodes have them, and any slot may be missing.
	Changes []graph.SlotPosition
}

// DeliverResults converts the state machine's result to a slice, for a command that came from
// another shard or node. A CmdDeliver has one result per delivery. Any other command has a single
// result.
func DeliverResults(result any) []DeliverResult {
	if r, ok := result.(DeliverResult); ok {
		return []DeliverResult{r}
	}
	results, _ := result.([]DeliverResult)
	return results
}

// EncodeDeliverResults encodes each result as cursor | "rejected" | "owners" | "detail" | count |
// repeated (slot | position).
func EncodeDeliverResults(results ...DeliverResult) (b []byte) {
	for _, r := range results {
		var owners []byte
		if r.Owners != nil {
			owners = EncodeOwners(r.Owners)
		}
		b = wire.AppendBytes(wire.AppendBytes(binary.AppendUvarint(b, uint64(r.Cursor)), r.Rejected), owners)
		b = appendUvarints(wire.AppendBytes(b, r.Detail), uint64(len(r.Changes)))
		for _, c := range r.Changes {
			b = appendUvarints(b, uint64(c.Slot), uint64(c.Position))
		}
	}
	return b
}

// DecodeDeliverResults is the inverse of EncodeDeliverResults. It requires at least one result.
func DecodeDeliverResults(b []byte) (results []DeliverResult, err error) {
	for d := (wire.Decoder{Rest: b}); len(d.Rest) > 0 || results == nil; {
		r := DeliverResult{Cursor: graph.Position(d.Uvarint()), Rejected: string(d.Bytes())}
		owners := d.Bytes()
		r.Detail = append(r.Detail, d.Bytes()...)
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			c := graph.SlotPosition{Slot: graph.Slot(d.Uvarint()), Position: graph.Position(d.Uvarint())}
			r.Changes = append(r.Changes, c)
		}
		if err = d.Err; err == nil && len(owners) > 0 {
			r.Owners, err = DecodeOwners(owners)
		}
		if err != nil {
			return nil, fmt.Errorf("decoding delivery result: %w", err)
		}
		results = append(results, r)
	}
	return results, nil
}

// MarkResult is the result of a MarkCommand. Rejected is nil if the requested change is complete or in progress.
type MarkResult struct {
	Job      graph.VertexJob
	NotOwned bool // the shard does not own the vertex, or does not know its type
	Rejected error
}

// SplitResult is the result of CmdSplit. Rejected is empty if the split happened now or earlier.
type SplitResult struct{ Rejected string }
