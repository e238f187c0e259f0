package graph

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// scriptedPeers responds to each delivery with the result for its destination shard.
type scriptedPeers func(to uint32) deliverResult

func (p scriptedPeers) deliver(_ context.Context, to uint32, _ []byte) (Future, bool, error) {
	return arrived{p(to)}, false, nil
}
func (scriptedPeers) propose(uint32, []byte) error { return nil }
func (scriptedPeers) ObserveOwners(Owners)         {}

// startOutbox starts the outbox of shard 0 with the given streams.
func startOutbox(t *testing.T, g *Store, p scriptedPeers, streams ...*Stream) *outbox {
	mb := g.members[0].Load()
	mb.outbox = newOutbox(mb.views, p)
	mb.outbox.Start(0, streams)
	t.Cleanup(mb.outbox.Stop)
	return mb.outbox
}

func TestOutboxIsStuckOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutbox(&Publisher{}, nil)
		s := &sender{o: o, to: 1}
		o.senders[1] = s
		expect := func(when string, stuck, noLeader bool) {
			t.Helper()
			if got := o.stuck(); (got != nil) != stuck || stuck && got.NoLeader != noLeader {
				t.Errorf("%s: got %v, want stuck %v, no leader %v", when, got, stuck, noLeader)
			}
		}
		time.Sleep(time.Hour)
		expect("idle", false, false)
		s.push(10, nil)
		expect("first change after an idle hour", false, false)
		for pos := range uint64(5) {
			time.Sleep(outboxStuckAfter / 2)
			s.ack(pos + 1)
		}
		expect("slow progress", false, false)
		s.note(ErrUnreachable)
		time.Sleep(outboxStuckAfter)
		s.push(11, nil)
		expect("unreachable destination", true, true)
		s.ack(5)
		s.note(errors.New("rejected"))
		expect("rejected delivery", true, false)
		s.ack(11)
		expect("recovered", false, false)
	})
}

func TestCheckReportsStuckOutbox(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := newTestMachine(t, 0, 2)
			defer m.Close()
			g, start := follower(t, m), time.Now()
			startOutbox(t, g, func(uint32) deliverResult {
				if recovers && time.Since(start) >= 5*time.Second {
					return deliverResult{Cursor: 1}
				}
				return deliverResult{Rejected: "another epoch"}
			}, &Stream{Peer: 1, Last: 1, Reach: 1})
			r := checkOf(t, g)
			found := strings.Contains(strings.Join(r.Findings, "\n"), "outbox to shard 1 has been stuck for 10s: delivery from shard 0 to 1 refused: another epoch")
			if found == recovers || (r.Faults == 0) != recovers {
				t.Errorf("recovers %v: %d faults: %q", recovers, r.Faults, r.Findings)
			}
		})
	}
}
