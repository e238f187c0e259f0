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

// Member is a replica in a shard's Raft configuration.
type Member struct {
	Replica, Node string
	Voter         bool
	LastIndex     uint64 // set only by Progress; 0 if the replica did not respond
}

const (
	// membershipTimeout limits a membership change whose context has no deadline.
	membershipTimeout = 10 * time.Second
	// maxPromoteLag is the number of entries by which a learner may lag when it is promoted. It
	// equals the default of Limits.KeepEntries.
	maxPromoteLag = 1024
	// maxTransferLag is the number of entries by which the target of a leadership transfer may lag.
	// The shard rejects writes until the target has caught up.
	maxTransferLag = 128
)

// Members returns the latest configuration that this replica knows.
func (s *Shard) Members() []Member {
	f := s.raft().GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return membersOf(f.Configuration())
}

// Progress is like Members, but also sets LastIndex for the replicas that respond before ctx ends.
func (s *Shard) Progress(ctx context.Context) []Member {
	members := s.Members()
	var others []string
	byID := map[string]*Member{}
	for i := range members {
		m := &members[i]
		if m.Replica == s.replica {
			m.LastIndex = s.lastEntry()
			continue
		}
		others, byID[m.Replica] = append(others, m.Replica), m
	}
	responses := s.lines.ask(others)
	for range others {
		select {
		case resp := <-responses:
			byID[resp.replica].LastIndex = resp.last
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
	return max(last, s.fsm.appliedIndex.Load())
}

// AddLearner adds a non-voting replica. It is idempotent. The learner receives a snapshot if the
// log is long or the shard was split. To find out about a split, the leader first applies its whole
// log.
func (s *Shard) AddLearner(ctx context.Context, replica string) error {
	err := s.reconfigure(ctx, "apply the log before adding", replica, func(t time.Duration) raft.Future { return s.raft().Barrier(t) })
	if err != nil {
		return err
	}
	if err := s.truncateForJoin(ctx, replica); err != nil {
		return fmt.Errorf("shard %d: truncate the log before adding %s: %w", s.id, replica, err)
	}
	return s.reconfigure(ctx, "add", replica, func(t time.Duration) raft.Future {
		return s.raft().AddNonvoter(raft.ServerID(replica), raft.ServerAddress(replica), 0, t)
	})
}

// Promote makes a learner a voter. It returns ErrLagging if the learner is unreachable or more than
// 1,024 entries behind, because such a voter could cost the group its quorum.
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
		return fmt.Errorf("shard %d: promote %s: not a member", s.id, replica)
	case m.LastIndex == 0:
		return fmt.Errorf("shard %d: promote %s: %w: no response", s.id, replica, ErrLagging)
	case m.LastIndex+maxPromoteLag < last:
		return fmt.Errorf("shard %d: promote %s: %w: it is at index %d of %d", s.id, replica, ErrLagging, m.LastIndex, last)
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

// RemoveReplica removes a replica from the group. It is idempotent. It returns ErrNoQuorum unless a
// majority of the remaining voters is reachable.
func (s *Shard) RemoveReplica(ctx context.Context, replica string) error {
	voters, reachable := 0, 0
	for _, m := range s.Progress(ctx) {
		if !m.Voter || m.Replica == replica {
			continue
		}
		voters++
		if m.LastIndex > 0 {
			reachable++
		}
	}
	if reachable <= voters/2 {
		return fmt.Errorf("shard %d: remove %s: %w: %d of %d voters responded", s.id, replica, ErrNoQuorum, reachable, voters)
	}
	// The barrier commits any earlier promotion that is still stuck. See override.Raft.Promote.
	err := s.reconfigure(ctx, "apply the log before removing", replica, func(t time.Duration) raft.Future { return s.raft().Barrier(t) })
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

// TransferLeadership makes another voter the leader. If replica is empty, it picks the most
// up-to-date voter. It returns ErrLagging if the target is unreachable or too far behind.
func (s *Shard) TransferLeadership(ctx context.Context, replica string) error {
	others, _ := s.voters()
	if replica == "" {
		replica = s.pickSuccessor(ctx)
	}
	if !slices.Contains(others, replica) {
		return fmt.Errorf("shard %d: transfer leadership to %q: the target must be another voter", s.id, replica)
	}
	if err := s.checkTransferTarget(ctx, replica); err != nil {
		return fmt.Errorf("shard %d: transfer leadership to %s: %w", s.id, replica, err)
	}
	return s.reconfigure(ctx, "transfer leadership to", replica, func(time.Duration) raft.Future { return s.transferTo(replica) })
}

// checkTransferTarget returns ErrLagging if a voter cannot take over promptly. Raft rejects all
// writes while it waits for the target to catch up.
func (s *Shard) checkTransferTarget(ctx context.Context, replica string) error {
	if s.instance.Load().transport.follower(raft.ServerAddress(replica)).unsettled() {
		return fmt.Errorf("%w: an earlier transfer to it failed recently", ErrLagging)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.heartbeat())
	defer cancel()
	select {
	case resp := <-s.lines.ask([]string{replica}):
		switch first, last := s.log.bounds(); {
		case resp.err != nil:
			return fmt.Errorf("%w: no response: %w", ErrLagging, resp.err)
		case resp.last < first || resp.last+maxTransferLag < last:
			return fmt.Errorf("%w: it is at index %d of %d", ErrLagging, resp.last, last)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: no response", ErrLagging)
	}
}

func (s *Shard) reconfigure(ctx context.Context, what, replica string, change func(time.Duration) raft.Future) error {
	if s.proposer.openTerm.Load() == 0 {
		return fmt.Errorf("shard %d: %s %s: %w", s.id, what, replica, kv.ErrNotLeader)
	}
	timeout := membershipTimeout
	if end, ok := ctx.Deadline(); ok {
		timeout = time.Until(end)
	}
	if timeout <= 0 { // Raft would treat this as no timeout.
		return fmt.Errorf("shard %d: %s %s: %w", s.id, what, replica, context.DeadlineExceeded)
	}
	if err := await(ctx, change(timeout)); err != nil {
		return fmt.Errorf("shard %d: %s %s: %w", s.id, what, replica, err)
	}
	return nil
}

// await waits until future completes or ctx ends.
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

// NewReplica creates an empty local replica that can join an existing group, and returns its ID. If
// the replica already exists, it returns the existing ID.
func (n *Node) NewReplica(shard uint32) (string, error) {
	n.replicaMu.Lock()
	defer n.replicaMu.Unlock()
	key := stateRowKey(stateReplica, shard)
	b, err := n.cfg.State.Get(nil, key)
	if err == nil {
		row, err := decodeReplicaRow(b)
		if err != nil {
			return "", fmt.Errorf("shard %d: %w", shard, err)
		}
		if row.origin != replicaBootstrapping {
			return replicaID(n.identity.nodeID, row.number), nil
		}
	} else if !errors.Is(err, kv.ErrNotFound) {
		return "", fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	row := replicaRow{origin: replicaJoined, number: randomNumber()}
	if err := clearLogs(n.cfg.Log, shard); err != nil {
		return "", err
	}
	if err := setSync(n.cfg.State, key, row.encode()); err != nil {
		return "", fmt.Errorf("shard %d: replica row: %w", shard, err)
	}
	return replicaID(n.identity.nodeID, row.number), nil
}

// Replicas returns the IDs of the shards that have a replica on this node, in ascending order.
func (n *Node) Replicas() ([]uint32, error) {
	it, err := n.cfg.State.NewIter(kv.PrefixSpan([]byte{statePrefix, stateReplica}))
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

// ReplicaOf returns the ID of the local replica of a shard, running or not, or "" if there is none.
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
	return replicaID(n.identity.nodeID, row.number), nil
}

// DestroyReplica deletes the state, metadata and log of a stopped replica. parts are the spans of
// its state. It returns ErrRunning if the replica has not fully stopped.
//
// If corrupt is set, the spans are excised, so that not even compactions read them again. That
// flushes the whole store, so healthy data is deleted normally.
func (n *Node) DestroyReplica(shard uint32, parts kv.SpanSet, corrupt bool) error {
	n.replicaMu.Lock()
	defer n.replicaMu.Unlock()
	if err := n.checkNotRunning(shard); err != nil {
		return fmt.Errorf("shard %d: destroy: %w", shard, err)
	}
	replica, _ := n.ReplicaOf(shard) // If the row is corrupt, the term and vote are left behind.
	// Delete the state first. Without the replica row, the rest is never used again.
	parts.Local = slices.Clone(parts.Local)
	for _, row := range []byte{stateApplied, stateReplica, stateInstalled} {
		key := stateRowKey(row, shard)
		parts.Local = append(parts.Local, kv.Span{Lower: key, Upper: append(bytes.Clone(key), 0)})
	}
	remove := deleteParts
	if corrupt {
		remove = exciseParts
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

func exciseParts(store kv.Store, parts kv.SpanSet) error {
	r, err := store.Replace(parts)
	if err != nil {
		return err
	}
	return errors.Join(r.Commit(nil), r.Close())
}
