package shard

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/transport"
)

// testCluster is a set of nodes that replicate shard 1 over in-memory connections.
type testCluster struct {
	t     testing.TB
	nodes []*testNode

	mu      sync.Mutex
	blocked map[[2]string]bool // keyed by source and destination node
	up      map[string]*Node

	links []link

	blockDelay atomic.Int64 // delay per snapshot block, in nanoseconds
}

func newCluster(t testing.TB, n int, change func(*NodeConfig)) *testCluster {
	t.Helper()
	tc := &testCluster{t: t, blocked: map[[2]string]bool{}, up: map[string]*Node{}}
	for i := range n {
		id := fmt.Sprintf("n%d", i+1)
		tc.nodes = append(tc.nodes, newMemNode(t, func(c *NodeConfig) {
			c.NodeID, c.ClusterID = id, "one"
			c.PeerHeartbeat = 100 * time.Millisecond
			c.Dial = func(_ context.Context, to string) (net.Conn, error) { return tc.dial(id, to) }
			if change != nil {
				change(c)
			}
		}))
	}
	return tc
}

// link is a connection that fails while the test blocks traffic from its source to its destination.
type link struct {
	net.Conn
	cluster *testCluster
	from    string
	to      string
}

func (l link) Write(b []byte) (int, error) {
	if l.cluster.isBlocked(l.from, l.to) {
		_ = l.Close()
		return 0, errors.New("link is blocked")
	}
	if len(b) >= 256<<10 { // a full snapshot block
		time.Sleep(time.Duration(l.cluster.blockDelay.Load()))
	}
	return l.Conn.Write(b)
}

func (tc *testCluster) isBlocked(from, to string) bool {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	return tc.blocked[[2]string{from, to}]
}

func (tc *testCluster) setBlocked(blocked bool, from, to int) {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.blocked[[2]string{fmt.Sprintf("n%d", from), fmt.Sprintf("n%d", to)}] = blocked
}

// isolate disconnects a node from all others, or reconnects it. Nodes are numbered from 1.
func (tc *testCluster) isolate(blocked bool, node int) {
	for other := range tc.nodes {
		tc.setBlocked(blocked, node, other+1)
		tc.setBlocked(blocked, other+1, node)
	}
}

func (tc *testCluster) dial(from, to string) (net.Conn, error) {
	if tc.isBlocked(from, to) {
		return nil, errors.New("link is blocked")
	}
	tc.mu.Lock()
	n := tc.up[to]
	tc.mu.Unlock()
	if n == nil {
		return nil, fmt.Errorf("node is down: %w", syscall.ECONNREFUSED)
	}
	a, b := net.Pipe()
	here, there := link{a, tc, from, to}, link{b, tc, to, from}
	tc.mu.Lock()
	tc.links = append(tc.links, here, there)
	tc.mu.Unlock()
	go n.Accept(there)
	return here, nil
}

// kill closes a node's connections and rejects new ones, as if its process had exited.
func (tc *testCluster) kill(r *testNode) {
	id := r.node.ID()
	tc.mu.Lock()
	defer tc.mu.Unlock()
	delete(tc.up, id)
	for other := range tc.up {
		tc.blocked[[2]string{id, other}] = true
	}
	for _, l := range tc.links {
		if l.from == id || l.to == id {
			_ = l.Close()
		}
	}
}

// open opens a node without shards and makes it reachable.
func (tc *testCluster) open(r *testNode) {
	tc.t.Helper()
	r.open()
	tc.mu.Lock()
	tc.up[r.node.ID()] = r.node
	tc.mu.Unlock()
}

func (tc *testCluster) close(r *testNode) {
	tc.t.Helper()
	tc.mu.Lock()
	delete(tc.up, r.node.ID())
	tc.mu.Unlock()
	r.close()
}

// closeFollowers closes all nodes except the leader's. Closing the leader first would be slow,
// because its successor could be left waiting for a quorum.
func (tc *testCluster) closeFollowers() {
	tc.t.Helper()
	leader := tc.leader()
	for _, r := range tc.nodes {
		if r.shards[1] != leader {
			r.close()
		}
	}
}

// bootstrap creates the shard on the first node and adds the others as voters.
func (tc *testCluster) bootstrap() *testCluster {
	tc.t.Helper()
	tc.open(tc.nodes[0])
	tc.nodes[0].startShard(1)
	for _, r := range tc.nodes[1:] {
		tc.open(r)
		tc.join(r)
	}
	return tc
}

func (tc *testCluster) join(r *testNode) {
	tc.t.Helper()
	id, err := r.node.NewReplica(1)
	tc.must(err)
	tc.startJoined(r)
	tc.addVoter(id)
}

// addVoter adds a running replica as a learner and promotes it.
func (tc *testCluster) addVoter(id string) {
	tc.t.Helper()
	tc.retryOnLeader("AddLearner", func(l *Shard) error { return l.AddLearner(ctx(tc.t), id) })
	tc.retryOnLeader("Promote", func(l *Shard) error { return l.Promote(ctx(tc.t), id) })
}

// retryOnLeader calls do with the current leader until it succeeds.
func (tc *testCluster) retryOnLeader(what string, do func(l *Shard) error) {
	tc.t.Helper()
	poll.Until(tc.t, what, func() bool {
		err := do(tc.leader())
		if err != nil && !errors.Is(err, kv.ErrNotLeader) && !errors.Is(err, kv.ErrOutcomeUnknown) &&
			!errors.Is(err, ErrLagging) && !errors.Is(err, ErrNoQuorum) {
			tc.t.Fatal(err)
		}
		return err == nil
	})
}

