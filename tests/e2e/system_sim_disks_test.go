package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"time"

	"github.com/lianadb/liana/server/simtest"
)

// diskFaults returns the faults in which disks misbehave for up to a minute. Nothing restarts a node during them.
func diskFaults() []systemFault {
	fault := func(name string, draw func(*rand.Rand) simtest.DiskFault) systemFault {
		return systemFault{name: name, inject: func(s *systemRun, rng *rand.Rand) { s.disturbDisks(rng, draw(rng)) }}
	}
	return []systemFault{
		fault("paused disks", func(rng *rand.Rand) simtest.DiskFault {
			return simtest.DiskFault{Paused: true, BlocksCommits: rng.Intn(3) == 0}
		}),
		fault("slow disks", func(rng *rand.Rand) simtest.DiskFault {
			return simtest.DiskFault{SyncDelay: drawFrom[time.Duration](rng, 50, 400, 1500, 7000) * time.Millisecond}
		}),
		fault("failing disks", func(*rand.Rand) simtest.DiskFault { return simtest.DiskFault{Failing: true} }),
	}
}

// disturbDisks applies a fault to the disks of one, two or all nodes, either together or in turn. It then requires
// that the service returns in time.
func (s *systemRun) disturbDisks(rng *rand.Rand, fault simtest.DiskFault) {
	nodes := shuffledCopy(rng, s.storageNodes())
	nodes = nodes[:min(len(nodes), drawFrom(rng, 1, 2, len(nodes)))]
	turns := [][]*clusterNode{nodes}
	if len(nodes) == 2 && rng.Intn(2) == 0 {
		turns = [][]*clusterNode{nodes[:1], nodes[1:]}
	}

	total := drawFrom[time.Duration](rng, 3, 7, 12, 25, 25, 60) * time.Second
	if s.isDefaultSeed {
		total = min(total, 12*time.Second)
	}
	length := total / time.Duration(len(turns))

	// Some procedures inject faults while the cluster is down for another reason.
	wasServing := s.waitForService(nodes, 10*time.Second) == nil

	for _, turn := range turns {
		for _, n := range turn {
			s.logf("fault: the disk of node %s is %+v for %v", n.peer, fault, length)
			simulation.Machine(n.name).SetDiskFault(fault)
		}
		time.Sleep(length)
		for _, n := range turn {
			simulation.Machine(n.name).SetDiskFault(simtest.DiskFault{})
		}
	}

	if !wasServing {
		return
	}
	s.count("service after a disk fault")
	if err := s.waitForService(nodes, recoveryLimit); err != nil {
		s.abort(fmt.Errorf("%v after the disks have returned: %w", recoveryLimit, err))
	}
}

// waitForService waits until each of the nodes serves requests, unless the harness has stopped it.
func (s *systemRun) waitForService(nodes []*clusterNode, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()

	for _, n := range nodes {
		if d := s.daemonOf(n); d != nil {
			if err := d.waitForService(ctx); err != nil && n.Running() {
				return fmt.Errorf("node %s: %w", n.peer, err)
			}
		}
	}
	return nil
}
