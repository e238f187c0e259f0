package graph

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// idleSender gives m a sender to shard 1 that the test drives by hand.
func idleSender(m *Machine) *sender {
	s := &sender{o: m.outbox, to: 1}
	m.outbox.senders[1] = s
	return s
}

func TestOutboxIsStuckOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Machine{}
		m.outbox = newOutbox(m)
		s := idleSender(m)
		expect := func(when string, stuck, noLeader bool) {
			t.Helper()
			if got := m.outbox.stuck(); (got != nil) != stuck || stuck && got.NoLeader != noLeader {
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
			s := idleSender(m)
			s.push(1, nil)
			s.note(errors.New("another epoch"))
			if recovers {
				time.AfterFunc(outboxStuckAfter/2, func() { s.ack(1) })
			}
			r := checkOf(t, follower(t, m))
			found := strings.Contains(strings.Join(r.Findings, "\n"), "outbox to shard 1 has been stuck for 10s: another epoch")
			if found == recovers || (r.Faults == 0) != recovers {
				t.Errorf("recovers %v: %d faults: %q", recovers, r.Faults, r.Findings)
			}
		})
	}
}
