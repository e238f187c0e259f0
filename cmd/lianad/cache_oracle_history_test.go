package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// objectKey is what has a history: a list of a vertex, or a counter of one.
type objectKey struct {
	vertexType string // its type
	id         uint64
	name       string       // of the edge type, or of the metric
	dir        pb.Direction // of a list; unspecified: a counter
}

func (s objectKey) vertexRef() *pb.Vertex { return &pb.Vertex{Type: s.vertexType, Id: s.id} }

// objectState is what a subject was at a time.
type objectState struct {
	edges  []cache.Edge // of a list, oldest first
	value  int64        // of a counter
	exists bool

	acked time.Time // when the write that made it was acknowledged; zero: not yet
}

// has reports whether a list has an edge.
func (s *objectState) has(peer uint64) bool {
	return slices.ContainsFunc(s.edges, func(e cache.Edge) bool { return e.Peer == peer })
}

// count is the number of edges in a window of time.
func (s *objectState) count(since, until int64) (n uint64) {
	for _, e := range s.edges {
		if e.Time >= since && e.Time < until {
			n++
		}
	}
	return n
}

// page is the newest edges below one, and whether there are more.
func (s *objectState) page(below *cache.Edge, size int) (edges []cache.Edge, more bool) {
	for _, e := range slices.Backward(s.edges) {
		if below != nil && e.Compare(*below) >= 0 {
			continue
		}
		if len(edges) == size {
			return edges, true
		}
		edges = append(edges, e)
	}
	return edges, false
}

// stateHistory holds all states that the subjects of one writer ever had, in order. States of
// writes under way are in it: they may be seen already.
type stateHistory struct {
	mu     sync.Mutex
	states map[objectKey][]objectState
	// lastToken is a token of the writer, and the states that it covers.
	lastToken   string
	minVersions map[objectKey]int
}

func newStateHistory() *stateHistory {
	return &stateHistory{states: map[objectKey][]objectState{}, minVersions: map[objectKey]int{}}
}

// ensureInitial gives a subject its state number 0, of before all writes.
func (c *stateHistory) ensureInitial(s objectKey) {
	if len(c.states[s]) == 0 {
		c.states[s] = []objectState{{acked: time.Unix(0, 0)}}
	}
}

// latest is the newest state of a subject. Only the writer may ask, and change what it gets.
func (c *stateHistory) latest(s objectKey) objectState {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ensureInitial(s)
	st := c.states[s][len(c.states[s])-1]
	st.edges, st.acked = slices.Clone(st.edges), time.Time{}
	return st
}

// startWrite notes what a write is about to make of subjects.
func (c *stateHistory) startWrite(written map[objectKey]objectState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s, st := range written {
		c.ensureInitial(s)
		c.states[s] = append(c.states[s], st)
	}
}

// finishWrite notes that the write is acknowledged, and the writer's token.
func (c *stateHistory) finishWrite(written map[objectKey]objectState, token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range written {
		c.states[s][len(c.states[s])-1].acked = time.Now()
		c.minVersions[s] = len(c.states[s]) - 1
	}
	c.lastToken = token
}

// token is a token of the writer, and which states of its subjects it covers.
func (c *stateHistory) token() (string, map[objectKey]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastToken, maps.Clone(c.minVersions)
}

// findVersion returns the number of the oldest state that an answer may be of: it fits, no
// token covers a later one, and the next was not acknowledged before the bound began.
func (c *stateHistory) findVersion(s objectKey, sentAt time.Time, minVersion int, matches func(*objectState) bool) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ensureInitial(s)
	states, start := c.states[s], sentAt.Add(-staleness)
	oldest := sort.Search(len(states)-1, func(i int) bool { // acknowledged one after the other
		return states[i+1].acked.IsZero() || !states[i+1].acked.Before(start)
	})
	for i := max(oldest, minVersion); i < len(states); i++ {
		if matches(&states[i]) {
			return i, nil
		}
	}
	for i := len(states) - 1; i >= 0; i-- {
		if matches(&states[i]) {
			return 0, fmt.Errorf("%v was so as number %d of %d; the token covers number %d, the bound number %d", s, i, len(states)-1, minVersion, oldest)
		}
	}
	return 0, fmt.Errorf("%v was never so, in %d states; the newest: %v", s, len(states), states[len(states)-1])
}

// maxTime is the end of a window without one.
const maxTime = math.MaxInt64
