package clustercheck

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

const (
	testShards = 4
	// scanTime is how long a fake node takes to read one shard.
	scanTime = time.Hour
)

// slowCluster has the voters a, b and c, and a read replica on node r. It implements Cluster, Shards and Catalog.
type slowCluster struct {
	mu       sync.Mutex
	down     []string
	broken   bool // Every scan fails when it is about to end.
	scrub    []byte
	scans    int // shards that have been read to the end
	incident uint64
	faults   uint64 // reported by each check of node a
	repairs  bool   // whether Repair removes the faults
	skipped  uint64 // reported by each check of node a

	logsSuffice bool           // whether RepairFromLogs ends the incident
	splitting   *catalog.Split // of shard 0
}

func (c *slowCluster) do(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *slowCluster) setDown(nodes ...string) { c.do(func() { c.down = nodes }) }

func (c *slowCluster) Topology(context.Context) Topology {
	t := Topology{
		Map:      &catalog.Map{Nodes: []catalog.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "r"}}},
		Leaders:  map[uint32]string{},
		Members:  map[uint32][]string{},
		Learners: map[uint32][]string{},
	}
	c.do(func() { t.Unreachable = c.down })

	for id := range uint32(testShards) {
		first, last := catalog.SlotRange(int(id), testShards)
		t.Map.Shards = append(t.Map.Shards, catalog.Shard{ID: id, First: first, Last: last})
		t.Leaders[id] = "a"
		t.Members[id] = []string{"a", "b", "c", "r"}
		t.Learners[id] = []string{"r"}
	}
	c.do(func() { t.Map.Shards[0].Splitting = c.splitting })
	return t
}

func (c *slowCluster) Checker(node string) (peer.Checker, error) {
	return slowNode{cluster: c, id: node}, nil
}

func (c *slowCluster) Schema() *graph.Schema { return nil }

func (c *slowCluster) Checkpoint(context.Context, uint32, uint64) error { return nil }

func (c *slowCluster) Repair(context.Context, *check.Report) (applied int, _ error) {
	c.do(func() {
		if c.repairs {
			c.faults, applied = 0, 1
		}
	})
	return applied, nil
}

func (c *slowCluster) RepairFromLogs(context.Context, *check.Comparison) (check.LogRepair, error) {
	c.do(func() {
		if c.logsSuffice {
			c.incident = 0
		}
	})
	return check.LogRepair{}, nil
}

func (c *slowCluster) FinishRepair(_ context.Context, _ *check.Comparison, shards map[uint32]*check.Observation) error {
	c.do(func() {
		if shards[0].Recoveries.Incident == c.incident {
			c.incident = 0
		}
	})
	return nil
}

func (c *slowCluster) needsRepair() (needs bool) {
	c.do(func() { needs = c.incident != 0 })
	return needs
}

func (c *slowCluster) IsLeader() bool { return true }

func (c *slowCluster) LoadScrub() (encoded []byte) {
	c.do(func() { encoded = c.scrub })
	return encoded
}

func (c *slowCluster) SaveScrub(ctx context.Context, encoded []byte) error {
	if ctx.Err() == nil {
		c.do(func() { c.scrub = encoded })
	}
	return ctx.Err()
}

// newScrubber returns a Scrubber that knows only what the catalog has stored.
func (c *slowCluster) newScrubber() *Scrubber {
	return NewScrubber(New(c, c, noLog), ScrubConfig{
		Catalog:     c,
		Interval:    1000 * time.Hour,
		Now:         time.Now,
		NeedsRepair: c.needsRepair,
	})
}

// lead runs a new catalog leader for the given time.
func (c *slowCluster) lead(d time.Duration) *Scrubber {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()

	s := c.newScrubber()
	s.Run(ctx)
	return s
}

type slowNode struct {
	peer.Checker
	cluster *slowCluster
	id      string
}

func (n slowNode) scan(ctx context.Context, shards int) (err error) {
	for range shards {
		if err := wait.Sleep(ctx, scanTime); err != nil {
			return err
		}
		n.cluster.do(func() {
			n.cluster.scans++
			if slices.Contains(n.cluster.down, n.id) {
				err = graph.ErrUnreachable
			}
			if n.cluster.broken {
				err = io.ErrUnexpectedEOF
			}
		})
	}
	return err
}

