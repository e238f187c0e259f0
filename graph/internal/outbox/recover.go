package outbox

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// probeIfRecovered makes an idle stream send an empty delivery to find out if the destination shard
// has lost records. It does so once after each recovery of that shard from quorum loss. A recovery
// is detected when the positions received from that shard jump by RecoveryGap.
func (s *Stream) probeIfRecovered() {
	if recoveries := uint64(s.views.Received(s.To()) / codec.RecoveryGap); s.sent > 0 && recoveries > s.probed {
		s.probed = recoveries
		s.probe = true
		s.advance()
	}
}

// handleLostRecords handles a receiver that lost acknowledged records while recovering from quorum
// loss. It makes the receiver skip the records that this shard has deleted, and resends the others.
func (s *Stream) handleLostRecords(cursor graph.Position) {
	s.acked = max(cursor, s.trimmed)
	s.backlog.stale = true
	if cursor >= s.trimmed {
		s.fail(fmt.Errorf("shard %d lost acknowledged records; resending them", s.To()))
		return
	}
	skip := skipCommand{From: s.views.Shard(), Cursor: cursor, To: s.trimmed}
	sender := s.dest.sender
	s.remedy = func() { sender.transport.Send(sender.ctx, s.To(), skip) }
	s.fail(fmt.Errorf(
		"shard %d lost records %d to %d, which are already trimmed from the sender's outbox and cannot be resent",
		s.To(), cursor+1, s.trimmed))
}

// skipCommand is a Command that makes a receiver skip lost records. It ignores its result. If it
// fails, the receiver rejects the next delivery, and the stream sends another skipCommand.
type skipCommand codec.Skip

func (c skipCommand) Build(bool) []byte               { return codec.Skip(c).Encode() }
func (skipCommand) Done([]codec.DeliverResult, error) {}

// handleMissedSplit ignores the result of a delivery and schedules an update of the routes. The
// receiver's cursor may be past records that have moved to the new shard and are not applied there
// yet. For example, a newer leader of this shard may have advanced it.
func (s *Stream) handleMissedSplit(owners graph.Owners) {
	s.progress.responded()
	s.remedy = func() { s.adoptOwners(owners) }
	s.fail(fmt.Errorf("shard %d has been split, and shard %d has not updated its routes yet", s.To(), s.views.Shard()))
}

// adoptOwners proposes the receiver's slot-to-shard map to this shard if it is newer than the local
// map. Applying the proposal redirects undelivered records to the shards that now own their slots.
// It must be called without locks.
func (s *Stream) adoptOwners(o graph.Owners) {
	transport := s.dest.sender.transport
	transport.ObserveOwners(o)
	if current := s.views.Routes(); current != nil && current.OlderThan(o) {
		// The error can be ignored. While the routes are stale, the receiver keeps returning its map,
		// so adoptOwners is called again.
		_ = transport.ProposeLocal(s.views.Shard(), codec.EncodeSetOwners(o))
	}
}
