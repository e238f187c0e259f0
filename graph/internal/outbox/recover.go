package outbox

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph/internal/codec"
)

// shouldProbe reports whether an idle sender should send an empty delivery, which it does once
// after each recovery of its receiver. The response reveals whether the receiver lost records.
// A recovery shows as a jump by RecoveryGap in the stream that comes from the receiver.
func (s *Sender) shouldProbe(sent uint64) bool {
	if sent == 0 {
		return false
	}
	before := s.probed
	s.probed = s.views.Received(s.to) / codec.RecoveryGap
	return s.probed > before
}

// handleLostRecords handles a recovered receiver whose cursor has moved backward. It makes the
// receiver skip the records that are already trimmed. It always returns an error, so that the
// sender rewinds and resends the rest.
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
	return fmt.Errorf("shard %d lost records %d to %d, which are already trimmed and cannot be resent", s.to, cursor+1, s.trimmed)
}
