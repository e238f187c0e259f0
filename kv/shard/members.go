package shard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// Member is one replica of a shard, as this replica knows the configuration.
type Member struct {
	Replica, Node string
	Voter         bool
	LastIndex     uint64 // the last entry that it has, where it was asked (Progress) and answered
}

const (
	// membersTime bounds a change of members where the context does not.
	membersTime = 10 * time.Second
	// promoteLag is how many entries a learner may lack when it becomes a voter: about
	// what a log keeps in any case.
	promoteLag = 1024
	// leadLag is how many entries a voter may lack that is handed the leadership: until it has
	// them, nobody takes writes.
	leadLag = 128
)

// Members returns the replicas of the shard as this one knows them.
func (s *Shard) Members() []Member {
	f := s.raft().GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return membersOf(f.Configuration())
}

// Progress returns the members with the entries that they have, as far as they tell
// before ctx ends.
func (s *Shard) Progress(ctx context.Context) []Member {
	members := s.Members()
	var others []string
	at := map[string]*Member{}
	for i := range members {
		m := &members[i]
		if m.Replica == s.replica {
			m.LastIndex = s.lastEntry()
			continue
		}
		others, at[m.Replica] = append(others, m.Replica), m
	}
	answers := s.lines.ask(others)
	for range others {
		select {
		case a := <-answers:
			at[a.replica].LastIndex = a.last
		case <-ctx.Done():
			return members
		}
	}
	return members
}

// lastEntry is the last entry that the replica has. Behind a state that it was sent, or
// born with, its log is empty until the next one.
func (s *Shard) lastEntry() uint64 {
	_, last := s.log.bounds()
	return max(last, s.fsm.reached.Load())
}

// AddLearner adds a replica that follows and does not vote. Adding it again changes
// nothing. One that is new is sent the state rather than a long log, or the log of a shard
// that was split; so what is in the log is applied first.
func (s *Shard) AddLearner(ctx context.Context, replica string) error {
	err := s.reconfigure(ctx, "apply all before adding", replica, func(t time.Duration) raft.Future { return s.raft().Barrier(t) })
	if err != nil {
		return err
	}
	if err := s.shorten(ctx, replica); err != nil {
		return fmt.Errorf("shard %d: cut the log before %s is added: %w", s.id, replica, err)
	}
	return s.reconfigure(ctx, "add", replica, func(t time.Duration) raft.Future {
		return s.raft().AddNonvoter(raft.ServerID(replica), raft.ServerAddress(replica), 0, t)
	})
}

// Promote makes a learner a voter. One that does not answer, or lacks more than about
// a thousand entries, is ErrLagging: as a voter it could take the group its majority.
func (s *Shard) Promote(ctx context.Context, replica string) error {
	var m *Member
	members := s.Progress(ctx)
	for i := range members {
		if members[i].Replica == replica {
			m = &members[i]
		}
	}
	_, last := s.log.bounds()
	switch {
	case m == nil:
		return fmt.Errorf("shard %d: promote %s: it is no member", s.id, replica)
	case m.LastIndex == 0:
		return fmt.Errorf("shard %d: promote %s: %w: it does not answer", s.id, replica, ErrLagging)
	case m.LastIndex+promoteLag < last:
		return fmt.Errorf("shard %d: promote %s: %w: it has entries up to %d of %d", s.id, replica, ErrLagging, m.LastIndex, last)
	}
	return s.reconfigure(ctx, "promote", replica, func(t time.Duration) raft.Future {
		promoted := s.raft().AddVoter(raft.ServerID(replica), raft.ServerAddress(replica), 0, t)
		// Raft sends the change out before it counts the learner's answers. One that comes in between is
		// lost to it, and where it is needed for the majority nothing is committed until there is
		// another entry to answer: so there is one.
		s.raft().Barrier(t)
		return promoted
	})
}

