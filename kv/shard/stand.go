package shard

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// A replica need not wait for the silence of a leader where it knows that there is none:
// the leader's node is gone (gone.go), or the shard was just split off and never had one. It asks the
// other voters as Raft's own pre-vote does and stands for election once enough would vote
// for it. So a leader that others hear is left alone, and no term rises in vain.

// canvassAgain is the pause before others are asked anew: they may notice later, or be
// born later.
const canvassAgain = 20 * time.Millisecond

// Campaign has the replica of a shard without a leader stand for election as soon as it can
// win. It returns when the replica stands, a leader is known, or ctx ends.
func (s *Shard) Campaign(ctx context.Context) {
	if _, leader := s.raft().LeaderWithID(); leader != "" || s.node.cfg.Dial == nil {
		return
	}
	others, need := s.voters()
	s.standWhenWanted(ctx, others, need, 0)
}

// standWhenWanted has this replica stand for election once as many of the others would vote
// for it as are needed; they are asked first after a wait. It reports whether it stood:
// it does not where another does, or leads, or ctx ends.
func (s *Shard) standWhenWanted(ctx context.Context, others []string, need int, wait time.Duration) bool {
	i := s.instance.Load()
	term := i.raft.CurrentTerm()
	for ; rest(ctx, wait) && s.fault.get() == nil; wait = canvassAgain {
		if _, leader := i.raft.LeaderWithID(); leader != "" || i.raft.CurrentTerm() != term {
			return false
		}
		if i.transport.canvass(term+1, s.lastPosition(), others, need) {
			i.transport.standNow()
			return true
		}
	}
	return false
}

// rest reports whether a pause has passed before ctx ends.
func rest(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// lastPosition is the last entry of the log, or where the state stands that no log follows.
func (s *Shard) lastPosition() raft.Log {
	var last raft.Log
	if _, at := s.log.bounds(); at > 0 && s.log.GetLog(at, &last) == nil {
		return last
	}
	cut := s.fsm.written.Load()
	return raft.Log{Index: cut.index, Term: cut.term}
}

// canvass asks others whether they would vote for this replica, and reports whether as
// many as are needed would.
func (p *peerTransport) canvass(term uint64, last raft.Log, others []string, need int) bool {
	self := []byte(p.streams.replica)
	ask := &raft.RequestPreVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: self, Addr: self},
		Term:      term, LastLogIndex: last.Index, LastLogTerm: last.Term,
	}
	votes := make(chan bool, len(others))
	for _, to := range others {
		asked := p.streams.node.beats.beside(func() {
			var resp raft.RequestPreVoteResponse
			err := p.RequestPreVote(raft.ServerID(to), raft.ServerAddress(to), ask, &resp)
			votes <- err == nil && resp.Granted
		})
		if !asked {
			return false
		}
	}
	for range others {
		if <-votes {
			need--
		}
		if need <= 0 {
			return true
		}
	}
	return need <= 0
}
