package e2e

import (
	"math/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/server/simtest"
)

const wrongClockName = "wrong clock"

// simulatedSystemFaults returns the faults of TestSimulation.
func simulatedSystemFaults() []systemFault {
	faults := slices.DeleteFunc(systemFaults(), func(f systemFault) bool {
		// Pauses and the faults of Redis need processes, and diskFaults replaces "stall". The fault "skew" can make
		// most clocks wrong, but the simulation requires accurate times.
		return slices.Contains([]string{"pause", "stall", "Redis faults", "skew"}, f.name)
	})
	faults = append(faults, diskFaults()...)
	return append(faults,
		systemFault{name: wrongClockName, inject: (*systemRun).runWithWrongClock},
		systemFault{name: "lost responses", inject: (*systemRun).loseResponses},
		systemFault{name: "lossy links", needs: systemConfig{cluster: true}, inject: (*systemRun).loseMessages},
		systemFault{
			name: "unreliable deliveries", needs: systemConfig{cluster: true}, inject: (*systemRun).mixUpDeliveries,
		},
		systemFault{name: "crash in a write", inject: func(s *systemRun, rng *rand.Rand) {
			s.crashInWrite(rng, drawFrom(rng, s.storageNodes()...))
		}},
		systemFault{name: "crash all in a write", inject: func(s *systemRun, rng *rand.Rand) {
			s.crashInWrite(rng, s.cluster.nodes...)
		}},
	)
}

// faultSequence injects one fault after another, often before the cluster has recovered.
func faultSequence(faults []systemFault) systemFault {
	var names []string
	for _, f := range faults {
		names = append(names, f.name)
	}
	return systemFault{name: strings.Join(names, ", "), inject: func(s *systemRun, rng *rand.Rand) {
		for _, f := range faults {
			if s.ctx.Err() != nil {
				return
			}
			s.hurryClients(25 * time.Millisecond)
			time.Sleep(time.Duration(rng.Int63n(int64(20 * time.Millisecond))))
			s.injectWithOthers(f, forkRand(rng))
			sleepBetween(rng, 0, 1000)
		}
	}}
}

// injectWithOthers injects a fault. In a cluster, it often adds a wrong clock, a network fault or both. A single
// node gets neither, because it must trust its clock when it starts.
func (s *systemRun) injectWithOthers(f systemFault, rng *rand.Rand) {
	var others sync.WaitGroup
	defer others.Wait()
	isCluster := len(s.cluster.nodes) > 1
	if isCluster && f.name != wrongClockName && rng.Intn(2) == 0 {
		defer s.recordFault(wrongClockName)()
		defer s.setWrongClock(rng)()
	}
	if isCluster && !f.changesLinks() && rng.Intn(4) > 0 {
		candidates := slices.DeleteFunc(simulatedSystemFaults(), func(f systemFault) bool {
			return !f.isTimedLinkFault()
		})
		other, rng := drawFrom(rng, candidates...), forkRand(rng)
		others.Go(func() {
			defer s.recordFault(other.name)()
			other.inject(s, rng)
		})
	}
	defer s.recordFault(f.name)()
	f.inject(s, rng)
}

// isTimedLinkFault reports whether f affects only the network, and ends even if nodes are down.
func (f systemFault) isTimedLinkFault() bool {
	return slices.Contains([]string{
		"isolate", "one-way", "bridge", "slow links", "resets", "lossy links", "lost responses",
		"unreliable deliveries",
	}, f.name)
}

// changesLinks reports whether f heals the network when it ends, which would also end another network fault.
func (f systemFault) changesLinks() bool {
	others := []string{"blocked node", "broken link", "split", silentNodeName}
	return f.isTimedLinkFault() || slices.Contains(others, f.name)
}

// recordFault counts a fault and adds its start to the history. The returned function adds its end.
func (s *systemRun) recordFault(name string) (end func()) {
	n := s.faults.Add(1)
	s.logf("fault %d starts: %s", n, name)
	return func() {
		s.logf("fault %d ends: %s", n, name)
		s.faultEnded.Notify()
	}
}

// hurryClients makes the clients run without pauses for a while, so that a fault finds requests in flight.
// They cannot always do so, because a simulated second would then have hundreds of steps.
func (s *systemRun) hurryClients(d time.Duration) {
	end := time.After(d)
	go func() {
		for {
			select {
			case s.hurry <- struct{}{}:
			case <-end:
				return
			}
		}
	}()
}

