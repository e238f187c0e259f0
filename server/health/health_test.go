package health

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

func healthyFacts() (Node, *Cluster) {
	n := Node{ID: "a", Replicas: []graph.ReplicaHealth{{Shard: 0}}, Sinks: []Sink{{Stalled: time.Second}}}
	c := &Cluster{Replication: 3}
	for _, shard := range []*uint32{new(uint32(0)), new(uint32(1)), nil} {
		c.Groups = append(c.Groups, Group{Shard: shard, HasLeader: true, Voters: 3, Available: 3})
	}
	return n, c
}

func TestEvaluate(t *testing.T) {
	cause := errors.New("cause\nstack trace")
	for _, tc := range []struct {
		name       string
		change     func(*Node, *Cluster)
		state      State
		ready      bool
		conditions string
	}{
		{"healthy", func(*Node, *Cluster) {}, Healthy, true, "[]"},
		{"one node down", func(_ *Node, c *Cluster) {
			c.Unreachable, c.Groups[0].Available = []string{"b"}, 2
		}, Degraded, true, "[node_unreachable under_replicated]"},
		{"too few voters", func(_ *Node, c *Cluster) {
			c.Groups[0].Voters = 1
			c.Groups[0].Available = 1
		}, Degraded, true, "[under_replicated]"},
		{"no leader", func(n *Node, c *Cluster) {
			n.NotServing, n.Replicas[0].NotServing, c.Groups[0].HasLeader = cause, cause, false
		}, Unhealthy, false, "[no_quorum]"},
		{"failover", func(n *Node, c *Cluster) {
			n.NotServing, n.Replicas[0] = cause, graph.ReplicaHealth{NotServing: cause, LostLeader: true}
			c.Groups[0].HasLeader, c.Groups[0].Available = false, 2
		}, Unhealthy, true, "[no_quorum]"},
		{"just isolated", func(n *Node, c *Cluster) {
			n.NotServing, n.Replicas[0] = cause, graph.ReplicaHealth{NotServing: cause, LostLeader: true}
			c.Groups[0].HasLeader, c.Groups[0].Available = false, 1
		}, Unhealthy, false, "[no_quorum]"},
		{"broken link", func(n *Node, _ *Cluster) {
			n.BrokenLinks = []BrokenLink{{Node: "b"}}
		}, Degraded, true, "[link_broken]"},
		{
			"leader without majority", func(_ *Node, c *Cluster) { c.Groups[1].Available = 1 }, Unhealthy,
			true, "[no_quorum]",
		},
		{
			"catalog without leader", func(_ *Node, c *Cluster) { c.Groups[2].HasLeader = false }, Unhealthy,
			true, "[no_quorum]",
		},
		{"gateway in partial outage", func(n *Node, c *Cluster) {
			n.Replicas = nil
			c.Groups[0].HasLeader = false
		}, Unhealthy, true, "[no_quorum]"},
		{"gateway during the failover of all shards", func(n *Node, c *Cluster) {
			n.Replicas, c.Groups[0].HasLeader, c.Groups[1].HasLeader = nil, false, false
			c.Groups[0].Available, c.Groups[1].Available = 2, 2
		}, Unhealthy, true, "[no_quorum no_quorum]"},
		{"gateway in total outage", func(n *Node, c *Cluster) {
			n.Replicas, c.Groups[0].HasLeader, c.Groups[1].HasLeader = nil, false, false
			c.Groups[0].Available, c.Groups[1].Available = 1, 1
		}, Unhealthy, false, "[no_quorum no_quorum]"},
		{"starting", func(n *Node, _ *Cluster) { n.NotServing = cause }, Degraded, false, "[not_serving]"},
		{"bootstrapping", func(n *Node, _ *Cluster) { n.Bootstrapping = cause }, Unhealthy, false, "[bootstrapping]"},
		{"failed replica", func(n *Node, _ *Cluster) {
			n.Replicas[0].Failed = true
			n.Replicas[0].NotServing = cause
		}, Unhealthy, false, "[replica_failed]"},
		{"failed replica that the quorum needs", func(n *Node, _ *Cluster) {
			n.Replicas[0] = graph.ReplicaHealth{Failed: true, KeptForQuorum: true, NotServing: cause}
		}, Unhealthy, true, "[replica_failed]"},
		{"repair", func(_ *Node, c *Cluster) { c.Checks.ShardsToRepair = 1 }, Degraded, true, "[needs_repair]"},
		{"mismatch", func(n *Node, _ *Cluster) { n.Replicas[0].Mismatches = 1 }, Degraded, true, "[edge_mismatch]"},
		{"too many vertex jobs", func(n *Node, _ *Cluster) {
			n.Replicas[0].ExhaustedJobShare = "889 by first"
		}, Degraded, true, "[limit_exhausted]"},
		{"mismatch after a recovery", func(n *Node, _ *Cluster) {
			n.Replicas[0] = graph.ReplicaHealth{Mismatches: 1, NeedsRepair: true}
		}, Healthy, true, "[]"},
		{"rejected deliveries", func(n *Node, _ *Cluster) {
			n.Replicas[0].Stuck = &graph.StuckOutbox{}
		}, Unhealthy, false, "[outbox_stuck]"},
		{"destination down", func(n *Node, _ *Cluster) {
			n.Replicas[0].Stuck = &graph.StuckOutbox{NoLeader: true}
		}, Unhealthy, true, "[outbox_stuck]"},
		{"low disk", func(n *Node, _ *Cluster) { n.DiskLow = true }, Unhealthy, true, "[disk_low]"},
		{"low disk without voters", func(n *Node, _ *Cluster) {
			n.DiskLow, n.Replicas = true, []graph.ReplicaHealth{{NonVoter: true}}
		}, Degraded, true, "[non_voter_disk_low]"},
		{"failed read replica", func(n *Node, _ *Cluster) {
			n.Replicas[0] = graph.ReplicaHealth{NonVoter: true, Failed: true, NotServing: cause}
		}, Degraded, true, "[non_voter_failed]"},
		{"read replica in a failover", func(n *Node, c *Cluster) {
			n.Replicas = []graph.ReplicaHealth{{NonVoter: true}}
			c.Groups[0].HasLeader, c.Groups[1].HasLeader = false, false
		}, Unhealthy, true, "[no_quorum no_quorum]"},
		{"isolated read replica", func(n *Node, c *Cluster) {
			n.Replicas = []graph.ReplicaHealth{{NonVoter: true}}
			c.Groups[0].Available, c.Groups[1].Available = 0, 0
		}, Unhealthy, false, "[no_quorum no_quorum]"},
		{"burst of expiries", func(n *Node, _ *Cluster) { n.Replicas[0].ExpiryLag = time.Minute }, Healthy, true, "[]"},
		{"expiry lag", func(n *Node, _ *Cluster) {
			n.Replicas[0].ExpiryLag = time.Hour
		}, Degraded, true, "[expiry_lagging]"},
		{"few unread changes", func(n *Node, _ *Cluster) { n.Replicas[0].HoldUsage = 0.4 }, Healthy, true, "[]"},
		{"many unread changes", func(n *Node, _ *Cluster) {
			n.Replicas[0].HoldUsage = 0.5
		}, Degraded, true, "[change_log_filling]"},
		{"certificate", func(n *Node, _ *Cluster) {
			n.ExpiringCertificate = "node.pem"
		}, Degraded, true, "[certificate_expiring]"},
		{"bulk load", func(n *Node, _ *Cluster) { n.Replicas[0].BulkLoad = "load" }, Degraded, true, "[bulk_load]"},
		{"slow apply", func(n *Node, _ *Cluster) { n.Replicas[0].SlowApply = "slow" }, Degraded, true, "[apply_slow]"},
		{"slow disk", func(n *Node, _ *Cluster) { n.Replicas[0].SlowDisk = "slow" }, Degraded, true, "[disk_slow]"},
		{"stopped sink", func(n *Node, _ *Cluster) {
			n.Sinks[0] = Sink{Stalled: time.Minute, Err: cause}
		}, Unhealthy, true, "[sink_stopped]"},
		{"no sink on any node", func(_ *Node, c *Cluster) { c.WithoutSink = []string{"a", "b"} }, Healthy, true, "[]"},
		{"no sink on one node", func(_ *Node, c *Cluster) {
			c.HasSink = true
			c.WithoutSink = []string{"b"}
		}, Unhealthy, true, "[sink_stopped]"},
		{"trimmed sink", func(n *Node, _ *Cluster) {
			n.Sinks[0] = Sink{State: SinkTrimmed, Err: cause}
		}, Unhealthy, true, "[sink_resume_required]"},
		{"restored sink", func(n *Node, _ *Cluster) {
			n.Sinks[0] = Sink{State: SinkWrongCluster, Stalled: time.Hour, Err: cause}
		}, Unhealthy, true, "[sink_resume_required]"},
		{"lagging sink", func(n *Node, _ *Cluster) {
			n.Sinks[0] = Sink{State: SinkSnapshot, Lag: time.Minute}
		}, Degraded, true, "[sink_lagging]"},
		{"newer condition", func(_ *Node, c *Cluster) {
			c.Reported = []Problem{{Condition: "new"}}
		}, Unknown, true, "[new]"},
	} {
		n, c := healthyFacts()
		tc.change(&n, c)
		r := Evaluate(n, c)
		var conditions []Condition
		for _, p := range r.Problems {
			conditions = append(conditions, p.Condition)
			if strings.Contains(p.Message, "stack") {
				t.Errorf("%s: message %q includes the stack trace", tc.name, p.Message)
			}
		}
		if r.State() != tc.state || (r.NotReady == nil) != tc.ready || fmt.Sprint(conditions) != tc.conditions {
			t.Errorf("%s: got %v, not ready: %v, %v", tc.name, r.State(), r.NotReady, conditions)
		}
	}
}

func TestUnknownWithoutClusterView(t *testing.T) {
	n, _ := healthyFacts()
	if r := Evaluate(n, nil); r.State() != Unknown || r.ShardState(0) != Unknown || r.NodeState("a", nil) != Unknown {
		t.Errorf("got %+v", r)
	}
}

func TestProblemOfAnotherNode(t *testing.T) {
	n, c := healthyFacts()
	other := Node{ID: "b", Replicas: []graph.ReplicaHealth{{Shard: 1, Stuck: &graph.StuckOutbox{}}}}
	c.Reported = Decode(Encode(other.Problems()))
	r := Evaluate(n, c)
	if r.State() != Unhealthy || r.ShardState(1) != Unhealthy || r.NodeState("b", nil) != Unhealthy {
		t.Errorf("the problem is not reported: %+v", r)
	}
	if r.NotReady != nil || r.ShardState(0) != Healthy || r.NodeState("a", nil) != Healthy ||
		r.Count(OutboxStuck) != 0 {
		t.Errorf("the problem is attributed to the local node: %+v", r)
	}
}
