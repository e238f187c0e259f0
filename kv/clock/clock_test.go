package clock

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

const year = 365 * 24 * time.Hour

// testCluster is a set of storage nodes whose time advances only in run.
type testCluster struct {
	t     *testing.T
	now   time.Time // the true time
	nodes []*testNode
	delay time.Duration // how long a response takes; requests take no time
}

type testNode struct {
	*Clock // nil while the node is stopped
	skew   time.Duration
	booted time.Time
}

func newTestCluster(t *testing.T, skews ...time.Duration) *testCluster {
	c := &testCluster{t: t, now: time.Unix(1_700_000_000, 0)}
	for i, skew := range skews {
		c.nodes = append(c.nodes, &testNode{skew: skew})
		c.start(i)
	}
	return c
}

func (c *testCluster) start(i int) {
	n := c.nodes[i]
	n.booted = c.now
	n.Clock = New(func() (time.Time, time.Duration) { return c.now.Add(n.skew), c.now.Sub(n.booted) }, fmt.Sprint(i))
}

func (c *testCluster) stop(i int) { c.nodes[i].Clock = nil }

// run lets every running node poll the others once per second.
func (c *testCluster) run(d time.Duration) {
	for range d / time.Second {
		c.now = c.now.Add(time.Second)
		for _, n := range c.nodes {
			if n.Clock != nil {
				c.poll(n)
			}
		}
	}
}

func (c *testCluster) poll(n *testNode) {
	_, sent := n.Read()
	samples := map[string]Sample{}
	for _, other := range c.nodes {
		if other != n && other.Clock != nil {
			samples[other.self] = Sample{Reading: other.Reading(), Sent: sent, Received: sent + c.delay}
		}
	}
	n.Observe(samples, len(c.nodes)-1)
}

// expect checks that every running node has a confirmed time that is ahead of the true time by want.
func (c *testCluster) expect(want time.Duration) {
	c.t.Helper()
	for i, n := range c.nodes {
		if n.Clock == nil {
			continue
		}
		if got := n.Now().Sub(c.now); got != want || n.Check() != nil {
			c.t.Fatalf("node %d is ahead by %v (%v), want %v", i, got, n.Check(), want)
		}
	}
}

func (c *testCluster) expectProblem(i int, want string) {
	c.t.Helper()
	got := c.nodes[i].Problem()
	if !strings.Contains(got, want) || (got == "") != (want == "") {
		c.t.Fatalf("node %d has the problem %q, want %q", i, got, want)
	}
}

func TestWrongClockIsOutvoted(t *testing.T) {
	skews := []time.Duration{0, 200 * time.Millisecond, 10 * time.Second, 48 * time.Hour, year}
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		c := newTestCluster(t, make([]time.Duration, 3+rng.IntN(4))...)
		for range 30 {
			c.nodes[0].skew = skews[rng.IntN(len(skews))] * time.Duration(1-2*rng.IntN(2))
			c.run(time.Second)
			c.expect(0)
			stopped := rng.IntN(len(c.nodes))
			c.stop(stopped)
			c.start((stopped + 1) % len(c.nodes))
			c.run(time.Duration(1+rng.IntN(3)) * time.Second)
			c.expect(0)
			c.start(stopped)
		}
	}
}

func TestLargeJumpNeedsOperator(t *testing.T) {
	for _, size := range []int{1, 3} {
		for _, jump := range []time.Duration{time.Hour, -time.Hour, year} {
			c := newTestCluster(t, make([]time.Duration, size)...)
			c.run(time.Second)
			for _, n := range c.nodes {
				n.skew = jump
			}
			c.run(10 * time.Minute)
			c.expect(0)
			c.expectProblem(0, "has jumped and is "+Describe(jump))
			for _, n := range c.nodes {
				n.AcceptJump()
			}
			c.run(time.Second)
			c.expect(jump)
			c.expectProblem(0, "")
		}
	}
}

func TestRollingRestartDoesNotAcceptJump(t *testing.T) {
	c := newTestCluster(t, 0, 0, 0)
	c.run(time.Second)
	for _, n := range c.nodes {
		n.skew = year
	}
	for i := range c.nodes {
		c.start(i)
		c.run(5 * time.Minute)
		c.expect(0)
		c.expectProblem(i, "has jumped")
	}
}

func TestClockFollowsSmallCorrections(t *testing.T) {
	c := newTestCluster(t, 0)
	c.run(time.Second)
	c.nodes[0].skew = 400 * time.Millisecond
	c.run(time.Second)
	c.expect(400 * time.Millisecond)
	c.nodes[0].skew = 30 * time.Second
	c.run(correctionDelay - time.Second)
	c.expect(400 * time.Millisecond)
	c.run(time.Second)
	c.expect(30 * time.Second)
}

