package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// reports of nodes by what has stopped on them: of shard 7 the replica NODE-1.
func reportsWithFailures(corrupt bool, nodes ...string) map[string]*peerv1.GetReplicasResponse {
	out := map[string]*peerv1.GetReplicasResponse{"well": {Replicas: []*peerv1.Replica{{Shard: 7, Replica: "well-1"}, {Shard: 8, Fault: "the disk is sick"}}}}
	for _, n := range nodes {
		out[n] = &peerv1.GetReplicasResponse{Replicas: []*peerv1.Replica{
			{Shard: 7, Replica: n + "-1", Failed: true, Corrupt: corrupt, Fault: "because"}, {Shard: 8, Replica: n + "-1"},
		}}
	}
	return out
}

// A damaged replica is given up at once, one that has stopped for another reason after
// the delay of dead nodes, and none where too many are in trouble.
func TestFailedReplicasAreReplaced(t *testing.T) {
	const delay = time.Minute
	for _, c := range []struct {
		name       string
		damaged    bool
		nodes      []string
		dead, most int
		first      int // given up at first sight
		later      int // after the delay
		says       string
	}{
		{"a damaged one", true, []string{"b"}, 0, 1, 1, 1, "is damaged, another is made in its place: because"},
		{"a failed one", false, []string{"b"}, 0, 1, 0, 1, "has failed, after 1m0s another is made in its place: because"},
		{"two nodes, one may be", true, []string{"b", "c"}, 0, 1, 0, 0, "failed on 2 nodes"},
		{"two nodes, two may be", true, []string{"b", "c"}, 0, 2, 2, 2, "is damaged"},
		{"a node is dead already", true, []string{"b"}, 1, 1, 0, 0, "it stays so"},
		{"dead nodes alone", true, nil, 3, 1, 0, 0, ""},
	} {
		m := failureTracker{}
		reports := reportsWithFailures(c.damaged, c.nodes...)
		start := time.Now()
		due, warnings := m.update(reports, raftGroups(reports), c.dead, c.most, delay, start)
		if n := countDue(due); n != c.first || !strings.Contains(strings.Join(warnings, "\n"), c.says) || (len(warnings) == 0) != (c.says == "") {
			t.Errorf("%s: %d are given up: %q", c.name, n, warnings)
		}
		if due, _ = m.update(reports, raftGroups(reports), c.dead, c.most, delay, start.Add(delay)); countDue(due) != c.later {
			t.Errorf("%s: later %d are given up", c.name, countDue(due))
		}
	}
}

// A replica without a vote that is to replace a dead node's has failed: it is given up, or the dead node
// would be missed for ever, and nothing else be mended.
func TestFailedLearnerIsReplacedDespiteDeadNodeLimit(t *testing.T) {
	const delay = time.Minute
	reports := reportsWithFailures(false, "b")
	member := &peerv1.Member{Replica: "b-1"}
	reports["well"].Replicas[0].Leader, reports["well"].Replicas[0].Members = true, []*peerv1.Member{{Replica: "well-1", Voter: true}, member}
	now := time.Now()
	for _, member.Voter = range []bool{false, true} {
		m := failureTracker{}
		m.update(reports, raftGroups(reports), 1, 1, delay, now)
		if due, warnings := m.update(reports, raftGroups(reports), 1, 1, delay, now.Add(delay)); due["b-1"] == member.Voter {
			t.Errorf("voter %v: given up %v, %q", member.Voter, due["b-1"], warnings)
		}
	}
}

// One that is given up stays so until it is gone. What was made a short time ago and is
// damaged waits for the delay, whoever leads the catalog: a disk that damages all that it is
// given would have the cluster copy without end.
func TestNewCorruptReplicaIsRebuiltAfterDelay(t *testing.T) {
	const delay = time.Minute
	now := time.Now()
	reports := reportsWithFailures(true, "b")
	for _, m := range []*failureTracker{{}, {}} {
		for range 3 {
			if due, _ := m.update(reports, raftGroups(reports), 0, 1, delay, now); !due["b-1"] {
				t.Fatal("not given up until it is gone")
			}
			now = now.Add(time.Second)
		}
	}
	age := &reports["b"].Replicas[0].AgeSeconds
	for _, *age = range []uint32{1, 59} {
		m := failureTracker{}
		if due, warnings := m.update(reports, raftGroups(reports), 0, 1, delay, now); due["b-1"] || !strings.Contains(warnings[0], fmt.Sprintf("after %ds", 60-*age)) {
			t.Errorf("made %d s ago and given up at once: %q", *age, warnings)
		}
	}
	*age = 60
	if due, _ := (&failureTracker{}).update(reports, raftGroups(reports), 0, 1, delay, now); !due["b-1"] {
		t.Error("not given up after the delay")
	}
}

// A restart of the node mends what had only failed, and begins the delay anew.
func TestEachFailureRestartsTheDelay(t *testing.T) {
	const delay = time.Minute
	m, now := failureTracker{}, time.Now()
	m.update(reportsWithFailures(false, "b"), raftGroups(reportsWithFailures(false, "b")), 0, 1, delay, now)
	m.update(reportsWithFailures(false), raftGroups(reportsWithFailures(false)), 0, 1, delay, now.Add(30*time.Second))
	if due, _ := m.update(reportsWithFailures(false, "b"), raftGroups(reportsWithFailures(false, "b")), 0, 1, delay, now.Add(delay)); countDue(due) != 0 {
		t.Error("the time before the restart counts")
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
