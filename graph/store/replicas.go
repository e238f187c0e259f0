package store

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// openReplicas opens the machines of the replicas that are here. aside is told how each
// went, and says what ends the opening.
func (g *Store) openReplicas(aside func(id uint32, err error) error) error {
	ids := g.cfg.Replicas
	if ids == nil {
		for id := range g.cfg.Shards {
			ids = append(ids, uint32(id))
		}
	}
	for _, id := range ids {
		if err := aside(id, g.openMember(id, false)); err != nil {
			return err
		}
	}
	return nil
}

// openMember opens the machine of this node's replica of a shard.
func (g *Store) openMember(id uint32, joins bool) error {
	if id >= graph.MaxShards {
		return fmt.Errorf("graph: shard %d: numbers are below %d", id, graph.MaxShards)
	}
	mb := &member{id: id, joins: joins}
	var err error
	mb.machine, err = state.Open(state.Config{
		ID: id, Store: g.cfg.Store, Lists: g.cfg.Lists,
		OnOwnersChanged: g.ObserveOwners, OnSplit: func(child uint32) { g.born(birth{child, mb.views.IsLeader()}) }, OtherReplicas: g.claimsHere, CounterRows: g.counterRows(), Activity: &g.activity,
		OnCorrupt:  func(err error) bool { return g.damaged(mb, err) },
		OnMismatch: func(err error) { g.cfg.Logger.Warn("both ends of an edge differed", "error", err) },
		OnTimeline: g.ObserveTimeline,
	}, g.cache)
	if err != nil {
		return err
	}
	mb.views = mb.machine.Views()
	mb.outbox = outbox.New(mb.views, g)
	mb.machine.SetOutboxListener(mb.outbox)
	g.members[id].Store(mb)
	return nil
}

func (g *Store) startGroup(mb *member, join bool) error {
	s, err := g.cfg.Node.StartShard(shard.Config{ID: mb.id, Machine: mb.machine, Join: join})
	if err != nil {
		return fmt.Errorf("graph: %w", err)
	}
	mb.group.Store(s)
	return nil
}

// StartReplica starts this node's replica of a shard. One that joins waits empty for
// the leader to add it; one that does not is a replica from before, or founds the
// shard. It does nothing where the replica runs already.
func (g *Store) StartReplica(id uint32, join bool) error {
	g.starting.Lock()
	defer g.starting.Unlock()
	if id >= graph.MaxShards {
		return fmt.Errorf("graph: shard %d: numbers are below %d", id, graph.MaxShards)
	}
	if g.members[id].Load() != nil {
		return nil
	}
	err := g.openMember(id, join)
	if err == nil {
		err = g.startGroup(g.members[id].Load(), join)
	}
	if err == nil {
		g.broken[id].Store(nil)
		return nil
	}
	return errors.Join(err, g.setAside(id, err))
}

// setAside takes a replica out of use whose stored data is damaged, and goes on without
// it: the others of the node serve. Any other error is returned.
func (g *Store) setAside(id uint32, err error) error {
	if err == nil {
		return nil
	}
	if mb := g.members[id].Swap(nil); mb != nil {
		mb.machine.Close()
	}
	if !shard.IsCorrupt(err) {
		return err
	}
	g.broken[id].Store(&err)
	g.cfg.Logger.Error("a replica is damaged and does not start", "shard", id, "error", err)
	return nil
}

// damaged stops a replica in whose stored data damage was found while it ran, if the others
// are a majority without it, to serve and to make it anew from. Where they are not, what is not
// damaged is served still.
func (g *Store) damaged(mb *member, err error) (stopped bool) {
	s := mb.group.Load()
	if s == nil || !shard.IsCorrupt(err) {
		return false
	}
	voters, others, own := 0, 0, s.Status().Replica
	for _, m := range s.Members() {
		if m.Voter {
			voters++
			if m.Replica != own {
				others++
			}
		}
	}
	if 2*others <= voters {
		return false
	}
	s.Fail(err)
	return true
}

// ReportCorruption tells that what the store holds of a span is damaged: the replicas that have
// something there stop, as they do where they find it themselves.
func (g *Store) ReportCorruption(span kv.Span, err error) {
	for _, mb := range g.replicas() {
		for _, own := range mb.machine.Parts().Spans() {
			if own.Overlaps(span) {
				_ = mb.views.Fail(fmt.Errorf("shard %d: %w", mb.id, err))
				break
			}
		}
	}
}

// stopReplica stops this node's replica of a shard; its data stays. Calls under way end with
// an error. g.starting is held.
func (g *Store) stopReplica(id uint32) error {
	mb := g.members[id].Load()
	if mb == nil {
		return nil
	}
	fault := g.Fault(id)
	err := mb.close()
	if err != nil { // a call of it hangs in the store
		broken := errors.Join(err, fault)
		g.broken[id].Store(&broken)
	}
	g.members[id].Store(nil)
	mb.machine.Close()
	return err
}

// handOverTime bounds how long TransferLeaderships takes.
const handOverTime = 3 * time.Second

// TransferLeaderships gives the leadership of all shards to other nodes, as far as one can take it. Who is
// about to stop does so while others still reach it.
func (g *Store) TransferLeaderships() {
	ctx, cancel := context.WithTimeout(context.Background(), handOverTime)
	defer cancel()
	var wg sync.WaitGroup
	for _, mb := range g.replicas() {
		if s := mb.group.Load(); s != nil && mb.views.IsLeader() {
			wg.Go(func() { _ = s.TransferLeadership(ctx, "") }) // else it is tried again as the shard closes
		}
	}
	wg.Wait()
}

