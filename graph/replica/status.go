package replica

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/shard"
)

const (
	stateFailed     = "failed"
	stateStarting   = "starting"
	stateJoining    = "joining"
	stateCatchingUp = "catching up"
	stateNoLeader   = "no leader"
	stateStalled    = "disk stalled"
	stateServing    = "serving"
)

// Status describes one replica.
type Status struct {
	ID                  uint32
	FirstSlot, LastSlot uint16
	// State is "serving", "catching up" (after a restart), "joining" (new and still being copied),
	// "no leader", "disk stalled", "starting" or "failed".
	State             string
	Leader            bool
	Applied           uint64
	Position          graph.Position
	Reads             uint64 // reads served since the replica was opened
	OutboxPending     uint64 // unacknowledged outbox rows
	ApplyReads        uint64 // rows that the state machine read from the store itself
	InverseMismatches uint64 // delivered records that did not match their inverse list
	NeedsRepair       bool   // see graph.ReplicaHealth
	EarlyDeliveries   uint64 // deliveries from other nodes that arrived before an earlier one
	Fault             string // empty unless the replica has failed
	ExpiryLag         time.Duration
	Backfills         []graph.Backfill
	Log               graph.ChangeLogSize
	Raft              shard.Status
}

// IsNonVoter reports whether the replica is known not to vote.
func (r *Replica) IsNonVoter() bool {
	group := r.Group()
	return group != nil && !group.IsVoter()
}

// state returns the replica's state. It also returns an error if the replica has failed, or if requests depend
// on it and it cannot serve them.
func (r *Replica) state() (string, error) {
	if err := r.Views.Fault(); err != nil {
		return stateFailed, err
	}

	group := r.Group()
	if group == nil && r.joined {
		return stateJoining, nil
	}
	if group == nil {
		return stateStarting, errors.New(stateStarting)
	}
	if err := group.Fault(); err != nil {
		return stateFailed, err
	}

	switch caughtUp := group.CaughtUp(); {
	case !caughtUp && r.joined:
		// A joining replica does not make the node unready. Draining one node adds replicas to all
		// other nodes at once, so the whole cluster would become unready. Until the replica has joined,
		// requests go to the replicas that have the data.
		return stateJoining, nil
	case group.Stalled():
		return stateStalled, r.errorIfVoter(stateStalled)
	case !group.HasLeader():
		return stateNoLeader, r.errorIfVoter(stateNoLeader)
	case !caughtUp:
		return stateCatchingUp, r.errorIfVoter(stateCatchingUp)
	}
	return stateServing, nil
}

// errorIfVoter returns nil for a read replica, because the router sends its reads elsewhere until it is current.
func (r *Replica) errorIfVoter(state string) error {
	if r.IsNonVoter() {
		return nil
	}
	return errors.New(state)
}

func (r *Replica) status() Status {
	st := Status{ID: r.ID, Reads: uint64(r.Views.Reads.Load()), ExpiryLag: r.ExpiryLag()}
	var err error
	if st.State, err = r.state(); st.State == stateFailed {
		st.Fault = err.Error()
	}

	if group := r.Group(); group != nil {
		st.Raft = group.Status()
		st.Leader = st.Raft.IsLeader
		st.Applied = st.Raft.Applied
	}

	if v := r.Views.Peek(); v != nil {
		st.Position = v.Position
		st.Log = v.ChangeLogSize()
		st.Backfills = v.BackfillProgress()
		if v.Descriptor != nil {
			st.FirstSlot = uint16(v.Descriptor.First)
			st.LastSlot = uint16(v.Descriptor.Last)
		}
	}

	st.ApplyReads = r.Views.ApplyReads.Load()
	st.OutboxPending, st.InverseMismatches = r.Outbox.Pending(), r.Views.Mismatches.Load()
	st.NeedsRepair = r.needsRepair()
	st.EarlyDeliveries = r.arrivals.early.Load()
	return st
}

// Status returns the status of all replicas, including failed ones, ordered by shard.
func (s *Set) Status() (out []Status) {
	for _, e := range s.entries() {
		if e.replica != nil {
			out = append(out, e.replica.status())
		} else {
			out = append(out, Status{ID: e.shard, State: stateFailed, Fault: e.failure.Error()})
		}
	}
	return out
}

// ReplicaHealth returns the health of all replicas, ordered by shard. Unlike Status, it does not
// read the store.
func (s *Set) ReplicaHealth() (out []graph.ReplicaHealth) {
	slowDisk := s.cfg.Node.DiskProblem()
	for _, e := range s.entries() {
		if e.replica != nil {
			out = append(out, e.replica.health(slowDisk))
		} else {
			out = append(out, graph.ReplicaHealth{Shard: e.shard, NotServing: e.failure, Failed: true})
		}
	}
	return out
}

// An entry is either an open replica or the reason why a stored replica cannot run.
type entry struct {
	shard   uint32
	replica *Replica
	failure error
}

