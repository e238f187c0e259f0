package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

// memberWithPeers returns a member that has the given map and can reach the given nodes.
func memberWithPeers(t *testing.T, mp *catalog.Map, others ...peer.Services) *Member {
	t.Helper()
	addrs := map[string]string{}
	for _, s := range others {
		p, err := peer.Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if s.Cluster == nil {
			s.Cluster = peerv1.UnimplementedClusterServer{}
		}
		p.Serve(s)
		t.Cleanup(p.Stop)
		addrs[s.NodeID] = p.Addr()
	}
	pool := peer.NewPool(peer.PoolConfig{Address: func(node string) string { return addrs[node] }})
	t.Cleanup(pool.Close)
	return New(Config{Self: catalog.Node{ID: "self"}, Pool: pool, Maps: catalog.NewMapCache(mp)})
}

// deliveryStub accepts deliveries, or blocks if it is stalled.
type deliveryStub struct {
	peer.Local
	stalled bool
	calls   atomic.Int64
}

func (s *deliveryStub) Deliver(ctx context.Context, _ uint32, _ []byte) ([]byte, error) {
	s.calls.Add(1)
	if s.stalled {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return []byte("taken"), nil
}

// After one timeout, deliveries go directly to the new leader.
func TestDeliverySkipsStalledNode(t *testing.T) {
	nodes := map[string]*deliveryStub{"a": {stalled: true}, "b": {}}
	shard := catalog.Shard{ID: 7, Replicas: []catalog.Replica{{Node: "a"}, {Node: "b"}}}
	m := memberWithPeers(t, &catalog.Map{Version: 1, Shards: []catalog.Shard{shard}},
		peer.Services{NodeID: "a", Local: nodes["a"]}, peer.Services{NodeID: "b", Local: nodes["b"]})
	d := m.NewDeliverer()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 3 {
		if response, err := d.Deliver(ctx, 7, []byte("x")); err != nil || string(response) != "taken" {
			t.Fatalf("%q, %v", response, err)
		}
	}
	if n := nodes["a"].calls.Load(); n != 1 {
		t.Errorf("the stalled node received %d requests, want 1", n)
	}
}

// A leader keeps its leadership while its replacement copies the data, which can take hours.
func TestDeliveryReachesTheSourceOfAMove(t *testing.T) {
	shard := catalog.Shard{ID: 7, Replicas: []catalog.Replica{{Node: "a"}}, Moving: &catalog.Move{From: "a", To: "b"}}
	m := memberWithPeers(t, &catalog.Map{Version: 1, Shards: []catalog.Shard{shard}},
		peer.Services{NodeID: "a", Local: &deliveryStub{}})

	if response, err := m.NewDeliverer().Deliver(t.Context(), 7, []byte("x")); err != nil {
		t.Fatalf("got %q, %v; want the response of node a", response, err)
	}
}

// catalogLeaderStub accepts one proposal without publishing the resulting map.
type catalogLeaderStub struct {
	peerv1.UnimplementedClusterServer
	version   uint64 // map version after the proposal
	committed chan struct{}
}

func (s catalogLeaderStub) Propose(context.Context, *peerv1.ProposeRequest) (*peerv1.ProposeResponse, error) {
	close(s.committed)
	return &peerv1.ProposeResponse{MapVersion: s.version, Changed: true}, nil
}

func TestEditIsVisibleLocallyOnReturn(t *testing.T) {
	before := testMapWithReplication(t, 1, 1)
	e := catalogLeaderStub{version: before.Version + 1, committed: make(chan struct{})}
	m := memberWithPeers(t, before, peer.Services{NodeID: "n00", Cluster: e})
	go func() {
		<-e.committed
		time.Sleep(50 * time.Millisecond)
		after := *before
		after.Version++
		if err := m.cfg.Maps.Apply(after.Since(0)); err != nil {
			t.Error(err)
		}
	}()
	if err := m.catalog.edit(t.Context(), catalog.AnyVersion, &catalogv1.SetReplication{Replicas: 3}); err != nil ||
		m.cfg.Maps.Map().Version != e.version {
		t.Errorf("edit returned %v with map version %d, want success and the new version",
			err, m.cfg.Maps.Map().Version)
	}
}

// slowLeader accepts a delivery after a delay, unless the deadline expires first.
type slowLeader struct {
	peer.Local
	delay time.Duration
}

func (l slowLeader) Deliver(ctx context.Context, _ uint32, _ []byte) ([]byte, error) {
	end, _ := ctx.Deadline()
	select {
	case <-time.After(l.delay):
		return []byte("taken"), nil
	case <-time.After(time.Until(end) - 20*time.Millisecond): // Time out just before the caller does.
		return nil, fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, context.DeadlineExceeded)
	}
}

// follower redirects deliveries to the leader.
type follower struct {
	peer.Local
	leader string
}

func (f follower) Deliver(context.Context, uint32, []byte) ([]byte, error) {
	return nil, &graph.MovedError{Shard: 7, Leader: f.leader}
}

// Deliver must wait for a slow leader, because each retry would go to the back of the leader's queue.
func TestDeliveryWaitsForSlowLeader(t *testing.T) {
	b := peer.Services{NodeID: "b", Local: follower{leader: "a"}}
	for name, c := range map[string]struct {
		replicas []string
		others   []peer.Services
	}{
		"follower confirms leader": {[]string{"self", "a", "b"}, []peer.Services{b}},
		"follower is down":         {[]string{"self", "a", "b"}, nil}, "single replica": {[]string{"a"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := catalog.Shard{ID: 7}
			for _, node := range c.replicas {
				s.Replicas = append(s.Replicas, catalog.Replica{Node: node})
			}
			m := memberWithPeers(t, &catalog.Map{Version: 1, Shards: []catalog.Shard{s}}, append(c.others,
				peer.Services{NodeID: "a", Local: slowLeader{delay: deliveryTimeout + time.Second}})...)
			d := m.NewDeliverer()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if response, err := d.Deliver(ctx, 7, []byte("x")); err != nil || string(response) != "taken" {
				t.Errorf("%q, %v", response, err)
			}
		})
	}
}

func TestCheckMembershipComparesFeatureLevels(t *testing.T) {
	for level, want := range map[uint32]string{
		graph.CurrentFeatureLevel:     "<nil>",
		graph.CurrentFeatureLevel + 1: "upgrade the node",
	} {
		err := CheckMembership(&catalog.Map{Version: 1, Level: level}, "a", graph.CurrentFeatureLevel)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("cluster at level %d: got %v, want %q", level, err, want)
		}
	}
}
