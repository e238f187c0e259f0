package soak

import (
	"context"
	"sync"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// A write is a like or an unlike, with its result.
type write struct {
	liked   bool
	changed bool
	// uncertain means that the call failed. The write may take effect at any later time, or never.
	uncertain bool
}

// A history holds the writes of one edge in order.
type history struct {
	mu     sync.Mutex // held during a write, so that the order is known
	writes []write
}

// explains reports whether the history can lead from the initial state of the edge to the final one. It also
// checks the state that each write found, because a repeated like would otherwise hide the loss of the first.
func (h *history) explains(initial, final bool) bool {
	state := initial
	pending := map[bool]int{} // uncertain writes that may still take effect, by the state that they set
	canFind := func(found bool) bool {
		if found == state {
			return true
		}
		pending[found]--
		return pending[found] >= 0
	}

	for _, w := range h.writes {
		if w.uncertain {
			pending[w.liked]++
			continue
		}

		found := w.liked
		if w.changed {
			found = !w.liked
		}
		if !canFind(found) {
			return false
		}
		state = w.liked
	}
	return canFind(final)
}

// matchesEvents reports whether events has all acknowledged changes in order, and otherwise only uncertain
// writes. An event is true for an add and false for a delete.
func (h *history) matchesEvents(events []bool) bool {
	var changes []bool
	uncertain := map[bool]int{}
	for _, w := range h.writes {
		if w.uncertain {
			uncertain[w.liked]++
		} else if w.changed {
			changes = append(changes, w.liked)
		}
	}

	for _, liked := range events {
		switch {
		case len(changes) > 0 && changes[0] == liked:
			changes = changes[1:]
		case uncertain[liked] > 0:
			uncertain[liked]--
		default:
			return false
		}
	}
	return len(changes) == 0
}

// A ledger records every write of a run. It may be read without locks once the load has ended.
type ledger struct {
	mu    sync.Mutex
	edges map[workload.Edge]*history
}

func newLedger() *ledger { return &ledger{edges: map[workload.Edge]*history{}} }

func (l *ledger) history(e workload.Edge) *history {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.edges[e] == nil {
		l.edges[e] = &history{}
	}
	return l.edges[e]
}

// totals counts the acknowledged writes, those of them that changed an edge, and the uncertain writes.
func (l *ledger) totals() (acknowledged, changes, uncertain int) {
	for _, h := range l.edges {
		for _, w := range h.writes {
			if w.uncertain {
				uncertain++
				continue
			}
			acknowledged++
			if w.changed {
				changes++
			}
		}
	}
	return acknowledged, changes, uncertain
}

// recordingServer is a server whose sessions record their likes and unlikes in a ledger.
type recordingServer struct {
	target.Server
	ledger *ledger
}

func (s recordingServer) Session(ctx context.Context) (target.Session, error) {
	session, err := s.Server.Session(ctx)
	if err != nil {
		return nil, err
	}
	return recordingSession{session, s.ledger}, nil
}

type recordingSession struct {
	target.Session
	ledger *ledger
}

func (s recordingSession) SetLike(ctx context.Context, e workload.Edge, liked bool) (bool, int64, error) {
	h := s.ledger.history(e)
	h.mu.Lock()
	defer h.mu.Unlock()
	changed, count, err := s.Session.SetLike(ctx, e, liked)
	h.writes = append(h.writes, write{liked: liked, changed: changed, uncertain: err != nil})
	return changed, count, err
}
