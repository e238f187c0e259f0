package shard

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
)

const (
	fastSync = time.Millisecond
	// recoveryTime is a little longer than the window of diskmon.Gauge.
	recoveryTime = 65 * time.Second
)

// A delayFunc returns the duration of the nth commit.
type delayFunc func(n int64) time.Duration

func always(d time.Duration) delayFunc { return func(int64) time.Duration { return d } }

// delayedStore delays every commit.
type delayedStore struct {
	kv.Store
	commits atomic.Int64
	delay   atomic.Pointer[delayFunc]
}

func (s *delayedStore) setDelay(delay delayFunc) { s.delay.Store(&delay) }

func (s *delayedStore) NewBatch() kv.Batch { return delayedBatch{s.Store.NewBatch(), s} }

type delayedBatch struct {
	kv.Batch
	store *delayedStore
}

func (b delayedBatch) Commit(d kv.Durability) error {
	if delay := b.store.delay.Load(); delay != nil {
		time.Sleep((*delay)(b.store.commits.Add(1)))
	}
	return b.Batch.Commit(d)
}

// delayedCluster has three nodes with the default timeouts. At first, n1 leads and all syncs take fastSync.
type delayedCluster struct {
	*testCluster
	logs, states [3]delayedStore
}

func newDelayedCluster(t *testing.T) *delayedCluster {
	dc := new(delayedCluster)
	dc.testCluster = newCluster(t, 3, func(c *NodeConfig) {
		i := c.NodeID[1] - '1'
		dc.logs[i].Store, dc.states[i].Store = c.Log, c.State
		c.Log, c.State = &dc.logs[i], &dc.states[i]
		c.PeerHeartbeat = time.Second
	}).bootstrap()
	dc.makeFirstLeader()

	for i := range dc.logs {
		dc.logs[i].setDelay(always(fastSync))
	}
	return dc
}

// writeFor writes for the given time, with a pause after each write. It returns the latency of the slowest one.
func (dc *delayedCluster) writeFor(total, pause time.Duration) (slowest time.Duration) {
	for end := time.Now().Add(total); time.Now().Before(end); time.Sleep(pause) {
		start := time.Now()
		for {
			if _, err := dc.leader().Propose(context.Background(), []byte("a")); err == nil {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		slowest = max(slowest, time.Since(start))
	}
	return slowest
}

// expect checks the number of elections since the given term, and which nodes report a slow disk.
func (dc *delayedCluster) expect(sinceTerm, elections uint64, slowNodes string) {
	dc.t.Helper()
	if got := dc.term() - sinceTerm; got != elections {
		dc.t.Errorf("got %d elections, want %d", got, elections)
	}

	var slow []string
	for _, n := range dc.nodes {
		if n.node != nil && n.node.DiskProblem() != "" {
			slow = append(slow, n.node.ID())
		}
	}
	if got := strings.Join(slow, " "); got != slowNodes {
		dc.t.Errorf("the slow nodes are %q, want %q", got, slowNodes)
	}
}

func (dc *delayedCluster) term() uint64 { return dc.leader().Status().Term }

func (dc *delayedCluster) expectFastWrites() {
	dc.t.Helper()
	if slowest := dc.writeFor(10*time.Second, 100*time.Millisecond); slowest > 10*fastSync {
		dc.t.Errorf("a write took %v, want at most %v", slowest, 10*fastSync)
	}
}

func TestOneSlowDiskDoesNotSetTheSpeed(t *testing.T) {
	everyThird := func(n int64) time.Duration {
		if n%3 == 0 {
			return 400 * time.Millisecond
		}
		return fastSync
	}
	bursts := func(int64) time.Duration {
		if time.Now().Unix()%10 == 0 {
			return time.Second
		}
		return fastSync
	}

	for name, c := range map[string]struct {
		log, state delayFunc
		pause      time.Duration
	}{
		"50 ms":            {log: always(50 * time.Millisecond)},
		"400 ms":           {log: always(400 * time.Millisecond)},
		"700 ms":           {log: always(700 * time.Millisecond)},
		"3 s":              {log: always(3 * time.Second)},
		"every third sync": {log: everyThird},
		"bursts":           {log: bursts},
		"few writes":       {log: always(80 * time.Millisecond), pause: time.Minute},
		"state store":      {log: always(fastSync), state: always(400 * time.Millisecond)},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				dc := newDelayedCluster(t)
				term := dc.term()
				dc.logs[0].setDelay(c.log)
				if c.state != nil {
					dc.states[0].setDelay(c.state)
				}

				// The node must still count as slow after it has been a follower for a whole window.
				dc.writeFor(2*recoveryTime, max(c.pause, 200*time.Millisecond))
				dc.expectFastWrites()
				dc.expect(term, 1, "n1")

				// Noticing the recovery needs no writes.
				dc.logs[0].setDelay(always(fastSync))
				dc.states[0].setDelay(always(0))
				time.Sleep(recoveryTime)
				dc.expect(term, 1, "")
				dc.waitForConvergence()
			})
		})
	}
}

