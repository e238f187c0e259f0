package transport

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

// Heartbeat is the heartbeat of one leader to one follower.
type Heartbeat struct {
	Shard          uint32
	Term           uint64
	Target, Leader string // replica IDs
	Progress       LeaderProgress
}

// LeaderProgress lets a follower determine how far behind it is.
type LeaderProgress struct {
	TermOpen                  bool // whether AppliedIndex covers all acknowledged writes
	AppliedIndex, CommitIndex uint64
	OldestNeeded              uint64 // the oldest entry that a member needs
}

// HeartbeatResult is a follower's response to a Heartbeat.
type HeartbeatResult struct {
	Term, LastIndex uint64
	Success         bool
	Behind          bool // whether the follower's commit index is below the leader's
	Err             error
}

type pendingHeartbeat struct {
	heartbeat Heartbeat
	progress  func(term uint64) LeaderProgress
	result    chan HeartbeatResult
}

// coalesceDelay returns the length of two waits: the sender's wait to collect heartbeats into a batch, and
// the receiver's wait for a busy replica to respond. Together they take at most half of the heartbeat
// timeout. A longer delay would use less CPU when idle, but would cause elections on an overloaded machine.
func (c *Config) coalesceDelay() time.Duration { return c.HeartbeatTimeout / 4 }

// SendHeartbeat queues hb for the next batch to the follower's node. The returned channel always
// receives a result. The progress callback fills in hb.Progress just before the batch is sent.
func (h *Host) SendHeartbeat(hb Heartbeat, progress func(term uint64) LeaderProgress) <-chan HeartbeatResult {
	result := make(chan HeartbeatResult, 1)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ctx.Err() != nil {
		result <- HeartbeatResult{Err: kv.ErrStopped}
		return result
	}
	node := kv.NodeOf(hb.Target)
	if h.senders[node] == nil {
		s := &heartbeatSender{cfg: &h.cfg, node: node, queue: newMailbox[pendingHeartbeat]()}
		h.senders[node] = s
		h.wg.Go(func() { s.run(h.ctx) })
	}
	h.senders[node].queue.put(pendingHeartbeat{hb, progress, result})
	return result
}

// heartbeatSender coalesces the heartbeats to one node.
type heartbeatSender struct {
	cfg   *Config
	node  string
	queue *mailbox[pendingHeartbeat]

	// These fields are owned by the run goroutine.
	conn          net.Conn
	timestamp     uint64 // the peer's timestamp in its last response on conn, or 0
	lastRoundTrip time.Duration
	unreachable   bool
}

func (s *heartbeatSender) run(ctx context.Context) {
	for s.queue.wait(ctx) {
		if s.collect(ctx) == nil {
			s.send(ctx, s.queue.take(maxHeartbeats))
		}
	}
	s.closeConn()
	for _, p := range s.queue.take(math.MaxInt) {
		p.result <- HeartbeatResult{Err: kv.ErrStopped}
	}
}

// collect waits for more heartbeats. It uses the end of that wait to fetch a new timestamp with an empty batch.
//
// A follower knows only that it was current at the timestamp that a batch carries. With the timestamp of the
// previous batch, it would seem up to two intervals stale, and would refuse reads after a brief pause of its leader.
func (s *heartbeatSender) collect(ctx context.Context) error {
	delay := s.cfg.coalesceDelay()
	if s.conn == nil || s.lastRoundTrip > delay/2 { // Another round trip could delay the heartbeats.
		return wait.Sleep(ctx, delay)
	}
	if err := wait.Sleep(ctx, delay-s.lastRoundTrip); err != nil {
		return err
	}
	s.send(ctx, nil)
	return nil
}

func (s *heartbeatSender) send(ctx context.Context, batch []pendingHeartbeat) {
	start := time.Now()
	results, err := s.roundTrip(ctx, batch)
	s.lastRoundTrip = time.Since(start)
	if err != nil {
		s.closeConn()
		results = slices.Repeat([]HeartbeatResult{
			{Err: fmt.Errorf("heartbeat to node %s: %w", s.node, err)},
		}, len(batch))
	}

	switch {
	case err != nil && !s.unreachable && ctx.Err() == nil:
		s.cfg.Logger.Warn("peer node is unreachable", "peer", s.node, "error", err)
	case err == nil && s.unreachable:
		s.cfg.Logger.Info("peer node is reachable again", "peer", s.node)
	}
	s.unreachable = err != nil

	for i, p := range batch {
		p.result <- results[i]
	}
}