func (tc *testCluster) startJoined(r *testNode) {
	tc.t.Helper()
	m := newCounterMachine(tc.t, r.state, 1)
	s, err := r.node.StartShard(Config{ID: 1, Machine: m, Join: true})
	tc.must(err)
	r.shards[1], r.machines[1] = s, m
}

func (tc *testCluster) must(err error) {
	tc.t.Helper()
	if err != nil {
		tc.t.Fatal(err)
	}
}

// leader waits for a replica on which ReadIndex succeeds.
func (tc *testCluster) leader() *Shard {
	tc.t.Helper()
	var found *Shard
	poll.Until(tc.t, "a leader", func() bool {
		for _, r := range tc.nodes {
			if r.node == nil || r.shards[1] == nil || r.shards[1].proposer.openTerm.Load() == 0 {
				continue
			}
			c, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
			err := r.shards[1].ReadIndex(c)
			cancel()
			if err == nil {
				found = r.shards[1]
				return true
			}
		}
		return false
	})
	return found
}

// add increments a counter exactly once and returns its value. It resolves an unknown outcome by
// reading the counter on the next leader, so there must be no concurrent writers.
func (tc *testCluster) add(name string) int64 {
	tc.t.Helper()
	key, _, _ := strings.Cut(name, " ")
	var v int64
	unknown, before := false, int64(0)
	poll.Until(tc.t, "a successful response", func() bool {
		l := tc.leader()
		m, counts := l.fsm.machine.(interface{ get(string) int64 })
		if counts {
			if v = m.get(key); unknown && v > before {
				return true
			}
			before = v
		}
		result, err := l.Propose(ctx(tc.t), []byte(name))
		switch {
		case err == nil:
			v = result.(int64)
		case errors.Is(err, kv.ErrOutcomeUnknown) && counts:
			unknown = true
		case !errors.Is(err, kv.ErrNotLeader):
			tc.t.Fatal(err)
		}
		return err == nil
	})
	return v
}

// waitForConvergence waits until all running replicas have published the same values.
func (tc *testCluster) waitForConvergence() {
	tc.t.Helper()
	slowPoll := poll
	slowPoll.Interval = 10 * time.Millisecond // Each attempt copies all values.
	slowPoll.Until(tc.t, "the replicas to converge", func() bool {
		var want map[string]int64
		for _, r := range tc.nodes {
			if r.node == nil || r.machines[1] == nil {
				continue
			}
			m := r.machines[1]
			m.mu.Lock()
			got := maps.Clone(m.published)
			m.mu.Unlock()
			if want == nil {
				want = got
			} else if !maps.Equal(got, want) {
				return false
			}
		}
		return true
	})
}

// write retries an increment until it is acknowledged. It may be applied more than once.
func (tc *testCluster) write(name string) {
	tc.t.Helper()
	poll.Until(tc.t, "a write", func() bool {
		c, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, err := tc.leader().Propose(c, []byte(name))
		return err == nil
	})
}

// makeFirstLeader makes n1 the leader of shard 1.
func (tc *testCluster) makeFirstLeader() {
	tc.t.Helper()
	tc.makeLeader(tc.nodes[0].shards[1])
}

// makeLeader retries leadership transfers until the given replica is the leader.
func (tc *testCluster) makeLeader(to *Shard) {
	tc.t.Helper()
	tc.retryOnLeader("a leadership transfer to "+to.replica, func(l *Shard) error {
		if l == to {
			return nil
		}
		if err := l.TransferLeadership(ctx(tc.t), to.replica); err != nil {
			return err
		}
		return kv.ErrNotLeader // Force a retry, which checks whether the target now leads.
	})
}

// outsiderConns returns connections from a node that is not in the cluster and is never blocked.
func (tc *testCluster) outsiderConns(cluster string, shard uint32) *transport.Conns {
	host := transport.NewHost(transport.Config{
		ClusterID: cluster,
		Dial:      func(_ context.Context, to string) (net.Conn, error) { return tc.dial("outsider", to) },
	})
	tc.t.Cleanup(host.Close)
	return host.NewConns(shard, "outsider")
}

type outsiderLayer struct{ *transport.Conns }

func (l outsiderLayer) Dial(target raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	return l.Conns.Dial(l.Context(), string(target), transport.ForRaft)
}

// outsider returns a transport through which a test can send its own Raft requests.
func (tc *testCluster) outsider() *raft.NetworkTransport {
	t := raft.NewNetworkTransport(outsiderLayer{tc.outsiderConns("one", 1)}, 0, time.Minute, io.Discard)
	tc.t.Cleanup(func() { t.Close() })
	return t
}

// sendAppend sends req to a replica and reports whether it was accepted.
func (tc *testCluster) sendAppend(to *Shard, req raft.AppendEntriesRequest) bool {
	tc.t.Helper()
	req.ProtocolVersion = raft.ProtocolVersionMax
	var resp raft.AppendEntriesResponse
	tc.must(tc.outsider().AppendEntries("", raft.ServerAddress(to.replica), &req, &resp))
	return resp.Success
}

func (tc *testCluster) lastEntry(s *Shard) (entry raft.Log) {
	tc.t.Helper()
	_, last := s.log.Bounds()
	tc.must(s.log.GetLog(last, &entry))
	return entry
}