func (n slowNode) report() (r check.Report) {
	n.cluster.do(func() {
		if n.id == "a" && n.cluster.faults > 0 {
			r.Faults = n.cluster.faults
			r.Repairs.Edges = []graph.EdgeName{{}}
		}
		if n.id == "a" {
			r.Skipped = n.cluster.skipped
		}
	})
	return r
}

func (n slowNode) Check(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
	return n.report(), n.scan(ctx, testShards)
}

func (n slowNode) CheckShard(ctx context.Context, _ uint32) (check.Report, error) {
	return n.report(), n.scan(ctx, 1)
}

func (n slowNode) Checksum(ctx context.Context, _ uint32, _ uint64) (check.Checksum, error) {
	return check.Checksum{Hash: 1}, n.scan(ctx, 1)
}

func (n slowNode) ObserveEdges(context.Context, uint32, uint64, []check.Entry) (*check.Observation, error) {
	var obs *check.Observation
	n.cluster.do(func() { obs = observeIncident(n.cluster.incident) })
	obs.Slots = graph.NumSlots / testShards
	return obs, nil
}

// No leader lasts for two scans, and no moment has all voters.
func TestScrubFinishesAlthoughNodesKeepFailing(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{incident: 7}
		for term := 0; DecodeScrub(c.LoadScrub()).SuccessTime == 0; term++ {
			if term == 60 {
				t.Fatalf("the scrub has not finished: %v", DecodeScrub(c.LoadScrub()))
			}
			c.setDown("r", []string{"a", "b", "c"}[term%3])
			c.lead(scanTime * 3 / 2)
		}

		if c.incident != 0 {
			t.Error("the shards still need a repair")
		}
	})
}

func TestScrubWaitsForAVoterWithoutRepeatingSteps(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{down: []string{"c", "r"}}
		if stats := c.lead(12 * scanTime).ScrubStats(); stats.EndTime != 0 {
			t.Fatalf("the scrub has ended without a voter: %+v", stats)
		}
		if want := 2 * 2 * testShards; c.scans != want {
			t.Errorf("got %d scans, want a checksum and a check of each replica that is up: %d", c.scans, want)
		}

		c.setDown("r")
		if stats := c.lead(9 * scanTime).ScrubStats(); stats.SuccessTime == 0 {
			t.Errorf("the scrub has not finished after the voter returned: %v", DecodeScrub(c.LoadScrub()))
		}
	})
}

func TestPauseFollowsTheWorkOfTheLastScrub(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{down: []string{"c"}}
		s := c.newScrubber()
		s.cfg.Interval = scanTime
		go s.Run(t.Context())

		time.Sleep(3 * scanTime)
		if running := s.ScrubStats().Running; running < 2*scanTime {
			t.Errorf("the scrub has been running for %v, want at least %v", running, 2*scanTime)
		}

		// The wait for the voter is no work. It and the others each need a checksum and a check of every shard.
		time.Sleep(100 * scanTime)
		c.setDown()
		for s.ScrubStats().SuccessTime == 0 {
			time.Sleep(scanTime / 2)
		}

		const work = 2 * 2 * testShards * scanTime
		pause := s.ScrubStats().Interval
		if (pause - pauseFactor*work).Abs() > scanTime {
			t.Fatalf("the pause is %v, want about %v", pause, pauseFactor*work)
		}

		time.Sleep(pause - scanTime)
		if s.ScrubStats().Running != 0 {
			t.Error("a scrub has begun during the pause")
		}
		time.Sleep(2 * scanTime)
		if s.ScrubStats().Running == 0 {
			t.Error("no scrub has begun after the pause")
		}
	})
}

