package soak

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// A phase counts how often the jobs of a user have started or ended. Those jobs hide and unhide the user in turn.
type phase int

// hidden reports whether the user is hidden, or has a running job.
func (p phase) hidden() bool { return p%4 != 0 }

func (p phase) hasJob() bool { return p%2 != 0 }

// A write is a like or an unlike, with its result.
type write struct {
	liked   bool
	changed bool
	// uncertain means that the call failed. The write may take effect at any later time, or never.
	uncertain bool
	// rejected means that a like failed because its user is hidden. That happens only if the edge is not stored.
	rejected bool
	// phase is that of the user when the call started. racing means that a job of the user overlapped the call.
	phase  phase
	racing bool
	end    time.Time // when the call returned
}

// respectsHiding reports whether a write has a result that the state of its user allows.
func (w write) respectsHiding() bool {
	if w.racing {
		return true
	}
	if w.phase.hidden() {
		return !w.liked || !w.changed
	}
	return !w.rejected
}

// A history holds the writes of one edge in order.
type history struct {
	mu     sync.Mutex // held during a write, so that the order is known
	writes []write
}

// explains reports whether the history can lead from the initial state of the edge to the final one. It also
// checks the state that each write found, because a repeated like would otherwise hide the loss of the first.
// The state is whether the edge is stored, so hiding its user does not change it.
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

		stored := w.liked && !w.rejected
		found := stored
		if w.changed {
			found = !stored
		}
		if !canFind(found) || !w.respectsHiding() {
			return false
		}
		state = stored
	}
	return canFind(final)
}

// visibleChanges returns the events that the acknowledged writes and the jobs up to the phase end must have
// caused. An event is true for an add and false for a delete.
func (h *history) visibleChanges(initial bool, end phase) (events []bool) {
	stored := initial
	var now phase
	runJobs := func(until phase) {
		for ; now < until; now += 2 {
			if stored {
				events = append(events, now.hidden())
			}
		}
	}

	for _, w := range h.writes {
		runJobs(w.phase)
		if w.uncertain || !w.changed {
			continue
		}
		stored = w.liked
		if !now.hidden() {
			events = append(events, w.liked)
		}
	}
	runJobs(end)
	return events
}

// leadsToFinalState reports whether each event changes the edge, and whether the last one leaves it in a state
// that the history explains.
func (h *history) leadsToFinalState(initial bool, end phase, events []bool) bool {
	visible := initial
	for _, liked := range events {
		if liked == visible {
			return false
		}
		visible = liked
	}
	return h.explainsVisible(initial, end, visible)
}

// explainsVisible is like explains, for what a read returns while the user is in the phase end.
func (h *history) explainsVisible(initial bool, end phase, visible bool) bool {
	if end.hidden() {
		return !visible && (h.explains(initial, true) || h.explains(initial, false))
	}
	return h.explains(initial, visible)
}

// matchesEvents reports whether events has all visible changes in order, and otherwise only uncertain writes.
// If the order of a write and a job is unknown, the events only have to lead to the final state.
func (h *history) matchesEvents(initial bool, end phase, events []bool) bool {
	if end > 0 && slices.ContainsFunc(h.writes, func(w write) bool { return w.racing || w.uncertain }) {
		return h.leadsToFinalState(initial, end, events)
	}

	changes := h.visibleChanges(initial, end)
	uncertain := map[bool]int{}
	for _, w := range h.writes {
		if w.uncertain {
			uncertain[w.liked]++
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

// A ledger records every write and job of a run. It may be read without locks once the load has ended.
type ledger struct {
	mu     sync.Mutex
	edges  map[workload.Edge]*history
	phases map[uint64]phase // by user
}

func newLedger() *ledger {
	return &ledger{edges: map[workload.Edge]*history{}, phases: map[uint64]phase{}}
}

// follow adds the initial likes of a user who is about to be hidden, so that they are verified like written ones.
func (l *ledger) follow(user uint64, notes []uint64) {
	for _, note := range notes {
		l.history(workload.Edge{Src: user, Dst: note})
	}
}

// advance must be called before a job of the user starts, and again after it has ended.
func (l *ledger) advance(user uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.phases[user]++
}

func (l *ledger) phaseOf(user uint64) phase {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.phases[user]
}

func (l *ledger) hiddenUsers() (users []uint64) {
	for user, p := range l.phases {
		if p.hidden() {
			users = append(users, user)
		}
	}
	return users
}

func (l *ledger) history(e workload.Edge) *history {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.edges[e] == nil {
		l.edges[e] = &history{}
	}
	return l.edges[e]
}

// allowLossAfter makes the writes that ended after t uncertain, so that the data may lack them. A write that
// was acknowledged by then has an earlier commit time, and is still required.
func (l *ledger) allowLossAfter(t time.Time) {
	for _, h := range l.edges {
		for i := range h.writes {
			if h.writes[i].end.After(t) {
				h.writes[i].uncertain = true
			}
		}
	}
}

// totals holds numbers of writes.
type totals struct {
	acknowledged, uncertain, rejected int
	changes                           int // acknowledged writes that changed an edge
	moderated                         int // writes whose user was hidden or had a job
}

func (l *ledger) totals() (t totals) {
	for _, h := range l.edges {
		for _, w := range h.writes {
			switch {
			case w.uncertain:
				t.uncertain++
			case w.rejected:
				t.rejected++
			case w.changed:
				t.changes++
				fallthrough
			default:
				t.acknowledged++
			}
			if w.racing || w.phase.hidden() {
				t.moderated++
			}
		}
	}
	return t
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

	before := s.ledger.phaseOf(e.Src)
	changed, count, err := s.Session.SetLike(ctx, e, liked)
	rejected := liked && errors.Is(err, client.ErrVertexInactive)
	h.writes = append(h.writes, write{
		liked:     liked,
		changed:   changed,
		uncertain: err != nil && !rejected,
		rejected:  rejected,
		phase:     before,
		racing:    before.hasJob() || s.ledger.phaseOf(e.Src) != before,
		end:       time.Now(),
	})

	if rejected {
		return false, 0, nil // The call has worked. The history decides whether its result is right.
	}
	return changed, count, err
}
