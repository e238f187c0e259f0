package override

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// preVoteInterval is the delay between pre-vote attempts. Retries are needed because the other
	// voters may not have noticed the leader's failure yet, or may not have applied the shard split
	// that created the group.
	preVoteInterval = 20 * time.Millisecond
	// staggerDivisor spaces out elections to avoid split votes. Each voter campaigns
	// Config.Timeout/staggerDivisor later than the previous voter.
	staggerDivisor = 5
)

// Campaign starts an election as soon as a pre-vote shows that this replica can win. It returns
// when the election starts, a leader is known, the term changes or ctx ends.
//
// Failover: on its own, hashicorp/raft waits one to three heartbeat timeouts before an election,
// even if the leader's process has exited or the group has never had a leader.
func (r *Raft) Campaign(ctx context.Context) {
	others, need := r.OtherVoters()
	r.campaign(ctx, others, need, 0)
}

// campaign is Campaign with an initial delay. It reports whether it started an election.
func (r *Raft) campaign(ctx context.Context, others []string, need int, delay time.Duration) bool {
	term := r.CurrentTerm()
	for ; wait.Sleep(ctx, delay) == nil && r.cfg.State.Fault() == nil &&
		r.transport.ctx.Err() == nil; delay = preVoteInterval {
		if _, leader := r.LeaderWithID(); leader != "" || r.CurrentTerm() != term {
			return false
		}

		// A forced election raises the term and deposes any leader, so a majority must agree to it first.
		if r.transport.preVote(term+1, others, need) {
			r.ForceElection()
			return true
		}
	}
	return false
}

// ForceElection starts an election without a pre-vote. It sends this replica a TimeoutNow request, as a
// leader would during a leadership transfer. The election follows the normal rules, so it is safe, but it
// deposes any current leader. A replica that is its group's only voter calls ForceElection at startup.
func (r *Raft) ForceElection() {
	r.transport.spawn(func() {
		r.transport.inject(r.transport.deliver, &raft.TimeoutNowRequest{RPCHeader: rpcHeader(r.cfg.Replica)})
	})
}

// preVote reports whether enough other voters would vote for this replica in term. need is the
// number of votes required from them.
func (t *raftTransport) preVote(term uint64, others []string, need int) bool {
	req := &raft.RequestPreVoteRequest{RPCHeader: rpcHeader(t.cfg.Replica), Term: term}
	req.LastLogIndex, req.LastLogTerm = t.lastEntry()

	// The channel has room for every response, because the function returns as soon as it has enough votes.
	granted := make(chan bool, len(others))
	for _, voter := range others {
		started := t.spawn(func() {
			var resp raft.RequestPreVoteResponse
			err := t.RequestPreVote(raft.ServerID(voter), raft.ServerAddress(voter), req, &resp)
			granted <- err == nil && resp.Granted
		})
		if !started {
			return false
		}
	}

	for left := len(others); need > 0 && left > 0; left-- {
		if <-granted {
			need--
		}
	}
	return need <= 0
}

// NodeDown notifies r that a node's process has exited. If the leader was on that node, r tries to
// start an election in the background. A mistaken call is harmless, because voters that still have
// a leader reject the pre-vote.
func (r *Raft) NodeDown(node string) { r.transport.spawn(func() { r.replaceLeaderOn(node, 0) }) }

// NodeSilent is like NodeDown, but for an unresponsive node, which may be paused or partitioned.
// This replica campaigns only after the leader's lease has expired. By then, a partitioned leader
// steps down on its own.
func (r *Raft) NodeSilent(node string) {
	r.transport.spawn(func() {
		// A node also falls silent if it has handed over all its shards. Any contact during the wait shows that
		// this shard has a leader.
		contact := r.LastContact()
		if wait.Sleep(r.transport.ctx, time.Until(contact.Add(r.cfg.Timeout*3/2))) == nil &&
			r.LastContact().Equal(contact) {
			// Add a delay to avoid a split vote with a voter that detected the unresponsive leader earlier.
			r.replaceLeaderOn(node, r.cfg.Timeout/staggerDivisor/2)
		}
	})
}

func (r *Raft) replaceLeaderOn(node string, delay time.Duration) {
	_, leader := r.LeaderWithID()
	term := r.CurrentTerm()
	if leader == "" || string(leader) == r.cfg.Replica || kv.NodeOf(string(leader)) != node {
		// As far as this replica knows, the failed node was not the leader, so there is usually nothing
		// to do. The exception is if this replica is a candidate whose pre-vote failed. It campaigns
		// now, because Raft would wait a full election timeout before retrying.
		if _, lastTerm := r.transport.lastEntry(); r.State() != raft.Candidate || lastTerm != term {
			return
		}
	}

	// A learner gets heartbeats and so notices the failure too, but it cannot be elected.
	if !slices.Contains(voters(r.Raft), r.cfg.Replica) {
		return
	}

	// The failed node still counts toward the size of the quorum. It is not asked for a pre-vote, because a round
	// that lacks votes would wait for its response.
	others, need := r.OtherVoters()
	others = slices.DeleteFunc(others, func(replica string) bool { return kv.NodeOf(replica) == node })

	// Voters campaign one after another. The order varies by shard to spread the new leaders over the nodes.
	rank, _ := slices.BinarySearch(slices.Sorted(slices.Values(others)), r.cfg.Replica)
	turn := (rank + int(r.cfg.Shard)) % (len(others) + 1)

	// Forget the leader before waiting for a turn, so that this replica can grant the pre-votes of earlier voters.
	r.transport.forgetLeader(term)

	// After this timeout, Raft's own election timer takes over.
	ctx, cancel := context.WithTimeout(r.transport.ctx, 2*r.cfg.Timeout)
	defer cancel()
	if r.campaign(ctx, others, need, delay+time.Duration(turn)*r.cfg.Timeout/staggerDivisor) {
		r.cfg.Logger.Info("started an election because the leader's node is unreachable", "peer", node, "term", term+1)
	}
}

// forgetLeader makes this replica forget the leader of term, by injecting a heartbeat with an empty sender.
//
// Failover: as long as a hashicorp/raft follower knows of a leader, it rejects all pre-votes. That
// would delay an election until the follower's own heartbeat timeout expires.
func (t *raftTransport) forgetLeader(term uint64) {
	t.inject(t.deliver, &raft.AppendEntriesRequest{RPCHeader: rpcHeader(""), Term: term})
}
