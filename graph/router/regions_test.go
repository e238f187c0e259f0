package router_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// fakeRegions puts the router and the nodes that are not remote into one region.
type fakeRegions struct {
	isStandby           bool
	remote, unreachable []string
}

func (r *fakeRegions) IsStandby() bool                { return r.isStandby }
func (r *fakeRegions) IsRemote(node string) bool      { return slices.Contains(r.remote, node) }
func (r *fakeRegions) IsUnreachable(node string) bool { return slices.Contains(r.unreachable, node) }

// moveToStandby puts the router and the read replica into a standby region.
func (s *fakeShard) moveToStandby() *fakeReplica {
	s.regions = fakeRegions{isStandby: true, remote: []string{"leader", "a", "b"}}
	return s.nodes["copy"]
}

func (s *fakeShard) wantCrossRegion(want uint64) {
	s.t.Helper()
	if got := s.ReadStats().CrossRegion; got != want {
		s.t.Errorf("got %d reads in another region, want %d", got, want)
	}
}

func TestSlowReplicaDoesNotSendReadsToAnotherRegion(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		s.moveToStandby().delay.Store(int64(time.Second))
		for range 10 {
			s.read(nil, 1)
		}
		s.wantRequests(map[string]int64{"copy": 10})

		s.regions = fakeRegions{remote: []string{"copy"}}
		s.setDelay(time.Second)
		s.prefer("copy").delay.Store(0) // The zones of two regions can have the same name.
		for range 10 {
			s.read(nil, 1)
		}
		s.wantCrossRegion(0)
	})
}

func TestStandbyAsksTheLeaderLast(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		local := s.moveToStandby()
		s.nodes["leader"].position.Store(12)

		time.AfterFunc(time.Millisecond/2, func() { local.position.Store(11) })
		s.read(tokenAt(1, 11), 1)
		s.wantRequests(map[string]int64{"copy": 2})
		s.wantCrossRegion(0)

		s.read(tokenAt(1, 12), 1)
		s.wantRequests(map[string]int64{"copy": 3, "leader": 1})
		s.wantCrossRegion(1)
	})
}

func TestOlderDataIsTheLastResort(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		read := func(ro graph.ReadOptions) error {
			qs := []graph.Lookup{{Kind: graph.LookupCount, List: graphtest.LikesOfNote(1)}}
			_, err := s.Lookup(t.Context(), ro, qs, graph.Window{Since: 1, Until: 2}, make([]graph.LookupResult, 1))
			return err
		}
		acceptsOld := graph.ReadOptions{MaxStaleness: time.Minute}

		s.moveToStandby().tooStale.Store(true)
		graphtest.Must(t, read(acceptsOld))
		s.wantRequests(map[string]int64{"copy": 3, "leader": 1})

		s.regions.unreachable = s.regions.remote
		graphtest.Must(t, read(acceptsOld))
		s.wantRequests(map[string]int64{"copy": 1})
		if err := read(graph.ReadOptions{}); !errors.Is(err, graph.ErrPrimaryUnreachable) {
			t.Errorf("got %v, want ErrPrimaryUnreachable", err)
		}
		s.wantCrossRegion(1)
	})
}