func TestStartNeedsAgreement(t *testing.T) {
	for _, skew := range []time.Duration{year, -48 * time.Hour, -50 * time.Second} {
		c := newTestCluster(t, skew, 0, 0)
		c.stop(2)
		c.run(time.Minute)
		for i := range 2 {
			if c.nodes[i].ConfirmWith([]string{"0", "1", "2"}) {
				t.Fatalf("node %d has confirmed one of two times that differ by %v", i, skew)
			}
			c.expectProblem(i, "start more nodes")
		}
		c.start(2)
		c.run(time.Second)
		c.expect(0)
		c.expectProblem(0, Describe(skew))
		c.expectProblem(1, "")
	}
}

func TestShardVotersConfirmWithoutClusterMajority(t *testing.T) {
	c := newTestCluster(t, 0, 0, 0, 0, 0)
	for i := 2; i < 5; i++ {
		c.stop(i)
	}
	c.run(time.Second)
	if c.nodes[0].ConfirmWith([]string{"0", "2", "3"}) {
		t.Fatal("one of three voters has confirmed the time")
	}
	c.nodes[0].ConfirmWith([]string{"0", "1", "2"})
	c.run(time.Second)
	c.expect(0)
}

// The monotonic clock of a suspended machine stands still.
func TestSuspendedNodeCatchesUp(t *testing.T) {
	c := newTestCluster(t, 0, 0, 0)
	c.run(time.Second)
	c.now = c.now.Add(time.Hour)
	c.nodes[0].booted = c.nodes[0].booted.Add(time.Hour)
	c.run(time.Second)
	c.expect(0)
	c.expectProblem(0, "")
}

func TestSlowResponsesDoNotMoveTheClock(t *testing.T) {
	c := newTestCluster(t, 0, 0, 0)
	c.delay = 5 * time.Second
	c.run(time.Minute)
	c.expect(0)
}

// With one replica per shard, a node is the only voter of its shards.
func TestSoleVoterNeedsASecondClock(t *testing.T) {
	c := newTestCluster(t, year, 0, 0, 0, 0)
	for i := 1; i < 5; i++ {
		c.stop(i)
	}
	c.run(time.Second)
	if c.nodes[0].ConfirmWith([]string{"0"}) {
		t.Fatal("a node has confirmed its own time without waiting for the others")
	}
	c.start(1)
	c.run(2 * soleVoterDelay)
	if c.nodes[0].ConfirmWith([]string{"0"}) {
		t.Fatal("a node has confirmed a time that another node disputes")
	}
	c.expectProblem(0, "start more nodes")
	c.start(2)
	c.run(time.Second)
	if !c.nodes[0].ConfirmWith([]string{"0"}) {
		t.Fatal("two clocks that agree have not confirmed the time")
	}
	c.run(time.Second)
	c.expect(0)
}

func TestSoleVoterStartsIfNoOtherNodeResponds(t *testing.T) {
	c := newTestCluster(t, 0, 0, 0)
	c.stop(1)
	c.stop(2)
	c.run(soleVoterDelay)
	if !c.nodes[0].ConfirmWith([]string{"0"}) {
		t.Fatal("the only running node has not confirmed its time")
	}
}

func TestFollowerHasNoVoteAndKeepsTheTimeAfterGettingOne(t *testing.T) {
	const right, wrong = int64(1e15), int64(2e15)
	newClock := func() *Clock {
		return New(func() (time.Time, time.Duration) { return time.UnixMicro(wrong), 0 }, "standby")
	}
	wantRightTime := func(c *Clock, when string) {
		t.Helper()
		if r := c.Reading(); !r.Confirmed || r.Time != right {
			t.Errorf("%s: got %+v, want the confirmed time %d", when, r, right)
		}
	}

	first := newClock()
	first.Follow(nil, 0, nil)
	if first.Check() == nil {
		t.Error("a follower has confirmed its own clock")
	}

	primary := Sample{Reading: Reading{Time: right, Wall: right, Vote: right, Confirmed: true}}
	first.Follow(map[string]Sample{"primary": primary}, 1, nil)
	wantRightTime(first, "with the primary")

	second := newClock()
	second.Follow(nil, 1, map[string]Sample{"first": {Reading: first.Reading()}})
	wantRightTime(second, "with only a peer")

	first.Observe(map[string]Sample{"second": {Reading: second.Reading()}}, 1)
	wantRightTime(first, "after a promotion")
}