func (s *heartbeatSender) roundTrip(
	ctx context.Context, batch []pendingHeartbeat,
) (results []HeartbeatResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	if s.conn == nil {
		conn, err := s.cfg.dial(ctx, s.node)
		if err != nil {
			return nil, err
		}
		s.conn = conn
		if err := (handshake{forHeartbeats, s.cfg.ClusterID, 0, s.node}).send(ctx, conn); err != nil {
			return nil, err
		}
	}

	defer interruptOnDone(ctx, s.conn)()

	heartbeats := make([]Heartbeat, len(batch))
	for i, p := range batch {
		heartbeats[i] = p.heartbeat
		heartbeats[i].Progress = p.progress(p.heartbeat.Term) // The follower assumes this was read after s.timestamp.
	}
	if err := writeFrame(s.conn, encodeHeartbeats(s.timestamp, heartbeats)); err != nil {
		return nil, err
	}

	frame, err := readFrame(s.conn, maxFrameBytes)
	if err != nil {
		return nil, err
	}

	s.timestamp, results, err = decodeResults(frame, len(batch))
	return results, err
}

func (s *heartbeatSender) closeConn() {
	if s.conn != nil {
		_ = s.conn.Close()
		s.conn = nil
		s.timestamp = 0
	}
}

// heartbeatLoop responds to heartbeats on conn until the connection fails. It returns the ID of the
// remote node, if known.
func (h *Host) heartbeatLoop(conn net.Conn) (remote string) {
	defer conn.Close()
	defer interruptOnDone(h.ctx, conn)()

	var silence *time.Timer // Never stopped: it must still fire if a partition breaks the connection.
	for {
		frame, err := readFrame(conn, maxFrameBytes)
		if err != nil {
			return remote
		}
		timestamp, heartbeats, err := decodeHeartbeats(frame)
		if err != nil {
			return remote
		}

		results := h.dispatchHeartbeats(timestamp, heartbeats)
		if err := writeFrame(conn, encodeResults(uint64(time.Since(h.start)), results)); err != nil {
			return remote
		}

		// Only a heartbeat names its sender, so the timer cannot start with an empty batch.
		if silence != nil {
			silence.Reset(h.cfg.HeartbeatTimeout)
		} else if len(heartbeats) > 0 {
			node := kv.NodeOf(heartbeats[0].Leader)
			remote, silence = node, time.AfterFunc(h.cfg.HeartbeatTimeout, func() { h.cfg.OnNodeSilent(node) })
		}
	}
}

// dispatchHeartbeats passes heartbeats to their replicas and collects the responses. It waits only briefly,
// so that one replica that is blocked on a stalled disk does not delay the responses of all other groups.
func (h *Host) dispatchHeartbeats(timestamp uint64, heartbeats []Heartbeat) []HeartbeatResult {
	var since time.Time
	if timestamp > 0 && timestamp <= uint64(time.Since(h.start)) {
		since = h.start.Add(time.Duration(timestamp))
	}

	pending := make([]chan HeartbeatResult, len(heartbeats))
	for i, hb := range heartbeats {
		pending[i] = make(chan HeartbeatResult, 1)
		if replica, err := h.cfg.Lookup(hb.Shard, hb.Target); err != nil {
			pending[i] <- HeartbeatResult{Err: err}
		} else {
			replica.HandleHeartbeat(hb, since, pending[i])
		}
	}

	ctx, cancel := context.WithTimeout(h.ctx, h.cfg.coalesceDelay())
	defer cancel()
	results := make([]HeartbeatResult, len(heartbeats))
	for i, result := range pending {
		select {
		case results[i] = <-result:
		case <-ctx.Done():
			results[i].Err = errors.New("the replica is busy and did not process the heartbeat in time")
			if len(result) > 0 {
				results[i] = <-result
			}
		}
	}
	return results
}

// refusesConnections reports whether a node's port refuses connections, which means that its
// process is gone. It tries several times, because an exiting process may keep listening briefly
// after it closes its connections.
func (h *Host) refusesConnections(node string) bool {
	for _, delay := range []time.Duration{0, 10 * time.Millisecond, 50 * time.Millisecond, 200 * time.Millisecond} {
		if wait.Sleep(h.ctx, delay) != nil {
			return false
		}

		ctx, cancel := context.WithTimeout(h.ctx, Timeout)
		conn, err := h.cfg.dial(ctx, node)
		cancel()

		// Only a refusal counts. A timeout may mean a pause or a partition, which OnNodeSilent handles.
		switch {
		case err == nil:
			_ = conn.Close()
		case errors.Is(err, syscall.ECONNREFUSED):
			return true
		}
	}
	return false
}
