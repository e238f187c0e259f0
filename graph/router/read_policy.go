package router

import (
	"errors"

	"github.com/lianadb/liana/graph"
)

// A readPolicy makes the decisions of one attempt: where a request goes, and whether it is merged,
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
	case p.call.needsLeader() || p.isCutOff:
		return false
	case p.isStandby:
		return p.attempt < standbyAttempts
	}
	return p.attempt == 0 && !p.call.opts.PreferLeader
}

// isFast reports whether the attempt may merge and hedge. A standby does neither in its later attempts, because a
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
	case p.call.needsLeader():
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

// mergedBytes reports whether req may share a message with the reads of other calls, and how many bytes it would add.
func (p *readPolicy[I, R]) mergedBytes(req *readRequest[R]) (bytes int, ok bool) {
	if p.call.merge == nil || !p.isFast() {
		return 0, false
	}

	for _, i := range req.indexes {
		bytes += p.call.merge.bytes(&p.call.items[i])
		if bytes > maxPartBytes || p.call.awaitsInverse(i) {
			return 0, false
		}
	}
	return bytes, true
}

// optionsFor returns the options of a request to another node that is not merged.
func (p *readPolicy[I, R]) optionsFor(req *readRequest[R]) graph.ReadOptions {
	opts := p.call.opts
	if p.triesFollowers() || req.hedgeOf != nil {
		opts.MaxStaleness = 0 // Older data is acceptable only if no fresh copy responds.
	}
	return opts
}

// mayHedge reports whether the attempt sends slow requests to a second node.
func (p *readPolicy[I, R]) mayHedge() bool {
	return p.isFast() && !p.call.needsLeader()
}

// hedgeWins reports whether the attempt should stop waiting for the request that req duplicates. If a
// follower is slow and the next one is behind the token, it is time to ask the leader.
func (p *readPolicy[I, R]) hedgeWins(req *readRequest[R]) bool {
	if p.triesFollowers() {
		return req.err == nil || errors.Is(req.err, graph.ErrNotFresh)
	}
	return req.err == nil && p.call.allFresh(req)
}

// mustRepeatAlone reports whether the node of a merged request has to see this call by itself.
func (p *readPolicy[I, R]) mustRepeatAlone(req *readRequest[R]) bool {
	switch {
	case !req.merged:
		return false
	case req.err != nil:
		return !graph.CanRetryRead(req.err) // Another call may have caused the error.
	}
	// Given the token, the node can wait for it, reject it, or name the actual leader.
	return !p.triesFollowers() && !p.call.allFresh(req)
}

// mustRepeatVersioned reports whether a local request is repeated without the token. If a replica is
// behind the token, the attempt reads what it can, so that the leader gets only the items of the slots
// that have changed.
func (p *readPolicy[I, R]) mustRepeatVersioned(req *readRequest[R]) bool {
	return errors.Is(req.err, graph.ErrNotFresh) && p.call.merge != nil && p.triesFollowers()
}
