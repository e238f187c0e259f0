package shard

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/transport"
	"github.com/lianadb/liana/kv/wait"
)

// A disk with a delay of Limits.StoreTimeout/slowEverywhereDivisor is reported even if no other disk is faster.
const slowEverywhereDivisor = 10

// watchDelay compares the delay of this node's disk with those of the other voters. It transfers the leadership of
// all shards while the disk is much slower. See diskmon.Gauge.
func (n *Node) watchDelay() {
	wait.Every(n.stop, n.disk.CheckInterval(), func() {
		suspect := n.disk.Gauge.Sample()
		problem, hasFasterPeer := n.checkDelay()
		switch previous, _ := n.delayProblem.Swap(problem).(string); {
		case problem != "" && previous == "":
			n.cfg.Logger.Error("disk is slow", "problem", problem)
		case problem == "" && previous != "":
			n.cfg.Logger.Info("disk is no longer slow", "problem", previous)
		}

		if hasFasterPeer {
			for _, s := range n.runningShards() {
				n.wg.Go(func() { s.transferToFasterDisk(problem) })
			}
		}

		// A node with few writes would otherwise notice neither that its disk is still slow nor that it has recovered.
		if suspect && len(n.peerVoters()) > 0 {
			n.measureSync()
		}
	})
}

// checkDelay describes why the disk counts as slow, or returns "".
func (n *Node) checkDelay() (problem string, hasFasterPeer bool) {
	delay := n.disk.Gauge.Delay()
	if delay == 0 {
		return "", false
	}

	problem = fmt.Sprintf("writes take %v", delay.Round(time.Millisecond))
	if other, ok := n.findFasterPeer(delay); ok {
		return fmt.Sprintf("%s, but %v on another node", problem, other.Round(100*time.Microsecond)), true
	}
	if delay >= n.cfg.Limits.StoreTimeout/slowEverywhereDivisor {
		return problem, false
	}
	return "", false
}

// peerVoter is a replica on another node that votes together with a local one.
type peerVoter struct {
	local   *Shard
	replica string
}

// peerVoters returns one peerVoter for each node that has any.
func (n *Node) peerVoters() map[string]peerVoter {
	peers := map[string]peerVoter{}
	for _, s := range n.runningShards() {
		if s.Fault() != nil || !s.IsVoter() {
			continue
		}

		others, _ := s.raft().OtherVoters()
		for _, replica := range others {
			// The choice is stable, so the probes keep using the same connections.
			if known, ok := peers[kv.NodeOf(replica)]; !ok || s.id < known.local.id {
				peers[kv.NodeOf(replica)] = peerVoter{s, replica}
			}
		}
	}
	return peers
}

// findFasterPeer returns the delay of another voter's disk that is much shorter than delay, if there is one.
func (n *Node) findFasterPeer(delay time.Duration) (time.Duration, bool) {
	var responses []<-chan transport.Status
	for _, peer := range n.peerVoters() {
		responses = append(responses, peer.local.raft().Probe(peer.replica))
	}

	for _, response := range responses {
		if st := <-response; st.Err == nil && diskmon.MuchSlower(delay, st.DiskDelay) {
			return st.DiskDelay, true
		}
	}
	return 0, false
}

// measureSync times a sync of the log store that changes no data.
func (n *Node) measureSync() {
	start := n.disk.Now()
	if err := setSync(n.cfg.Log, logIdentityKey(), n.identity.encode()); err != nil {
		n.cfg.Logger.Warn("failed to measure the delay of the disk", "error", err)
		return
	}
	n.disk.Gauge.Record(time.Duration(n.disk.Now() - start))
}

// transferToFasterDisk transfers leadership, if this replica is the leader and a voter with a much faster disk can
// take over.
func (s *Shard) transferToFasterDisk(problem string) {
	transfers := &s.diskTransfers
	if s.raft().State() != raft.Leader || s.fault.get() != nil || !transfers.mu.TryLock() {
		return
	}
	defer transfers.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), s.storeTimeout())
	defer cancel()

	gauge := &s.node.disk.Gauge
	for _, m := range s.successors(ctx) {
		if diskmon.MuchSlower(gauge.Delay(), m.diskDelay) && s.transferTo(ctx, m.Replica) {
			gauge.Hold()
			transfers.count.Add(1)
			s.logger.Warn("transferred leadership to a node with a faster disk", "problem", problem)
			return
		}
	}
}