// Fault is why this node's replica of a shard has stopped, or does not start, or the damage
// that it has met and goes on with.
func (g *Store) Fault(id uint32) error {
	if mb := g.members[id].Load(); mb != nil {
		if state, err := mb.state(); state == stateFailed {
			return err
		}
	} else if err := g.broken[id].Load(); err != nil {
		return *err
	}
	return nil
}

// DestroyReplica removes this node's replica of a shard for good, whether or not it runs,
// if it is the one that is meant. shard.ErrRuns, or another error: it is to be tried again.
func (g *Store) DestroyReplica(id uint32, replica string) error {
	g.starting.Lock()
	defer g.starting.Unlock()
	if id >= graph.MaxShards {
		return nil
	}
	have, err := g.cfg.Node.ReplicaOf(id)
	if err != nil || have != replica {
		return err
	}
	damaged := shard.IsCorrupt(g.Fault(id))
	if err := g.stopReplica(id); err != nil {
		return fmt.Errorf("shard %d: stop the replica %s: %w", id, replica, err)
	}
	if err := g.cfg.Node.DestroyReplica(id, g.partsOf(id), damaged); err != nil {
		return err
	}
	g.broken[id].Store(nil)
	return nil
}

// ShardParts names the state of a replica that does not run, as far as it can be read: what
// it says that it owns, or else what others say, without what other replicas here have.
func (g *Store) partsOf(id uint32) kv.SpanSet {
	o, err := codec.ReadOwners(g.cfg.Store, id)
	if err != nil {
		o = g.Owners()
	}
	own := o.OfShard(id)
	if own != nil {
		c := *own
		for _, other := range g.claimsHere(id) {
			switch {
			case other.First > c.Last || other.Last < c.First:
			case other.First > c.First: // its child
				c.Last = other.First - 1
			default:
				c.First = other.Last + 1
			}
		}
		if own = &c; c.First > c.Last {
			own = nil
		}
	}
	return codec.ShardParts(id, own)
}

// Words for what a replica does.
const (
	stateFailed     = "failed"
	stateStarting   = "starting"
	stateJoining    = "joining"     // it has not what the shard has yet, and never served
	stateCatchingUp = "catching up" // it was here at the start, and lacks what came since
	stateNoLeader   = "no leader"
	stateServing    = "serving"
)

// state says what the replica does, and why it does not serve.
func (mb *member) state() (string, error) {
	if err := mb.views.Fault(); err != nil {
		return stateFailed, err
	}
	s := mb.group.Load()
	if s == nil {
		return stateStarting, errors.New(stateStarting)
	}
	if err := s.Fault(); err != nil {
		return stateFailed, err
	}
	switch known := s.CaughtUp(); {
	case !known && mb.joins:
		// It does not count: where replicas come to all nodes, as when one is drained, none
		// would be ready. Calls go to those that have the data.
		return stateJoining, nil
	case !s.HasLeader():
		return stateNoLeader, errors.New(stateNoLeader)
	case !known:
		return stateCatchingUp, errors.New(stateCatchingUp)
	}
	return stateServing, nil
}

// Ready returns nil when every replica of this node serves that was here at the start, or
// has served since: it leads, or knows who does and has what was acknowledged before.
func (g *Store) Ready() error {
	if !g.ready.Load() {
		return errors.New("shards are starting")
	}
	for id := range g.broken {
		if err := g.broken[id].Load(); err != nil {
			return fmt.Errorf("shard %d: %w", id, *err)
		}
	}
	for _, mb := range g.replicas() {
		if _, err := mb.state(); err != nil {
			return fmt.Errorf("shard %d: %w", mb.id, err)
		}
	}
	return nil
}

// ShardStatus is the state of one shard.
type ShardStatus struct {
	ID                  uint32
	FirstSlot, LastSlot uint16
	// State is "serving", "catching up" (after a start), "joining" (it never served yet),
	// "no leader", "starting" or "failed".
	State             string
	Leader            bool
	Applied, Position uint64
	Reads             uint64 // answered by this replica since it was opened
	OutboxPending     uint64 // rows not acknowledged
	InverseMismatches uint64 // records that did not fit the list they were for, which was made to
	Fault             string // empty unless the replica has failed
	Backfills         []graph.Backfill
	Log               graph.ChangeLogSize // of changes
	Raft              shard.Status
}

// Status returns the state of this node's replicas.
func (g *Store) Status() []ShardStatus {
	var out []ShardStatus
	for id := range g.members {
		if mb := g.members[id].Load(); mb != nil {
			out = append(out, mb.status())
		} else if err := g.broken[id].Load(); err != nil {
			out = append(out, ShardStatus{ID: uint32(id), State: stateFailed, Fault: (*err).Error()})
		}
	}
	return out
}

func (mb *member) status() ShardStatus {
	st := ShardStatus{ID: mb.id, Reads: mb.views.Reads.Load()}
	var err error
	if st.State, err = mb.state(); st.State == stateFailed {
		st.Fault = err.Error()
	}
	if s := mb.group.Load(); s != nil {
		st.Raft = s.Status()
		st.Leader, st.Applied = st.Raft.IsLeader, st.Raft.Applied
	}
	if v, err := mb.views.Acquire(); err == nil {
		st.Position, st.Log = v.Position, v.ChangeLogSize()
		st.Backfills = v.BackfillProgress()
		if v.Descriptor != nil {
			st.FirstSlot, st.LastSlot = uint16(v.Descriptor.First), uint16(v.Descriptor.Last)
		}
		v.Release()
	}
	st.OutboxPending, st.InverseMismatches = mb.outbox.Pending(), mb.views.Mismatches.Load()
	return st
}