// entries returns one entry for each shard that has a replica on this node, ordered by shard.
func (s *Set) entries() []entry {
	var entries []entry
	for _, r := range s.All() {
		entries = append(entries, entry{shard: r.ID, replica: r})
	}
	for id, err := range s.failures() {
		entries = append(entries, entry{shard: id, failure: err})
	}

	// A replica that is being restarted or destroyed can briefly have both entries. The open one comes first.
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(a.shard, b.shard) })
	return slices.CompactFunc(entries, func(a, b entry) bool { return a.shard == b.shard })
}

func (r *Replica) health(slowDisk string) graph.ReplicaHealth {
	state, err := r.state()
	h := graph.ReplicaHealth{
		Shard:       r.ID,
		NonVoter:    r.IsNonVoter(),
		NotServing:  err,
		Failed:      state == stateFailed,
		LostLeader:  r.lostLeaderRecently(state),
		SlowDisk:    slowDisk,
		Stuck:       r.Outbox.Stuck(),
		ExpiryLag:   r.ExpiryLag(),
		LogAhead:    r.LogAhead(),
		NeedsRepair: r.needsRepair(),
		Mismatches:  r.Views.UncheckedMismatches(),
	}

	if group := r.Group(); group != nil {
		h.KeptForQuorum = r.Views.Fault() != nil && group.Fault() == nil
		h.SlowApply = group.ApplyProblem()
	}

	// Only the leader reports the state of the shard, because a follower may be behind.
	if v := r.Views.Peek(); v != nil && r.Views.IsLeader() {
		h.BulkLoad = describeBulkLoad(v)
		h.ExhaustedJobShare = v.ExhaustedJobShare()
		h.HoldUsage = v.ChangeLogSize().HoldUsage
	}
	return h
}

// NeedsRepair returns graph.ReplicaHealth.NeedsRepair for the local replica of a shard, or false if there is none.
func (s *Set) NeedsRepair(id uint32) bool {
	r := s.Get(id)
	return r != nil && r.needsRepair()
}

func (r *Replica) needsRepair() bool {
	v := r.Views.Peek()
	return v != nil && v.Recoveries.NeedsRepair()
}

// ExpiryLag returns how far the deletion of expired edges is behind schedule. It is 0 on a follower.
func (r *Replica) ExpiryLag() time.Duration { return time.Duration(r.expiryLag.Load()) }

// LogAhead returns shard.Shard.LogAhead, or 0 if the replica has not started.
func (r *Replica) LogAhead() time.Duration {
	if group := r.Group(); group != nil {
		return group.LogAhead()
	}
	return 0
}

// RecordSweep updates ExpiryLag after a round of sweeps, which began at now in Unix microseconds. The lag is
// the age of the oldest due entry. It grows by at most the length of a round, because an imported or restored
// edge can be overdue by years when it arrives.
func (r *Replica) RecordSweep(behind bool, round time.Duration, now int64) {
	var lag time.Duration
	if v := r.Views.Peek(); behind && v != nil && v.NextEdgeExpiry < now {
		lag = min(time.Duration(now-v.NextEdgeExpiry)*time.Microsecond, r.ExpiryLag()+round)
	}
	r.expiryLag.Store(int64(lag))
}

// failoverTime is how long a replica may need to find a leader again after a node or a link has failed.
const failoverTime = 10 * time.Second

// lostLeaderRecently records the replica's state and returns graph.ReplicaHealth.LostLeader.
func (r *Replica) lostLeaderRecently(state string) bool {
	if state == stateServing {
		r.lastServing.Store(new(time.Now()))
	}
	last := r.lastServing.Load()
	return state == stateNoLeader && last != nil && time.Since(*last) < failoverTime
}

// describeBulkLoad returns graph.ReplicaHealth.BulkLoad.
func describeBulkLoad(v *view.View) string {
	if !v.Load.InProgress() {
		return ""
	}
	subject := "a dropped edge type"
	for _, id := range v.Load.Types {
		if def, ok := v.Schema.EdgeTypeByID(id); ok {
			subject = fmt.Sprintf("edge type %q", def.Name)
		}
	}
	return fmt.Sprintf("a bulk load has blocked writes to %s since %s",
		subject, time.UnixMicro(v.Load.Time).UTC().Format(time.RFC3339))
}

// Fault returns the error that stopped the local replica of a shard or keeps it from starting. If
// the replica is still running despite corrupt data, Fault returns the corruption error.
func (s *Set) Fault(id uint32) error {
	r := s.Get(id)
	if r == nil {
		return s.failures()[id]
	}
	if state, err := r.state(); state == stateFailed {
		return err
	}
	return nil
}

// CheckServing returns an error unless every voter is serving or still joining its shard.
func (s *Set) CheckServing() error {
	if failed := s.failures(); len(failed) > 0 {
		id := slices.Min(slices.Collect(maps.Keys(failed)))
		return fmt.Errorf("shard %d: %w", id, failed[id])
	}
	for _, r := range s.All() {
		if r.IsNonVoter() {
			continue
		}
		if _, err := r.state(); err != nil {
			return fmt.Errorf("shard %d: %w", r.ID, err)
		}
		if v := r.Views.Peek(); v != nil && v.Restoring {
			return fmt.Errorf("shard %d has not completed the restore that creates the cluster; "+
				"if `liana restore` cannot finish it, empty all data directories and begin again", r.ID)
		}
	}
	return nil
}