// The alert for an overdue scrub is silent while one is running.
func TestScrubWhoseStepAlwaysFailsDoesNotCountAsRunning(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{broken: true}
		s := c.newScrubber()
		s.cfg.Interval = scanTime
		go s.Run(t.Context())

		time.Sleep(20 * scanTime)
		for range 10 {
			if running := s.ScrubStats().Running; running != 0 || s.Warning() == "" {
				t.Fatalf("a stuck scrub has been running for %v, and the warning is %q", running, s.Warning())
			}
			time.Sleep(scanTime / 3)
		}

		c.do(func() { c.broken = false })
		time.Sleep(4 * scanTime)
		if s.ScrubStats().Running == 0 {
			t.Error("the scrub does not count as running after it has finished a step")
		}
	})
}

func TestRecoveryRestartsTheScrub(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{}
		c.lead(5 * scanTime)
		c.incident = 7

		c.lead(3 * scanTime)
		if c.incident == 0 {
			t.Fatal("steps from before the recovery have ended its repair")
		}
		c.lead(20 * scanTime)
		if c.incident != 0 {
			t.Error("the shards still need a repair")
		}
	})
}

func TestRepairStartsAtOnceEvenWithoutScrubs(t *testing.T) {
	for _, logsSuffice := range []bool{true, false} {
		clocktest.Run(t, func(t *testing.T) {
			c := &slowCluster{logsSuffice: logsSuffice}
			s := c.newScrubber()
			s.cfg.Interval = 0
			go s.Run(t.Context())
			time.Sleep(time.Minute)

			c.do(func() { c.incident = 7 })
			time.Sleep(2 * scrubPollInterval)
			if isChecking := s.load().Progress != nil; isChecking == logsSuffice || c.needsRepair() == logsSuffice {
				t.Errorf("the logs suffice: %t; a check has begun: %t", logsSuffice, isChecking)
			}
		})
	}
}

func TestRepairWaitsForASplit(t *testing.T) {
	for _, logsSuffice := range []bool{true, false} {
		clocktest.Run(t, func(t *testing.T) {
			c := &slowCluster{logsSuffice: logsSuffice, incident: 7, splitting: &catalog.Split{At: 1, New: 99}}
			c.lead(24 * time.Hour)
			if !c.needsRepair() {
				t.Error("the repair has ended during the split")
			}

			c.splitting = nil
			c.lead(24 * time.Hour)
			if c.needsRepair() {
				t.Error("the repair has not ended after the split")
			}
		})
	}
}

func TestRepairEndsAlthoughAVoterIsDown(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{incident: 7, down: []string{"c"}}
		if stats := c.lead(5 * scanTime).ScrubStats(); c.incident != 0 || stats.SuccessTime != 0 {
			t.Errorf("got incident %d and %+v, want a finished repair and an unfinished scrub", c.incident, stats)
		}
	})
}

func TestScrubThatSkipsItemsIsNoSuccess(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		c := &slowCluster{incident: 7, skipped: 1}
		if stats := c.lead(9 * scanTime).ScrubStats(); stats.EndTime == 0 || stats.SuccessTime != 0 || c.incident == 0 {
			t.Errorf("got incident %d and %+v, want a scrub that has ended without success", c.incident, stats)
		}
	})
}

func TestScrubSucceedsOnlyIfItRepairsTheFaults(t *testing.T) {
	for _, repairs := range []bool{true, false} {
		clocktest.Run(t, func(t *testing.T) {
			c := &slowCluster{faults: 2, repairs: repairs}
			s := c.lead(13 * scanTime)

			stats := s.ScrubStats()
			warned := strings.Contains(c.newScrubber().Warning(), "2 faults")
			if stats.EndTime == 0 || (stats.SuccessTime != 0) != repairs || (stats.Repaired == 2) != repairs ||
				warned == repairs {
				t.Errorf("repairs = %t: got %+v and warning %q", repairs, stats, s.Warning())
			}
		})
	}
}

func TestCleanCheckNeedsNoReadReplicaAndIsRecorded(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := (&slowCluster{down: []string{"r"}}).newScrubber()
		r, err := s.Check(t.Context(), false, nil)
		if err != nil || r.Skipped != 0 || s.ScrubStats().SuccessTime != time.Now().Unix() {
			t.Errorf("got %+v, error %v and %+v; want a complete check that is recorded", r, err, s.ScrubStats())
		}
	})
}
