package outbox

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// maxCounts limits the counts that one command requests. The receiver may have to read each from its disk
// before it responds.
const maxCounts = 64

// A listCount holds the latest length that the receiver has reported for a list.
type listCount struct {
	requests int // number of open CountRequests
	length   uint64
	cursor   graph.Position // the length includes the stream's records up to this position
	delivery uint64         // number of the delivery that returned the length, or 0
}

// A CountRequest asks a receiver on another node for the length of a list. While it is open, each delivery
// with a record for the list returns the length. Other lists are not counted, because an add usually does
// not read its list. The request exists only in the leader's memory.
type CountRequest struct {
	stream *Stream
	list   graph.ListKey
	after  uint64 // number of the last delivery that was built before the request
}

// RequestCount opens a CountRequest. A writer calls it before it proposes its write, and must close the result.
func (s *Stream) RequestCount(list graph.ListKey) *CountRequest {
	s.dest.mu.Lock()
	defer s.dest.mu.Unlock()
	if s.counts == nil {
		s.counts = map[graph.ListKey]*listCount{}
	}
	if s.counts[list] == nil {
		s.counts[list] = new(listCount)
	}
	s.counts[list].requests++
	return &CountRequest{stream: s, list: list, after: s.deliveries}
}

// Count returns a length that includes the stream's records up to position pos, and everything that the
// receiver had committed when the request was opened. ok is false if no delivery has returned one.
func (r *CountRequest) Count(pos graph.Position) (length uint64, ok bool) {
	r.stream.dest.mu.Lock()
	defer r.stream.dest.mu.Unlock()
	c := r.stream.counts[r.list]
	return c.length, c.delivery > r.after && c.cursor >= pos
}

// Close ends the request, which must not be used afterward.
func (r *CountRequest) Close() {
	r.stream.dest.mu.Lock()
	defer r.stream.dest.mu.Unlock()
	c := r.stream.counts[r.list]
	c.requests--
	if c.requests == 0 {
		delete(r.stream.counts, r.list)
	}
}

// requestCounts appends one record to requests for each list in the delivery's rows that has a CountRequest.
func (d *sentDelivery) requestCounts(requests []codec.StreamPosition, rows []queuedRow) []codec.StreamPosition {
	s := d.stream
	if len(s.counts) == 0 {
		return requests
	}

	d.counted = map[graph.Position]*listCount{}
	seen := map[*listCount]bool{}
	for _, row := range rows {
		for r := codec.ReadRow(row.records); len(requests) < maxCounts && r.Next(); {
			c := s.counts[r.Rec.List]
			if c == nil || seen[c] {
				continue
			}

			seen[c] = true
			d.counted[r.Rec.Position] = c
			requests = append(requests, codec.StreamPosition{Shard: s.views.Shard(), Position: r.Rec.Position})
		}
	}

	return requests
}

// recordCounts passes the counts of an accepted delivery to their requests.
func (d *sentDelivery) recordCounts() {
	for pos, length := range d.accepted.Counts() {
		if c := d.counted[pos]; c != nil {
			c.length = length
			c.cursor = d.accepted.Cursor
			c.delivery = d.number
		}
	}
}
