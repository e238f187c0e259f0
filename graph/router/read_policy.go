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
}

// triesFollowers reports whether the attempt prefers the followers on other nodes to their leaders.
func (p *readPolicy[I, R]) triesFollowers() bool {
	return p.attempt == 0 && !p.call.needsLeader() && !p.call.opts.PreferLeader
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
		if node := r.chooseReadReplica(shard, p.attempt == fastAttempts); node != "" {
			return node
		}
	}
	return r.chooseNode(shard, p.attempt, kindLocalRead)
}

// triesReadReplicas reports whether the attempt goes to a read replica, which may be the last copy that satisfies
// the token. Only AtLeastAsFresh allows a replica without a leader to respond. The voters get the fast attempts
// and every other later one, because they have the newer data.
func (p *readPolicy[I, R]) triesReadReplicas(shard uint32) bool {
	if p.call.opts.Level != graph.AtLeastAsFresh || p.attempt < fastAttempts || p.attempt%2 != 0 {
		return false
	}
	return !p.call.router.Leads(shard) && p.call.router.knownLeader(shard) == ""
}

// mergedBytes reports whether req may share a message with the reads of other calls, and how many bytes it would add.
func (p *readPolicy[I, R]) mergedBytes(req *readRequest[R]) (bytes int, ok bool) {
	if p.call.merge == nil || p.attempt >= fastAttempts {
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
		// This level honors the token too. Unlike AtLeastAsFresh, it makes a stale follower refuse the read.
		opts.Level = graph.MinimizeLatency
	}
	return opts
}

// mayHedge reports whether the attempt sends slow requests to a second node.
func (p *readPolicy[I, R]) mayHedge() bool {
	return p.attempt < fastAttempts && !p.call.needsLeader()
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
