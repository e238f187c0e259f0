package clustertest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// waitLimit bounds every wait for a condition. It is long, because tests run on busy machines.
	waitLimit = 2 * time.Minute
	// statusTimeout is how long a member may take to return the status before the next one is asked.
	statusTimeout = 5 * time.Second
)

var poll = polltest.Poller{Interval: 100 * time.Millisecond, Timeout: waitLimit}

// A Member is a node of a cluster. *Node implements it. So do the nodes of tests/e2e, which are
// simulated or run behind a proxy that injects faults.
type Member interface {
	// Peer returns the address at which other nodes reach this one.
	Peer() string
	// Running reports whether the node should respond.
	Running() bool
	// Init creates an empty cluster at a node that waits for one.
	Init(testing.TB)
	// AwaitReady waits until the running node accepts writes.
	AwaitReady(testing.TB)
	// GetCluster asks the node for the status of its cluster.
	GetCluster(context.Context) (*pb.GetClusterResponse, error)
}

// Layout describes a new cluster.
type Layout struct {
	Nodes, Replication int
	// Shards is the number of shards, or 0 for the default.
	Shards int
}

// Form creates a cluster and waits until it is stable. add must start a new node with the given flags, and
// return once the node has printed a status line.
func Form[M Member](t testing.TB, layout Layout, add func(flags ...string) M) []M {
	t.Helper()
	flags := []string{"--await-init", "--replication", fmt.Sprint(layout.Replication)}
	if layout.Shards != 0 {
		flags = append(flags, "--shards", fmt.Sprint(layout.Shards))
	}

	members := []M{add(flags...)}
	members[0].Init(t)
	for range layout.Nodes - 1 {
		members = append(members, add("--join", members[0].Peer()))
	}
	for _, m := range members {
		m.AwaitReady(t)
	}

	WaitStable(t, members)
	return members
}

// Status returns the status of the cluster from the first running member that responds, or nil.
func Status[M Member](members []M) *pb.GetClusterResponse {
	for _, m := range members {
		if !m.Running() {
			continue
		}

		ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
		status, err := m.GetCluster(ctx)
		cancel()
		if err == nil {
			return status
		}
	}
	return nil
}

// WaitStable waits until the cluster is stable and its running members are ready. It returns the status
// that satisfied IsStable.
func WaitStable[M Member](t testing.TB, members []M) *pb.GetClusterResponse {
	t.Helper()
	return waitFor(t, "the cluster is stable", members, IsStable)
}

func waitFor[M Member](
	t testing.TB, what string, members []M, done func(*pb.GetClusterResponse) bool,
) (status *pb.GetClusterResponse) {
	t.Helper()
	poll.UntilSuccess(t, what, func() error {
		if status = Status(members); !done(status) {
			return fmt.Errorf("got status %v", status)
		}
		return nil
	})

	for _, m := range members {
		if m.Running() {
			m.AwaitReady(t)
		}
	}
	return status
}

// IsStable reports whether the catalog and every shard have a leader and all their voters, and no move or
// split is running.
func IsStable(status *pb.GetClusterResponse) bool {
	for _, s := range status.GetShards() {
		isChanging := s.GetMovingTo() != "" || s.GetMovingFrom() != "" || s.GetSplittingAt() > 0
		if s.GetLeader() == "" || isChanging || len(s.GetReplicas()) != int(status.GetReplication()) {
			return false
		}

		for _, r := range s.GetReplicas() {
			if !r.GetVoter() || r.GetFault() != "" {
				return false
			}
		}
	}
	return len(status.GetShards()) > 1 // The list includes the catalog.
}

// BusiestLeader returns the index of the member that leads the most shards. A tie goes to the first one.
func BusiestLeader[M Member](status *pb.GetClusterResponse, members []M) int {
	peers := map[string]string{} // by node ID
	for _, n := range status.GetNodes() {
		peers[n.GetId()] = n.GetPeerAddr()
	}

	led := make([]int, len(members))
	for _, s := range status.GetShards() {
		isLeader := func(m M) bool { return m.Peer() == peers[s.GetLeader()] }
		if i := slices.IndexFunc(members, isLeader); i >= 0 {
			led[i]++
		}
	}
	return slices.Index(led, slices.Max(led))
}
