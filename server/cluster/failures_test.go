package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// reportsWithFailures returns reports in which the replica of shard 7 has failed on the given
// nodes.
func reportsWithFailures(corrupt bool, nodes ...string) nodeReports {
	leader := &peerv1.Replica{Shard: 7, Replica: "well-1", Leader: true}
	out := nodeReports{"well": {Replicas: []*peerv1.Replica{leader, {Shard: 8, Fault: "unhealthy disk"}}}}
	for _, n := range nodes {
		leader.Members = append(leader.Members, &peerv1.Member{Replica: n + "-1", Voter: true})
		out[n] = &peerv1.GetReplicasResponse{Replicas: []*peerv1.Replica{
			{Shard: 7, Replica: n + "-1", Failed: true, Corrupt: corrupt, Fault: "because"},
			{Shard: 8, Replica: n + "-1"},
		}}
	}
	return out
}

// A corrupt replica is replaced immediately, and any other failed replica after a delay. None is
// replaced if too many nodes are affected.
func TestFailedReplicasAreReplaced(t *testing.T) {
	const delay = time.Minute
	for _, c := range []struct {
		name       string
		damaged    bool
		nodes      []string
		dead, most int
		first      int // number of replicas to replace immediately
		later      int // number of replicas to replace after the delay
		says       string
	}{
		{"corrupt", true, []string{"b"}, 0, 1, 1, 1, "is corrupt and will be rebuilt: because"},
		{"failed", false, []string{"b"}, 0, 1, 0, 1, "has failed and will be rebuilt after 1m0s: because"},
		{"two nodes, limit 1", true, []string{"b", "c"}, 0, 1, 0, 0, "failed on 2 nodes"},
		{"two nodes, limit 2", true, []string{"b", "c"}, 0, 2, 2, 2, "is corrupt"},
		{"another node is dead", true, []string{"b"}, 1, 1, 0, 0, "will not be rebuilt automatically"},
		{"only dead nodes", true, nil, 3, 1, 0, 0, ""},
	} {
		m := failureTracker{}
		reports := reportsWithFailures(c.damaged, c.nodes...)
		start := time.Now()
		due, warnings := m.update(reports, raftGroups(reports), c.dead, c.most, delay, start)
		n := countDue(due)
		if n != c.first || !strings.Contains(strings.Join(warnings, "\n"), c.says) ||
			(len(warnings) == 0) != (c.says == "") {
			t.Errorf("%s: unexpected result: %d replicas due, warnings %q", c.name, n, warnings)
		}
		due, _ = m.update(reports, raftGroups(reports), c.dead, c.most, delay, start.Add(delay))
		if countDue(due) != c.later {
			t.Errorf("%s: unexpected number of replicas due after the delay: %d", c.name, countDue(due))
		}
	}
}

// A failed learner must be rebuilt even while a node is dead, because it may be that node's
// replacement.
func TestFailedLearnerIsReplacedDespiteDeadNodeLimit(t *testing.T) {
	const delay = time.Minute
	reports := reportsWithFailures(false, "b")
	member := &peerv1.Member{Replica: "b-1"}
	reports["well"].Replicas[0].Members = []*peerv1.Member{{Replica: "well-1", Voter: true}, member}
	now := time.Now()
	for _, member.Voter = range []bool{false, true} {
		m := failureTracker{}
		m.update(reports, raftGroups(reports), 1, 1, delay, now)
		due, warnings := m.update(reports, raftGroups(reports), 1, 1, delay, now.Add(delay))
		if due["b-1"] == member.Voter {
			t.Errorf("voter = %v: due = %v, want the opposite; warnings: %q", member.Voter, due["b-1"], warnings)
		}
	}
}

// A recently created replica that is corrupt is rebuilt only after a delay, even if the catalog
// leader changes. Otherwise a disk that corrupts all writes would cause endless rebuilds.
func TestNewCorruptReplicaIsRebuiltAfterDelay(t *testing.T) {
	const delay = time.Minute
	now := time.Now()
	reports := reportsWithFailures(true, "b")
	for _, m := range []*failureTracker{{}, {}} {
		for range 3 {
			if due, _ := m.update(reports, raftGroups(reports), 0, 1, delay, now); !due["b-1"] {
				t.Fatal("an old corrupt replica is not due for replacement")
			}
			now = now.Add(time.Second)
		}
	}
	age := &reports["b"].Replicas[0].AgeSeconds
	for _, *age = range []uint32{1, 59} {
		m := failureTracker{}
		due, warnings := m.update(reports, raftGroups(reports), 0, 1, delay, now)
		if due["b-1"] || !strings.Contains(warnings[0], fmt.Sprintf("after %ds", 60-*age)) {
			t.Errorf("a replica created %d s ago should wait for the delay; warnings: %q", *age, warnings)
		}
	}
	*age = 60
	if due, _ := (&failureTracker{}).update(reports, raftGroups(reports), 0, 1, delay, now); !due["b-1"] {
		t.Error("the replica is not due after the delay")
	}
}

func TestEachFailureRestartsTheDelay(t *testing.T) {
	const delay = time.Minute
	m, now := failureTracker{}, time.Now()
	m.update(reportsWithFailures(false, "b"), raftGroups(reportsWithFailures(false, "b")), 0, 1, delay, now)
	m.update(reportsWithFailures(false), raftGroups(reportsWithFailures(false)), 0, 1, delay, now.Add(30*time.Second))
	if due, _ := m.update(reportsWithFailures(false, "b"), raftGroups(reportsWithFailures(false, "b")),
		0, 1, delay, now.Add(delay)); countDue(due) != 0 {
		t.Error("the delay includes time before the replica recovered")
	}
}

func countDue(due map[string]bool) (n int) {
	for _, d := range due {
		if d {
			n++
		}
	}
	return n
}

func TestDivergedReplicaIsNeverReplaced(t *testing.T) {
	reports := reportsWithFailures(true, "b")
	reports["b"].Replicas[0].Diverged = true

	var m failureTracker
	for _, now := range []time.Time{time.Now(), time.Now().Add(time.Hour)} {
		due, warnings := m.update(reports, raftGroups(reports), 0, 1, time.Minute, now)
		if countDue(due) > 0 || !strings.Contains(strings.Join(warnings, "\n"), "will not be rebuilt automatically") {
			t.Errorf("%d replicas are due, with the warnings %q", countDue(due), warnings)
		}
	}
}

func TestNoRebuildIsPromisedWithoutALeader(t *testing.T) {
	reports := reportsWithFailures(true, "b")
	delete(reports, "well")

	_, warnings := new(failureTracker).update(reports, raftGroups(reports), 0, 1, time.Minute, time.Now())
	if !strings.Contains(strings.Join(warnings, "\n"), "cannot be rebuilt while its shard has no leader") {
		t.Errorf("got the warnings %q", warnings)
	}
}