// setWrongClock shifts the wall clock of one node, and returns a function that corrects it.
func (s *systemRun) setWrongClock(rng *rand.Rand) (correct func()) {
	const day = 24 * time.Hour
	i := rng.Intn(len(s.cluster.nodes))
	offset := drawFrom(rng, 200*time.Millisecond, 900*time.Millisecond, 10*time.Second, time.Hour, 2*day, 365*day)
	offset *= drawFrom[time.Duration](rng, -1, 1)
	s.count(wrongClockName)
	s.logf("fault: the clock of node %s is off by %v", s.cluster.nodes[i].peer, offset)
	s.cluster.skew(i, offset)
	return func() { s.cluster.skew(i, 0) }
}

func (s *systemRun) runWithWrongClock(rng *rand.Rand) {
	defer s.setWrongClock(rng)()
	transferLeaderships(s.cluster, rng)
	sleepBetween(rng, 500, 3000)
}

// loseResponses breaks the clients' connections after their requests have been served.
func (s *systemRun) loseResponses(rng *rand.Rand) {
	for _, n := range s.cluster.nodes {
		simulation.Network.SetLink(n.name, simtest.Clients, simtest.Link{Loss: drawFrom(rng, 0.05, 0.3)})
	}
	sleepBetween(rng, 500, 2000)
	s.cluster.proxy.heal()
}

// loseMessages loses requests and responses between nodes, such as those of forwarded writes and of deliveries.
func (s *systemRun) loseMessages(rng *rand.Rand) {
	for _, from := range s.cluster.nodes {
		for _, to := range s.cluster.nodes {
			simulation.Network.SetLink(from.name, to.name, simtest.Link{Loss: drawFrom(rng, 0, 0.02, 0.1)})
		}
	}
	sleepBetween(rng, 500, 2000)
	s.cluster.proxy.heal()
}

// mixUpDeliveries reorders, repeats and loses deliveries and their results.
func (s *systemRun) mixUpDeliveries(rng *rand.Rand) {
	defer disturbDeliveries()()
	for range 8 {
		s.hurryClients(25 * time.Millisecond)
		sleepBetween(rng, 200, 600)
	}
}

// crashInWrite cuts the power of nodes just before one of their next disk operations, and restarts them. Sometimes
// it does so again during their recovery, which writes tables and manifests.
func (s *systemRun) crashInWrite(rng *rand.Rand, nodes ...*clusterNode) {
	s.cutPowerAtWrite(rng, 1+rng.Int63n(12), nodes)
	sleepBetween(rng, 0, 2000)
	if rng.Intn(3) == 0 {
		n := drawFrom(rng, nodes...)
		n.launch("--peer-addr", n.peer)
		s.cutPowerAtWrite(rng, 1+rng.Int63n(80), []*clusterNode{n})
	}
	s.restartNodes(nodes, func(*clusterNode) {})
}

// cutPowerAtWrite cuts the power of nodes before their nth disk operation from now, or after two seconds.
func (s *systemRun) cutPowerAtWrite(rng *rand.Rand, n int64, nodes []*clusterNode) {
	keepPercent := drawFrom(rng, 0, 50, 90, 100)
	var done atomic.Bool
	finished := make(chan struct{})
	cut := func(when string) {
		if done.Swap(true) {
			return
		}
		for _, node := range nodes {
			s.logf("  node %s loses power %s, and keeps %d%% of its unsynced data", node.peer, when, keepPercent)
			node.cutSimulatedPower(keepPercent)
		}
		close(finished)
	}
	var writes atomic.Int64
	for _, node := range nodes {
		simulation.Machine(node.name).Process().BeforeDiskWrite(func(path string) {
			if writes.Add(1) == n && !done.Load() {
				s.count("crash in a write")
				cut("before a write to " + path)
			}
		})
	}
	defer time.AfterFunc(2*time.Second, func() { cut("while idle") }).Stop()
	<-finished
}

func (n *clusterNode) cutSimulatedPower(keepPercent int) {
	n.markDown()
	simulation.Machine(n.name).Process().CutPower(keepPercent)
}
