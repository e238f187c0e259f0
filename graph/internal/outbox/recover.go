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
	s.probed = s.o.views.Received(s.to) / codec.RecoveryGap
	return s.probed > before
}

// handleLostRecords takes note that the receiver has lost what it had acknowledged, up to where
// its cursor is now. What the sender has still is sent again; what it has not is skipped.
func (s *Sender) handleLostRecords(ctx context.Context, cursor uint64) error {
	s.mu.Lock()
	s.acked = max(cursor, s.trimmed)
	s.mu.Unlock()
	if cursor >= s.trimmed {
		return fmt.Errorf("shard %d has lost records that it had acknowledged; they are sent again", s.to)
	}
	k := codec.Skip{From: s.o.views.Shard(), Epoch: s.epoch, Cursor: cursor, To: s.trimmed}
	p, _, err := s.o.transport.Send(ctx, s.to, k.Encode())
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
	return fmt.Errorf("shard %d has lost records %d to %d, which are not here any more", s.to, cursor+1, s.trimmed)
}
