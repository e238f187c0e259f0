package client

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// A streak is a run of reads that go to one node. It ends after streakCalls calls or after streakTime.
	streakCalls = 32
	streakTime  = 100 * time.Millisecond
	// leaderWriteLoad is about how much more a write costs its leader than a follower, measured in reads.
	leaderWriteLoad = 3
	// maxLoad limits how far the load of a node exceeds that of the others in a group, and thus how long the node
	// goes without reads after a burst of writes.
	maxLoad = 4 * streakCalls
	// avoidTime is how long a node is avoided after a hedge has overtaken one of its reads.
	avoidTime = 500 * time.Millisecond
)

// node is a server that is ready for calls.
type node struct {
	addr string
	mux  *callmux.Client
	// answered is set once a call has succeeded. The stream is not opened earlier, so that a program that
	// makes one call or has a wrong API key sends nothing else.
	answered atomic.Bool

	// The lock of the nodeSet guards these fields.
	load         int64 // the work sent to this node, in reads; only differences between nodes matter
	avoidUntil   time.Time
	announcement *pb.Announcement // the latest one, or nil
}

// nodeGroup is a set of ready nodes that are equally good for some calls. The lock of the nodeSet guards it.
type nodeGroup struct {
	nodes      []*node
	streak     *node // nil if no streak is in progress
	streakLeft int   // calls
	streakEnd  time.Time
}

// nodeSet chooses among the ready nodes. It is safe for concurrent use.
//
// Consecutive reads go to one node in a streak, so concurrent reads share a frame however many nodes there are.
// The next streak goes to the node that has been sent the least work. That includes writes, so a leader gets
// fewer reads.
//
// Each read is balanced within a nodeGroup: the replicas of the vertex whose lists it reads, or else all nodes.
type nodeSet struct {
	conn        grpc.ClientConnInterface
	openTimeout func() time.Duration // see callmux.ClientConfig
	callers     callmux.Callers
	// dialLink is nil if the streams must carry their own calls.
	dialLink func(ctx context.Context, addr string) (net.Conn, error)

	mu        sync.Mutex
	ready     nodeGroup
	replicas  *replicaGroups // nil if any node is as good as another
	startLoad int64          // the load at which the latest streak started, and at which a new node starts
	nextWrite int            // rotates the writes whose leader is unknown
	buffer    []*node        // reused by candidates
}

// setReady replaces the addresses of the ready nodes. Calls in flight on other nodes may still complete.
func (s *nodeSet) setReady(addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var ready []*node
	for _, n := range s.ready.nodes {
		if slices.Contains(addrs, n.addr) {
			ready = append(ready, n)
		} else {
			n.mux.Drain()
		}
	}

	for _, addr := range addrs {
		if s.find(addr) != nil {
			continue
		}

		// A random order keeps clients from visiting the nodes in step.
		ready = slices.Insert(ready, rand.N(len(ready)+1), s.newNodeLocked(addr))
	}

	s.ready = nodeGroup{nodes: ready}
	s.replicas = newReplicaGroups(&s.ready)
}

func (s *nodeSet) newNodeLocked(addr string) *node {
	ctx := context.WithValue(context.Background(), preferredNode{}, addr)
	n := &node{addr: addr, load: s.startLoad}
	cfg := callmux.ClientConfig{
		StreamContext:  func() context.Context { return ctx },
		OpenTimeout:    s.openTimeout,
		Callers:        &s.callers,
		OnAnnouncement: func(a *pb.Announcement) { s.setAnnouncement(n, a) },
	}
	if s.dialLink != nil {
		cfg.DialLink = func(ctx context.Context) (net.Conn, error) { return s.dialLink(ctx, addr) }
	}

	n.mux = callmux.NewClient(s.conn, cfg)
	return n
}

// setAnnouncement records which slots n serves.
func (s *nodeSet) setAnnouncement(n *node, a *pb.Announcement) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if proto.Equal(a, n.announcement) {
		return // Each new stream repeats the announcement.
	}
	n.announcement = a
	s.replicas = newReplicaGroups(&s.ready)
}

// openStreams keeps a stream open to every node while reads are routed. A node without slots may get no calls, and
// the client would otherwise never learn that it has gained some.
func (s *nodeSet) openStreams() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicas == nil {
		return
	}
	for _, n := range s.ready.nodes {
		n.mux.Open()
	}
}