func TestLeadershipStaysUnlessAnotherDiskIsFaster(t *testing.T) {
	millis := func(a, b, c time.Duration) [3]delayFunc {
		return [3]delayFunc{always(a * time.Millisecond), always(b * time.Millisecond), always(c * time.Millisecond)}
	}
	hiccup := func(n int64) time.Duration {
		if n%400 == 0 {
			return 2 * time.Second
		}
		return fastSync
	}

	for name, c := range map[string]struct {
		logs      [3]delayFunc
		pause     time.Duration
		slowNodes string
	}{
		"all are slow":       {logs: millis(400, 400, 200)},
		"all are very slow":  {logs: millis(1000, 1000, 1000), slowNodes: "n1 n2 n3"},
		"all are a bit slow": {logs: millis(25, 19, 19), pause: time.Minute},
		"a small difference": {logs: millis(10, 1, 1)},
		"rare hiccups":       {logs: [3]delayFunc{hiccup, always(fastSync), always(fastSync)}},
		"a slow follower":    {logs: millis(1, 400, 1), slowNodes: "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				dc := newDelayedCluster(t)
				term := dc.term()
				for i, delay := range c.logs {
					dc.logs[i].setDelay(delay)
				}

				dc.writeFor(3*time.Minute, max(c.pause, 200*time.Millisecond))
				dc.expect(term, 0, c.slowNodes)
			})
		})
	}
}

func TestSlowLeaderStaysIfOnlySlowSuccessorsRun(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		dc := newDelayedCluster(t)
		term := dc.term()
		dc.close(dc.nodes[2])
		dc.logs[0].setDelay(always(400 * time.Millisecond))
		dc.logs[1].setDelay(always(400 * time.Millisecond))

		dc.writeFor(2*time.Minute, 200*time.Millisecond)
		dc.expect(term, 0, "")
	})
}

func TestLeadershipAvoidsDisksThatAreSlowInTurn(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		dc := newDelayedCluster(t)
		term := dc.term()

		const rounds = 4
		for range rounds {
			log := &dc.logs[dc.leader().node.ID()[1]-'1']
			log.setDelay(always(400 * time.Millisecond))
			dc.writeFor(30*time.Second, 200*time.Millisecond)
			dc.expectFastWrites()
			log.setDelay(always(fastSync))
		}

		time.Sleep(recoveryTime)
		dc.expect(term, rounds, "")
	})
}

// At shutdown, a leader must not hand over to a slow voter just because its log is as long as the others.
func TestSuccessorHasAFastDisk(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		dc := newDelayedCluster(t)
		dc.logs[1].setDelay(always(400 * time.Millisecond))
		dc.writeFor(10*time.Second, time.Second)

		if got := kv.NodeOf(dc.leader().pickSuccessor(ctx(t))); got != "n3" {
			t.Errorf("the successor is on %s, want n3", got)
		}
	})
}

// If the load of a leader is what slows its disk, every successor is as slow once it leads.
func TestLeadershipSettlesUnderSaturation(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		dc := newDelayedCluster(t)
		for i, n := range dc.nodes {
			s := n.shards[1]
			dc.logs[i].setDelay(func(int64) time.Duration {
				if s.proposer.openTerm.Load() != 0 {
					return 100 * time.Millisecond
				}
				return fastSync
			})
		}

		// Each node tries once per hold, and the holds last 1, 4 and 16 minutes. The last node starts its third
		// turn after about nine minutes.
		term := dc.term()
		dc.writeFor(10*time.Minute, 2*time.Second)
		if got := dc.term() - term; got > 9 {
			t.Errorf("got %d elections, want at most 9", got)
		}

		term = dc.term()
		dc.writeFor(10*time.Minute, 2*time.Second)
		dc.expect(term, 0, "")
	})
}