// RemoveReplica takes a replica out of the group. Removing it again changes nothing.
// Where the voters that are left and answer would be no majority, it is ErrNoQuorum.
func (s *Shard) RemoveReplica(ctx context.Context, replica string) error {
	voters, answer := 0, 0
	for _, m := range s.Progress(ctx) {
		if !m.Voter || m.Replica == replica {
			continue
		}
		voters++
		if m.LastIndex > 0 {
			answer++
		}
	}
	if answer <= voters/2 {
		return fmt.Errorf("shard %d: remove %s: %w: %d of %d voters answer", s.id, replica, ErrNoQuorum, answer, voters)
	}
	// An earlier promotion may wait for its answer still (Promote).
	err := s.reconfigure(ctx, "apply all before removing", replica, func(t time.Duration) raft.Future { return s.raft().Barrier(t) })
	if err != nil {
		return err
	}
	return s.reconfigure(ctx, "remove", replica, func(t time.Duration) raft.Future {
		return s.raft().RemoveServer(raft.ServerID(replica), 0, t)
	})
}

// hangUp ends the connections to replicas that are no members any more. Raft would keep them in
// its pool, with a quarter of a megabyte each, for as long as it runs.
func (s *Shard) hangUp() {
	members := s.Members()
	gone := func(replica string) bool {
		return !slices.ContainsFunc(members, func(m Member) bool { return m.Replica == replica })
	}
	s.lines.forget(gone)
	if t := s.instance.Load().transport; t != nil && t.streams.leadTo(gone) {
		t.CloseStreams() // all that are not in use: what is needed again is opened again
	}
}

// TransferLeadership hands the leadership to a voter; "" is the one that has come furthest. One
// that does not answer, or has not kept up, is ErrLagging.
func (s *Shard) TransferLeadership(ctx context.Context, replica string) error {
	others, _ := s.voters()
	if replica == "" {
		replica = s.nextLeader(ctx)
	}
	if !slices.Contains(others, replica) {
		return fmt.Errorf("shard %d: hand the leadership to %q: it is no other voter", s.id, replica)
	}
	if err := s.keepsUp(ctx, replica); err != nil {
		return fmt.Errorf("shard %d: hand the leadership to %s: %w", s.id, replica, err)
	}
	return s.reconfigure(ctx, "hand the leadership to", replica, func(time.Duration) raft.Future { return s.transferTo(replica) })
}

