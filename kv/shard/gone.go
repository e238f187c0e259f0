package shard

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// A process that is killed says nothing, and its groups would be without a leader until
// a heartbeat timeout has passed. But its connections end, and its port refuses new ones: a
// node that sees both takes the other for gone, and the shards that it led elect at once.
//
// Being wrong must not cost a leader that lives: a replica forgets the leader and asks the
// other voters as Raft's own pre-vote does, and those that still hear the leader refuse.
// It raises the term only where a majority would vote for it.

// goneLooks are the pauses before each call to a node whose connection ended: a process
// that ends closes its connections and its port one after the other.
var goneLooks = [...]time.Duration{0, 10 * time.Millisecond, 50 * time.Millisecond, 200 * time.Millisecond}

// turnPart is the part of a heartbeat timeout that one voter lets another go first.
const turnPart = 5

// missed looks after a node whose heartbeats ended with their connection.
func (b *beats) missed(node string) {
	if !b.refuses(node) {
		return
	}
	n := b.node
	n.mu.Lock()
	shards := n.runningShards()
	n.mu.Unlock()
	for _, s := range shards {
		b.wg.Go(func() { s.succeed(b, node, 0) }) // within a goroutine of wg
	}
}

// onSilence replaces the leaders on a node that has stopped sending heartbeats, because it is
// paused or partitioned. Raft alone can take several heartbeat timeouts: each follower notices
// after one to three, and rejects pre-votes until then.
func (b *beats) onSilence(node string) {
	n, timeout := b.node, b.node.cfg.PeerHeartbeat
	n.mu.Lock()
	shards := n.runningShards()
	n.mu.Unlock()
	for _, s := range shards {
		b.beside(func() {
			// Wait longer than the lease, after which a running leader steps down anyway.
			contact := s.raft().LastContact()
			if rest(b.ctx, time.Until(contact.Add(timeout*3/2))) && s.raft().LastContact().Equal(contact) {
				// The delay avoids a split vote with a voter that noticed the silence earlier.
				s.succeed(b, node, timeout/turnPart/2)
			}
		})
	}
}

// refuses reports whether nobody listens on a node's port.
func (b *beats) refuses(node string) bool {
	for _, pause := range goneLooks {
		if !rest(b.ctx, pause) {
			return false
		}
		ctx, cancel := context.WithTimeout(b.ctx, transportTimeout)
		conn, err := b.node.cfg.Dial(ctx, node)
		cancel()
		switch {
		case err == nil:
			_ = conn.Close()
		case errors.Is(err, syscall.ECONNREFUSED):
			return true
		}
	}
	return false
}

// succeed lets this replica stand for election if it follows one on a node that is gone.
// The voters take turns, so that their votes are not split; who comes first differs
// by shard. The first turn begins after delay.
func (s *Shard) succeed(b *beats, node string, delay time.Duration) {
	i := s.instance.Load()
	_, leader := i.raft.LeaderWithID()
	term, timeout := i.raft.CurrentTerm(), s.heartbeat()
	follows := leader != "" && string(leader) != s.replica && NodeOf(string(leader)) == node
	// A replica whose pre-vote came too early would wait an election timeout to try again.
	preVoting := i.raft.State() == raft.Candidate && s.lastPosition().Term == term
	if i.transport == nil || !follows && !preVoting {
		return
	}
	others, need := s.voters()
	others = slices.DeleteFunc(others, func(r string) bool { return NodeOf(r) == node })
	turn, ok := s.turn(others)
	if !ok {
		return
	}
	i.transport.forget(term)
	ctx, cancel := context.WithTimeout(b.ctx, 2*timeout) // Raft has elected by itself then
	defer cancel()
	if s.standWhenWanted(ctx, others, need, delay+time.Duration(turn)*timeout/turnPart) {
		s.logger.Info("the leader's node is gone; stood for election", "node", node, "term", term+1)
	}
}

// turn returns the place of this replica among the voters that are left; false where it
// is none.
func (s *Shard) turn(others []string) (int, bool) {
	left := append(slices.Clone(others), s.replica)
	slices.Sort(left)
	votes := slices.ContainsFunc(s.Members(), func(m Member) bool { return m.Voter && m.Replica == s.replica })
	return (slices.Index(left, s.replica) + int(s.id)) % len(left), votes
}

// forget makes this replica forget who leads the term, by a message of no leader: it
// would refuse its vote to others until its own heartbeat timeout.
func (p *peerTransport) forget(term uint64) {
	answer := make(chan raft.RPCResponse, 1)
	p.hand(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term,
	}})
	select {
	case <-answer:
	case <-p.stop:
	}
}
