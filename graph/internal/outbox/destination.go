package outbox

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/pace"
)

// deliveryOverhead is the typical encoded size of a delivery without its rows.
const deliveryOverhead = 24

// A destination combines the deliveries of all streams from this node to one shard.
type destination struct {
	sender *Sender
	shard  uint32

	mu       sync.Mutex // also guards the streams to this shard
	ready    []*Stream  // streams that have something to send, longest waiting first
	inflight int        // number of submitted commands that have no result yet
	unbuilt  bool       // whether Build has not been called yet on one of those commands
	rows     [][]byte   // scratch space for building a delivery
	gauge    pace.Gauge // measures the commands to another node
}

// maxInFlight returns how many commands may be in flight. It is small unless the network is slow, so that the
// streams of a busy node share commands. d.mu must be held.
//
// The limit also bounds what a slow destination can accumulate.
func (d *destination) maxInFlight() int { return minInFlightLimit * d.gauge.InFlightLimit() }

// unlockAndSend releases d.mu. It then submits a new command if a stream has something to send,
// unless an earlier command has yet to be built or too many commands are in flight.
func (d *destination) unlockAndSend() {
	send := len(d.ready) > 0 && !d.unbuilt && d.inflight < d.maxInFlight()
	if send {
		d.unbuilt = true
		d.inflight++
	}
	d.mu.Unlock()
	if send {
		d.sender.transport.Send(d.sender.ctx, d.shard, &deliverCommand{dest: d})
	}
}

// deliverCommand is a Command with one delivery from each of several streams.
type deliverCommand struct {
	dest       *destination
	built      bool
	sentAt     time.Time // zero if the command is ordered
	deliveries []sentDelivery
}

// A sentDelivery is a delivery whose result the stream has not handled yet.
type sentDelivery struct {
	stream   *Stream
	attempt  uint64
	number   uint64                        // counts the stream's deliveries, starting at 1
	acked    graph.Position                // what the receiver had acknowledged before the delivery was built
	counted  map[graph.Position]*listCount // the requested counts, by the position of a record for the list
	accepted *codec.DeliverResult          // set while the result waits for those of earlier deliveries
}

// Build implements Command. Rows that do not fit stay queued. Another command is submitted for them
// at the latest when this one completes.
func (c *deliverCommand) Build(ordered bool) []byte {
	d := c.dest
	d.mu.Lock()
	defer d.mu.Unlock()

	c.built = true
	d.unbuilt = false

	limit := min(len(d.ready), maxDeliveries)
	size := 0
	for _, s := range d.ready[:limit] {
		size += deliveryOverhead + s.queue.unsentBytes
	}
	cmd := append(make([]byte, 0, min(size, MaxDeliveryBytes)), codec.CmdDeliver)
	c.deliveries = make([]sentDelivery, 0, limit)

	var counts []codec.StreamPosition
	n := 0
	for ; n < limit && len(cmd) < MaxDeliveryBytes; n++ {
		s := d.ready[n]
		s.ready = false
		if !s.canSend() {
			s.advance()
		} else if v := s.views.Peek(); v != nil {
			first := s.queue.sent
			cmd = s.appendDelivery(cmd, v)
			s.deliveries++
			c.deliveries = append(c.deliveries,
				sentDelivery{stream: s, attempt: s.attempt, number: s.deliveries, acked: s.acked})

			sent := &c.deliveries[len(c.deliveries)-1] // The slice never outgrows its capacity.
			s.inflight = append(s.inflight, sent)
			if !ordered {
				s.awaitsResult = !s.canPipeline()
				counts = sent.requestCounts(counts, s.queue.rows[first:s.queue.sent])
			}
		}
	}

	d.ready = slices.Delete(d.ready, 0, n)
	if len(c.deliveries) == 0 {
		return nil
	}

	if !ordered {
		c.sentAt = time.Now()
	}
	return codec.PrependCountRequests(cmd, counts)
}

// Done implements Command.
func (c *deliverCommand) Done(results []codec.DeliverResult, err error) {
	d := c.dest
	now := time.Now()
	if err == nil && len(results) != len(c.deliveries) {
		err = fmt.Errorf("shard %d returned %d results for %d deliveries", d.shard, len(results), len(c.deliveries))
	}

	var owners graph.Owners // nil unless the receiver has been split
	if err == nil && len(results) > 0 {
		owners = results[0].Owners
	}
	receiver := owners.OfShard(d.shard)

	d.mu.Lock()
	d.inflight--
	d.unbuilt = d.unbuilt && c.built
	if err == nil && !c.sentAt.IsZero() {
		d.gauge.Observe(c.sentAt, now)
	}

	for i := range c.deliveries {
		sent := &c.deliveries[i]
		switch s := sent.stream; {
		case sent.attempt != s.attempt: // Ignore the result, because the stream has since restarted or stopped.
		case err != nil:
			s.fail(err)
		case receiver != nil && receiver.Last < s.lastSlot: // The stream still sends records for slots that have moved.
			s.handleMissedSplit(owners)
		case results[i].Rejected != "":
			s.handleRejected(sent, &results[i], now)
		default:
			s.handleAccepted(sent, &results[i], now)
		}
	}

	if err == nil {
		d.unlockAndSend()
		return
	}

	// The error affects the whole destination shard, so the streams that were waiting to send also
	// back off.
	for _, s := range d.ready {
		s.ready = false
		if s.canSend() {
			s.fail(err)
		}
		s.advance()
	}
	d.ready = nil
	d.mu.Unlock()
}
