package e2e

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

// objectKey identifies an edge list or a counter.
type objectKey struct {
	vertexType string
	id         uint64
	name       string       // edge type or metric
	dir        pb.Direction // unspecified for a counter
}

func (key objectKey) list() *pb.ListKind { return &pb.ListKind{Type: key.name, Direction: key.dir} }

func (key objectKey) vertexRef() *pb.Vertex {
	return &pb.Vertex{Type: key.vertexType, Id: pb.FormatID(key.id)}
}

// objectState is one version of an edge list or a counter.
type objectState struct {
	edges  []cache.Edge // oldest first
	value  int64        // counters only
	exists bool

	acked time.Time // when the write was acknowledged; zero while it is in flight
}

// withEdge returns the list with the edge to neighbor set to the given time, or deleted if the time is 0.
func (s objectState) withEdge(neighbor uint64, at int64) objectState {
	s.edges = slices.DeleteFunc(s.edges, func(e cache.Edge) bool { return e.Neighbor == neighbor })
	if at != 0 {
		e := cache.Edge{Time: at, Neighbor: neighbor}
		i, _ := slices.BinarySearchFunc(s.edges, e, cache.Edge.Compare)
		s.edges = slices.Insert(s.edges, i, e)
	}
	return s
}

func (s *objectState) has(neighbor uint64) bool {
	return slices.ContainsFunc(s.edges, func(e cache.Edge) bool { return e.Neighbor == neighbor })
}

// count returns the number of edges with a time in [since, until).
func (s *objectState) count(since, until int64) (n uint64) {
	for _, e := range s.edges {
		if e.Time >= since && e.Time < until {
			n++
		}
	}
	return n
}

// page returns the newest size edges that sort before *below (if non-nil), and whether older edges remain.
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

// stateHistory records every version of one writer's objects. It includes in-flight writes, which
// readers may already see.
type stateHistory struct {
	mu     sync.Mutex
	states map[objectKey][]objectState
	// lastToken is the writer's latest token, and minVersions holds the versions that it covers.
	lastToken   string
	minVersions map[objectKey]int
}

func newStateHistory() *stateHistory {
	return &stateHistory{states: map[objectKey][]objectState{}, minVersions: map[objectKey]int{}}
}

// ensureInitial creates the empty version 0 of an object.
func (h *stateHistory) ensureInitial(key objectKey) {
	if len(h.states[key]) == 0 {
		h.states[key] = []objectState{{acked: time.Unix(0, 0)}}
	}
}

// latest returns a copy of the newest version. Only the writer may call it.
func (h *stateHistory) latest(key objectKey) objectState {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureInitial(key)
	st := h.states[key][len(h.states[key])-1]
	st.edges, st.acked = slices.Clone(st.edges), time.Time{}
	return st
}

// startWrite records the versions that a write is about to create.
func (h *stateHistory) startWrite(written map[objectKey]objectState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, st := range written {
		h.ensureInitial(key)
		h.states[key] = append(h.states[key], st)
	}
}

// finishWrite records that a write was acknowledged with the given token.
func (h *stateHistory) finishWrite(written map[objectKey]objectState, token string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key := range written {
		h.states[key][len(h.states[key])-1].acked = time.Now()
		h.minVersions[key] = len(h.states[key]) - 1
	}
	h.lastToken = token
}

// token returns the writer's latest token and the versions that it covers.
func (h *stateHistory) token() (string, map[objectKey]int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastToken, maps.Clone(h.minVersions)
}

// findVersion returns the oldest version that matches a response, is at least minVersion and was
// still current within the staleness bound.
func (h *stateHistory) findVersion(
	key objectKey, sentAt time.Time, minVersion int, matches func(*objectState) bool,
) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureInitial(key)
	states, start := h.states[key], sentAt.Add(-staleness)
	oldest := sort.Search(len(states)-1, func(i int) bool { // Acknowledgment times are ascending.
		return states[i+1].acked.IsZero() || !states[i+1].acked.Before(start)
	})
	for i := max(oldest, minVersion); i < len(states); i++ {
		if matches(&states[i]) {
			return i, nil
		}
	}
	for i := len(states) - 1; i >= 0; i-- {
		if matches(&states[i]) {
			return 0,
				fmt.Errorf(
					"%v: got version %d of %d; the token requires at least %d and the staleness bound at least %d",
					key, i, len(states)-1, minVersion, oldest)
		}
	}
	return 0, fmt.Errorf("%v matches none of its %d versions; the latest is %v",
		key, len(states), states[len(states)-1])
}

// maxTime is the end of an unbounded time range.
const maxTime = math.MaxInt64
