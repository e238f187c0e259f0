package router

import (
	"errors"

	"github.com/lianadb/liana/graph"
)

// A readPolicy makes the decisions of one attempt: where a request goes, and whether it is batched,
// hedged or repeated. It sends nothing and does not change during the attempt.
type readPolicy[I, R any] struct {
	call    *readCall[I, R]
	attempt int // 0 for the first attempt
	// These are the results of Router.IsStandby and Router.isCutOff.
	isStandby, isCutOff bool
}

// triesFollowers reports whether the attempt prefers fresh followers on other nodes to their leaders.
func (p *readPolicy[I, R]) triesFollowers() bool {
	switch {
	case p.call.opts.NeedsLeader() || p.isCutOff:
		return false
	case p.isStandby:
		return p.attempt < standbyAttempts
	}
	return p.attempt == 0 && !p.call.opts.PreferLeader
}

// isFast reports whether the attempt may batch and hedge. A standby does neither in its later attempts, because a
// replica needs the options of the call to wait for its token, or to accept older data.
func (p *readPolicy[I, R]) isFast() bool {
	if p.isStandby {
		return p.attempt == 0 && !p.isCutOff
	}
	return p.attempt < fastAttempts
}

// chooseNode returns the node that gets the items of a shard.
func (p *readPolicy[I, R]) chooseNode(shard uint32) string {
	r := p.call.router
	switch {
	case p.triesFollowers():
		return r.chooseReplica(shard)
	case p.call.opts.NeedsLeader():
		return r.chooseNode(shard, p.attempt, kindLeaderRead)
	case p.triesReadReplicas(shard):
		if node := r.chooseReadReplica(shard, p.attempt); node != "" {
			return node
		}
	}
	return r.chooseNode(shard, p.attempt, kindLocalRead)
}

// triesReadReplicas reports whether the attempt goes to a read replica, which may be the last copy of the shard.
// Only MaxStaleness allows a replica without a leader to respond. The voters get the fast attempts and every other
// later one, because they have the newer data. A standby has its own order.
func (p *readPolicy[I, R]) triesReadReplicas(shard uint32) bool {
	if p.call.opts.MaxStaleness == 0 || p.isStandby || p.attempt < fastAttempts || p.attempt%2 != 0 {
		return false
	}
	return !p.call.router.Leads(shard) && p.call.router.knownLeader(shard) == ""
}

// optionsFor returns the options of a request to another node.
func (p *readPolicy[I, R]) optionsFor(req *readRequest[R]) graph.ReadOptions {
	opts := p.call.opts
	if p.triesFollowers() || req.hedgeOf != nil {
		opts.MaxStaleness = 0 // Older data is acceptable only if no fresh copy responds.
	}
	return opts
}

// mayHedge reports whether the attempt sends slow requests to a second node.
func (p *readPolicy[I, R]) mayHedge() bool {
	return p.isFast() && !p.call.opts.NeedsLeader()
}

// hedgeWins reports whether the attempt should stop waiting for the request that req duplicates. If a
// follower is slow and the next one is behind the token, it is time to ask the leader.
func (p *readPolicy[I, R]) hedgeWins(req *readRequest[R]) bool {
	if p.triesFollowers() {
		return req.err == nil || errors.Is(req.err, graph.ErrNotFresh)
	}

	// The slow node is presumably the leader, which has the newest data. Only a usable result is a reason to stop
	// waiting for it.
	for j := range req.indexes {
		if req.err == nil && p.accepts(req, j) {
			return true
		}
	}
	return false
}

// accepts reports whether result j of a successful request settles its item. No node checks the tokens of a batch, so
// the hedge of a request to the leader may return a result that is too old. The item then waits for the leader.
func (p *readPolicy[I, R]) accepts(req *readRequest[R], j int) bool {
	if p.call.batch == nil || req.hedgeOf == nil || p.triesFollowers() {
		return true
	}
	return p.call.batch.isFresh(req.indexes[j], &req.results[j])
}

// mustRepeatAlone reports whether the nodes have to see a call by itself, after a batch has left items unread.
func (p *readPolicy[I, R]) mustRepeatAlone(failure error) bool {
	if errors.Is(failure, errBehindToken) {
		// Given the token, the presumed leader can wait for it, reject it, or name the actual leader.
		return !p.triesFollowers()
	}
	return !graph.CanRetryRead(failure) // Another call may have caused the error.
}