// keepsUp returns why a voter cannot be handed the leadership now. Raft would begin, and refuse
// every write until the other has all entries, however long that takes: while it is sent the
// state, or for ever where it is gone.
func (s *Shard) keepsUp(ctx context.Context, replica string) error {
	if s.instance.Load().transport.follower(raft.ServerAddress(replica)).unsettled() {
		return fmt.Errorf("%w: it has not taken what it was sent when the leadership was to be handed to it last", ErrLagging)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.heartbeat())
	defer cancel()
	select {
	case a := <-s.lines.ask([]string{replica}):
		switch first, last := s.log.bounds(); {
		case a.err != nil:
			return fmt.Errorf("%w: it does not answer: %w", ErrLagging, a.err)
		case a.last < first || a.last+leadLag < last:
			return fmt.Errorf("%w: it has entries up to %d of %d", ErrLagging, a.last, last)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: it does not answer", ErrLagging)
	}
}

func (s *Shard) reconfigure(ctx context.Context, what, replica string, change func(time.Duration) raft.Future) error {
	if s.proposer.openTerm.Load() == 0 {
		return fmt.Errorf("shard %d: %s %s: %w", s.id, what, replica, kv.ErrNotLeader)
	}
	patience := membersTime
	if end, ok := ctx.Deadline(); ok {
		patience = time.Until(end)
	}
	if patience <= 0 { // Raft would take it for no bound
		return fmt.Errorf("shard %d: %s %s: %w", s.id, what, replica, context.DeadlineExceeded)
	}
	if err := await(ctx, change(patience)); err != nil {
		return fmt.Errorf("shard %d: %s %s: %w", s.id, what, replica, err)
	}
	return nil
}

// await waits for Raft's answer as long as ctx lasts.
func await(ctx context.Context, future raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		if err != nil {
			return proposalError(err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, ctx.Err())
	}
}

// NewReplica makes the rows of a replica of a shard on this node that is to join a
// group, and returns its id. A replica that is there already keeps its id.
func (n *Node) NewReplica(shard uint32) (string, error) {
	n.making.Lock()
	defer n.making.Unlock()
	key := stateRowKey(stateReplica, shard)
	b, err := n.cfg.State.Get(nil, key)
	if err == nil {
		row, err := decodeReplicaRow(b)
		if err != nil {
			return "", fmt.Errorf("shard %d: %w", shard, err)
		}
		if row.form != replicaFounding {
			return replicaID(n.stamp.nodeID, row.number), nil
		}
	} else if !errors.Is(err, kv.ErrNotFound) {
		return "", fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	row := replicaRow{form: replicaJoined, number: randomNumber()}
	if err := clearLogs(n.cfg.Log, shard); err != nil {
		return "", err
	}
	if err := setSync(n.cfg.State, key, row.encode()); err != nil {
		return "", fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	return replicaID(n.stamp.nodeID, row.number), nil
}

// Replicas returns the shards that this node has replicas of, ascending.
func (n *Node) Replicas() ([]uint32, error) {
	it, err := n.cfg.State.NewIter(kv.PrefixSpan([]byte{stateSpace, stateReplica}))
	if err != nil {
		return nil, fmt.Errorf("replica rows: %w", err)
	}
	var out []uint32
	for ok := it.First(); ok; ok = it.Next() {
		out = append(out, shardOfRow(it.Key()))
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return nil, fmt.Errorf("replica rows: %w", err)
	}
	return out, nil
}

// ReplicaOf returns the id of this node's replica of a shard, whether or not it runs; ""
// where there is none.
func (n *Node) ReplicaOf(shard uint32) (string, error) {
	b, err := n.cfg.State.Get(nil, stateRowKey(stateReplica, shard))
	if errors.Is(err, kv.ErrNotFound) {
		return "", nil
	}
	row := replicaRow{}
	if err == nil {
		row, err = decodeReplicaRow(b)
	}
	if err != nil {
		return "", fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	return replicaID(n.stamp.nodeID, row.number), nil
}

// DestroyReplica removes this node's replica of a shard for good: its state, its rows
// and its log. parts are the spans of its state. One that runs, or has a store call under
// way that was left behind, is ErrRunning. Data that is damaged is replaced by nothing: nobody
// meets the damage any more, and compactions do not either. That flushes the store, which
// costs those who read, so data that is well is deleted.
func (n *Node) DestroyReplica(shard uint32, parts kv.SpanSet, damaged bool) error {
	n.making.Lock()
	defer n.making.Unlock()
	if err := n.free(shard); err != nil {
		return fmt.Errorf("shard %d: destroy: %w", shard, err)
	}
	replica, _ := n.ReplicaOf(shard) // if its row is corrupt, its term and vote stay behind
	// State first: without the replica row nothing of it is ever used again.
	parts.Local = slices.Clone(parts.Local)
	for _, row := range []byte{stateApplied, stateReplica, stateInstalled} {
		key := stateRowKey(row, shard)
		parts.Local = append(parts.Local, kv.Span{Lower: key, Upper: append(bytes.Clone(key), 0)})
	}
	remove := deleteParts
	if damaged {
		remove = replaceByNothing
	}
	if err := remove(n.cfg.State, parts); err != nil {
		return fmt.Errorf("shard %d: destroy: %w", shard, err)
	}
	n.stable.dropReplica(replica)
	return clearLogs(n.cfg.Log, shard)
}

func deleteParts(store kv.Store, parts kv.SpanSet) error {
	b := store.NewBatch()
	var err error
	for _, span := range parts.Spans() {
		err = errors.Join(err, b.DeleteRange(span))
	}
	if err == nil {
		err = b.Commit(kv.Sync)
	}
	return errors.Join(err, b.Close())
}

func replaceByNothing(store kv.Store, parts kv.SpanSet) error {
	r, err := store.Replace(parts)
	if err != nil {
		return err
	}
	return errors.Join(r.Commit(nil), r.Close())
}
