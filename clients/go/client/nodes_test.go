package client

import (
	"strings"
	"testing"
	"time"
)

// newNodeSet returns a set with one node for each letter.
func newNodeSet(letters string) *nodeSet {
	s := &nodeSet{}
	s.setReady(strings.Split(letters, ""))
	return s
}

func TestReadsEvenOutTheLoadOfWrites(t *testing.T) {
	for _, tc := range []struct {
		nodes, leaders string
		percent        int // the share of the reads that node a gets
	}{
		{"abc", "a", 23}, {"abc", "abc", 33}, {"abcdef", "a", 4}, {"abcdefghijkl", "a", 0},
	} {
		s, now := newNodeSet(tc.nodes), time.Now()
		var last *node
		reads, changes := 0, 0
		const total = 32000
		for i := range total {
			if i%20 == 0 {
				s.pickWrite(string(tc.leaders[i/20%len(tc.leaders)]), nil, now)
			}
			n, _ := s.pickRead(nil, nil, now)
			if n.addr == "a" {
				reads++
			}
			if n != last {
				changes++
			}
			last = n
		}
		if got := (100*reads + total/2) / total; got != tc.percent || changes > total/streakCalls {
			t.Errorf("%+v: got %d%% of the reads and %d changes of node", tc, got, changes)
		}
	}
}

func TestAtMostHalfOfTheNodesAreAvoided(t *testing.T) {
	s, now := newNodeSet("abcd"), time.Now()
	for i, want := range []int{3, 2, 4, 4} {
		s.avoid(s.ready.nodes[i], now)
		used := map[*node]bool{}
		for range 8 * streakCalls {
			n, _ := s.pickRead(nil, nil, now)
			used[n] = true
		}
		if len(used) != want {
			t.Errorf("%d slow nodes: reads used %d nodes, want %d", i+1, len(used), want)
		}
	}
}
