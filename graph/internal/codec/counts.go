package codec

import (
	"iter"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// PrependCountRequests returns a message that holds cmd, a CmdDeliver, and asks the receiving node for the
// lengths of some lists. Each request identifies a record of cmd by its sender and position. The receiver
// proposes only cmd, so its followers count nothing. Without requests, the message is just cmd.
//
//	message = countRequestsPrefix [1] | n | n × (shard | position) | command
func PrependCountRequests(cmd []byte, requests []StreamPosition) []byte {
	if len(requests) == 0 {
		return cmd
	}
	b := appendUvarints([]byte{countRequestsPrefix}, uint64(len(requests)))
	for _, r := range requests {
		b = appendUvarints(b, uint64(r.Shard), uint64(r.Position))
	}
	return append(b, cmd...)
}

// SplitCountRequests is the inverse of PrependCountRequests.
func SplitCountRequests(message []byte) (cmd []byte, requests []StreamPosition, err error) {
	if len(message) == 0 || message[0] != countRequestsPrefix {
		return message, nil, nil
	}
	d := wire.Decoder{Rest: message[1:]}
	for n := d.Count(); n > 0 && d.Err == nil; n-- {
		requests = append(requests, StreamPosition{Shard: d.Uint32(), Position: graph.Position(d.Uvarint())})
	}
	return d.Rest, requests, d.Err
}

// AddCount answers the count request for the record at pos by appending position | length to r.Detail. The
// length must include all records up to r.Cursor.
func (r *DeliverResult) AddCount(pos graph.Position, length uint64) {
	r.Detail = appendUvarints(r.Detail, uint64(pos), length)
}

// Counts yields the arguments of each call of AddCount. It stops at malformed data, because a sender must
// cope with missing counts anyway.
func (r *DeliverResult) Counts() iter.Seq2[graph.Position, uint64] {
	return func(yield func(graph.Position, uint64) bool) {
		for d := (wire.Decoder{Rest: r.Detail}); len(d.Rest) > 0; {
			pos := graph.Position(d.Uvarint())
			length := d.Uvarint()
			if d.Err != nil || !yield(pos, length) {
				return
			}
		}
	}
}
