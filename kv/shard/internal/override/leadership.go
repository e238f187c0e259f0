package override

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// CheckLeadership returns nil if a majority of the voters report that they have not advanced past
// the given term. That proves that no newer leader was elected before the call. This is the quorum
// check of ReadIndex (Ongaro's dissertation, section 6.4). Any error matches kv.ErrNotLeader.
//
// Safety: hashicorp/raft's VerifyLeader counts learners, and counts responses to heartbeats that
// were sent before the call. Either flaw lets a deposed leader serve a stale read.
func (r *Raft) CheckLeadership(term uint64) error {
	others, need := r.OtherVoters()
	responses := r.Probe(others...)

	lastErr := errors.New("too few voters")
	for left := len(others); need > 0; left-- {
		if left < need {
			return fmt.Errorf("%w: cannot reach a majority of the voters: %w", kv.ErrNotLeader, lastErr)
		}
		switch resp := <-responses; { // Probes have their own timeout.
		case resp.Err != nil:
			lastErr = resp.Err
		case resp.Term > term:
			return kv.ErrNotLeader
		default:
			need--
		}
	}

	if r.CurrentTerm() != term { // This replica counts toward the majority, so check its term too.
		return kv.ErrNotLeader
	}
	return nil
}

// Promote makes a learner a voter and then appends a barrier entry to the log.
//
// Liveness: hashicorp/raft starts replicating the configuration change before it counts the new voter
// toward the quorum, so an early acknowledgment from that voter is ignored. If the quorum needs that voter,
// the change cannot commit until the voter acknowledges another entry. The barrier provides that entry.
func (r *Raft) Promote(replica string, timeout time.Duration) raft.Future {
	future := r.AddVoter(raft.ServerID(replica), raft.ServerAddress(replica), 0, timeout)
	r.Barrier(timeout)
	return future
}

// transferRetrySends is how many messages the leader must send to a follower before retrying a
// failed leadership transfer to that follower. A failed transfer can leave a stale request in a
// channel of hashicorp/raft's replication goroutine. For each send, that goroutine selects a ready
// channel at random, so after this many sends it has almost certainly consumed the stale request.
const transferRetrySends = 16

// CanTransferTo reports whether leadership may be transferred to replica. After a failed
// TransferTo, it returns false until replication to that replica has resumed.
//
// Liveness: if the goroutine that replicates to the target is stuck, a failed transfer leaves its
// request in that goroutine's queue. A second transfer would wait behind the request without a
// timeout. During that wait, hashicorp/raft rejects all writes, even in later terms.
func (r *Raft) CanTransferTo(replica string) bool {
	return r.transport.follower(raft.ServerAddress(replica)).canTransfer()
}

// TransferTo starts a leadership transfer to replica. If the future reports an error, CanTransferTo
// returns false until another transferRetrySends messages have been sent to that replica.
func (r *Raft) TransferTo(replica string) raft.Future {
	target := raft.ServerAddress(replica)
	follower := r.transport.follower(target)

	// If the target has not acknowledged the last entry yet, the transfer waits for its replication goroutine. That
	// goroutine must not stay parked, because Raft rejects writes meanwhile and so nothing else would wake it.
	follower.transferEnd.Store(new(time.Now().Add(r.cfg.Timeout)))
	r.transport.quiescer.wake()

	return transferFuture{r.LeadershipTransferToServer(raft.ServerID(replica), target), follower}
}

type transferFuture struct {
	raft.Future
	target *follower
}

func (f transferFuture) Error() error {
	err := f.Future.Error()
	if err != nil {
		f.target.transferAfter.Store(f.target.sends.Load() + transferRetrySends)
	}
	return err
}

// TransferBeforeClose transfers leadership and reports whether this replica stepped down. It polls
// the Raft state instead of waiting on the transfer's future. That future never completes if
// hashicorp/raft is shut down while stuck in a store call.
func (r *Raft) TransferBeforeClose(replica string) bool {
	failures := r.transport.failedTimeoutNows.Load()
	deadline := time.Now().Add(2 * r.cfg.Timeout)

	for r.TransferTo(replica); r.State() == raft.Leader; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) || r.cfg.State.Fault() != nil ||
			r.transport.failedTimeoutNows.Load() != failures {
			return false
		}
	}
	return true
}

// TimeoutNow implements raft.Transport. It gives up after one heartbeat timeout.
//
// Failover: hashicorp/raft rejects writes until this call returns, even after the transfer has
// timed out. An unreachable target would block writes for the whole network timeout.
func (t *raftTransport) TimeoutNow(
	id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) (err error) {
	// The call may outlive this function, so it must not write to resp.
	done := make(chan error, 1)
	result := new(raft.TimeoutNowResponse)
	go func() { done <- t.NetworkTransport.TimeoutNow(id, target, req, result) }()

	select {
	case err = <-done:
		*resp = *result
	case <-time.After(t.cfg.Timeout):
		err = fmt.Errorf("replica %s did not respond to the leadership transfer", target)
	}

	if err != nil {
		t.failedTimeoutNows.Add(1)
	}
	return err
}
