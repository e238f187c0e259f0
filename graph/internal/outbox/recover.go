package outbox

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph/internal/codec"
)

// shouldProbe reports whether an idle sender should send an empty delivery to find out if the destination
// shard has lost records. It returns true once after each recovery of that shard from quorum loss. A
// recovery is detected when the sequence numbers received from that shard jump by RecoveryGap.
func (s *Sender) shouldProbe(sent uint64) bool {
	if sent == 0 {
		return false
	}
	before := s.probed
	s.probed = s.views.Received(s.to) / codec.RecoveryGap
	return s.probed > before
}

// handleLostRecords handles a receiver that lost acknowledged records while recovering from quorum
// loss. It makes the receiver skip the records that this shard has already deleted. It always
// returns an error, which makes the sender resend the remaining records.
func (s *Sender) handleLostRecords(ctx context.Context, cursor uint64) error {
	s.mu.Lock()
	s.acked = max(cursor, s.trimmed)
	s.mu.Unlock()
	if cursor >= s.trimmed {
		return fmt.Errorf("shard %d lost acknowledged records; resending them", s.to)
	}
	k := codec.Skip{From: s.views.Shard(), Epoch: s.epoch, Cursor: cursor, To: s.trimmed}
	p, _, err := s.transport.Send(ctx, s.to, k.Encode())
	if err != nil {
		return err
	}
	select {
	case <-p.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	if _, err := p.Result(); err != nil {
		return err
	}
	return fmt.Errorf("shard %d lost records %d to %d, which are already trimmed from the sender's outbox and cannot be resent", s.to, cursor+1, s.trimmed)
}
