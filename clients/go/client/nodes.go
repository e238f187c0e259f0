package client

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/proto/callmux"
)

const (
	// A streak is a run of reads that go to one node. It ends after streakCalls calls or after streakTime.
	streakCalls = 32
	streakTime  = 100 * time.Millisecond
	// leaderWriteLoad is about how much more a write costs its leader than a follower, measured in reads.
	leaderWriteLoad = 3
	// maxLoad limits how long a node goes without reads after a burst of writes.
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
	load       int // the work sent to this node beyond that of the least loaded one, in reads
	avoidUntil time.Time
}

// nodeSet chooses among the ready nodes. It is safe for concurrent use.
//
// Consecutive reads go to one node in a streak, so concurrent reads share a frame however many nodes there are.
// The next streak goes to the node that has been sent the least work. That includes writes, so a leader gets
// fewer reads.
type nodeSet struct {
	conn        grpc.ClientConnInterface
	openTimeout func() time.Duration // see callmux.ClientConfig
	callers     callmux.Callers

	mu         sync.Mutex
	ready      []*node
	streak     *node // nil if no streak is in progress
	streakLeft int   // calls
	streakEnd  time.Time
	nextWrite  int     // rotates the writes whose leader is unknown
	buffer     []*node // reused by candidates
}

// setReady replaces the addresses of the ready nodes. Calls in flight on other nodes may still complete.
func (s *nodeSet) setReady(addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var ready []*node
	for _, n := range s.ready {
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

		ctx := context.WithValue(context.Background(), preferredNode{}, addr)
		mux := callmux.NewClient(s.conn, callmux.ClientConfig{
			StreamContext: func() context.Context { return ctx },
			OpenTimeout:   s.openTimeout,
			Callers:       &s.callers,
		})
		// A random order keeps clients from visiting the nodes in step.
		ready = slices.Insert(ready, rand.N(len(ready)+1), &node{addr: addr, mux: mux})
	}

	s.ready = ready
	s.streak = nil
}

// pickRead returns the node for a read, or nil if none is ready. It returns except only if no other node is
// ready. alone reports that there is no second node.
func (s *nodeSet) pickRead(except *node, now time.Time) (n *node, alone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready) == 0 {
		return nil, true
	}
	if !s.canJoinStreak(except, now) {
		s.startStreak(except, now)
	}
	return s.joinStreak(), len(s.ready) == 1
}

// pickHedge is like pickRead, but returns nil unless a node other than slow is ready and the budget allows
// a hedge. Only then does it spend from the budget.
func (s *nodeSet) pickHedge(slow *node, budget *hedgeBudget, now time.Time) *node {
	s.mu.Lock()
	defer s.mu.Unlock()
	hasOther := slices.ContainsFunc(s.ready, func(n *node) bool { return n != slow })
	if !hasOther || !budget.spend() {
		return nil
	}
	if !s.canJoinStreak(slow, now) {
		s.startStreak(slow, now)
	}
	return s.joinStreak()
}

// pickWrite is like pickRead, but prefers the node whose address is leader.
func (s *nodeSet) pickWrite(leader string, except *node, now time.Time) *node {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready) == 0 {
		return nil
	}
	if n := s.find(leader); n != nil {
		n.load = min(n.load+leaderWriteLoad, maxLoad)
		return n
	}
	if s.canJoinStreak(except, now) {
		return s.joinStreak()
	}
	// Ignore the load, because the search for the leader must also reach nodes that lead other shards.
	nodes := s.candidates(except, now)
	s.nextWrite = (s.nextWrite + 1) % len(nodes)
	return nodes[s.nextWrite]
}

// avoid keeps calls away from a slow node for a while, except for the writes that it leads.
func (s *nodeSet) avoid(n *node, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.avoidUntil = now.Add(avoidTime)
	if s.streak == n {
		s.streak = nil
	}
}

// The remaining methods require the lock.

func (s *nodeSet) find(addr string) *node {
	for _, n := range s.ready {
		if n.addr == addr {
			return n
		}
	}
	return nil
}

func (s *nodeSet) canJoinStreak(except *node, now time.Time) bool {
	return s.streak != nil && s.streak != except && s.streakLeft > 0 && now.Before(s.streakEnd)
}

func (s *nodeSet) joinStreak() *node {
	s.streakLeft--
	s.streak.load++
	return s.streak
}

func (s *nodeSet) startStreak(except *node, now time.Time) {
	s.streak = slices.MinFunc(s.candidates(except, now), func(a, b *node) int { return a.load - b.load })
	s.streakLeft = streakCalls
	s.streakEnd = now.Add(streakTime)
	least := s.streak.load
	for _, n := range s.ready {
		n.load = max(n.load-least, 0) // An avoided node does not have to catch up.
	}
}

// candidates returns the nodes that may get a call. The result is valid until the lock is released.
func (s *nodeSet) candidates(except *node, now time.Time) []*node {
	nodes := s.buffer[:0]
	fast := 0
	for _, n := range s.ready {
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
		return s.ready
	}
	if 2*fast < len(nodes) {
		return nodes // Most nodes are slow, and the others could not take their load.
	}
	return slices.DeleteFunc(nodes, func(n *node) bool { return now.Before(n.avoidUntil) })
}