// pickRead returns the node for a read of the lists of owner, which may be nil. It returns nil if no node is ready,
// and except only if no other node is ready. alone reports that there is no second node.
func (s *nodeSet) pickRead(owner *pb.Vertex, except *node, now time.Time) (n *node, alone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready.nodes) == 0 {
		return nil, true
	}
	return s.pickForRead(owner, except, now), len(s.ready.nodes) == 1
}

// pickHedge is like pickRead, but returns nil unless a node other than slow is ready and the budget allows
// a hedge. Only then does it spend from the budget.
func (s *nodeSet) pickHedge(owner *pb.Vertex, slow *node, budget *hedgeBudget, now time.Time) *node {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ready.hasOther(slow) || !budget.spend() {
		return nil
	}
	return s.pickForRead(owner, slow, now)
}

// pickWrite is like pickRead, but prefers the node whose address is leader.
func (s *nodeSet) pickWrite(leader string, except *node, now time.Time) *node {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready.nodes) == 0 {
		return nil
	}
	if n := s.find(leader); n != nil {
		n.load += leaderWriteLoad
		return n
	}
	if s.ready.canJoinStreak(except, now) {
		return s.ready.joinStreak()
	}
	// Ignore the load, because the search for the leader must also reach nodes that lead other shards.
	nodes := s.candidates(&s.ready, except, now)
	s.nextWrite = (s.nextWrite + 1) % len(nodes)
	return nodes[s.nextWrite]
}

// avoid keeps calls away from a slow node for a while, except for the writes that it leads.
func (s *nodeSet) avoid(n *node, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.avoidUntil = now.Add(avoidTime)

	s.ready.endStreakOf(n)
	if s.replicas != nil {
		for _, g := range s.replicas.groups {
			g.endStreakOf(n)
		}
	}
}

// The remaining methods require the lock.

func (s *nodeSet) find(addr string) *node {
	for _, n := range s.ready.nodes {
		if n.addr == addr {
			return n
		}
	}
	return nil
}

// pickForRead requires a ready node. It leaves the replicas of owner only if there is none other than except, so
// that a wrong announcement cannot tie a call to a node that keeps failing.
func (s *nodeSet) pickForRead(owner *pb.Vertex, except *node, now time.Time) *node {
	g := s.replicas.find(owner)
	if g == nil || !g.hasOther(except) {
		g = &s.ready
	}

	if !g.canJoinStreak(except, now) {
		g.startStreak(s.candidates(g, except, now), now)
		s.startLoad = g.streak.load
	}
	return g.joinStreak()
}

// candidates returns the nodes of g that may get a call. The result is valid until the lock is released.
func (s *nodeSet) candidates(g *nodeGroup, except *node, now time.Time) []*node {
	nodes := s.buffer[:0]
	fast := 0
	for _, n := range g.nodes {
		if n == except {
			continue
		}
		nodes = append(nodes, n)
		if !now.Before(n.avoidUntil) {
			fast++
		}
	}
	s.buffer = nodes

	if len(nodes) == 0 {
		return g.nodes
	}
	if 2*fast < len(nodes) {
		return nodes // Most nodes are slow, and the others could not take their load.
	}
	return slices.DeleteFunc(nodes, func(n *node) bool { return now.Before(n.avoidUntil) })
}

func (g *nodeGroup) hasOther(except *node) bool {
	return slices.ContainsFunc(g.nodes, func(n *node) bool { return n != except })
}

func (g *nodeGroup) canJoinStreak(except *node, now time.Time) bool {
	return g.streak != nil && g.streak != except && g.streakLeft > 0 && now.Before(g.streakEnd)
}

func (g *nodeGroup) joinStreak() *node {
	g.streakLeft--
	g.streak.load++
	return g.streak
}

func (g *nodeGroup) startStreak(candidates []*node, now time.Time) {
	g.streak = slices.MinFunc(candidates, func(a, b *node) int { return cmp.Compare(a.load, b.load) })
	g.streakLeft = streakCalls
	g.streakEnd = now.Add(streakTime)

	// An avoided node does not have to catch up. The loads are not reduced to start at zero, because a node's
	// other groups compare them too.
	least := g.streak.load
	for _, n := range g.nodes {
		n.load = min(max(n.load, least), least+maxLoad)
	}
}

func (g *nodeGroup) endStreakOf(n *node) {
	if g.streak == n {
		g.streak = nil
	}
}
