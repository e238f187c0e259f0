package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// systemPartitions are partial partitions that last until the cluster has routed around them.
func systemPartitions() []systemFault {
	cluster := systemConfig{cluster: true}
	return []systemFault{
		{"blocked node", cluster, func(s *systemRun, rng *rand.Rand) {
			nodes := *s.nodes.Load()
			x, inbound := drawFrom(rng, nodes...), rng.Intn(2) == 0
			fault := drawFrom(rng, linkFault{portBlocked: true}, linkFault{dialBlocked: true})
			s.logf("  node %s, inbound: %t, %+v", x.name, inbound, fault)
			for _, other := range nodes {
				if inbound {
					s.cluster.proxy.set(other.name, x.name, fault)
				} else {
					s.cluster.proxy.set(x.name, other.name, fault)
				}
				if fault.dialBlocked { // Without this, the nodes would need no new connections.
					s.cluster.proxy.reset(x.name, other.name)
				}
			}
			s.healAfterRecovery(rng)
		}},
		{"broken link", cluster, func(s *systemRun, rng *rand.Rand) {
			nodes := shuffledCopy(rng, *s.nodes.Load())
			s.logf("  link from node %s to node %s", nodes[0].name, nodes[1].name)
			s.cluster.proxy.set(nodes[0].name, nodes[1].name, linkFault{blocked: true})
			s.healAfterRecovery(rng)
		}},
	}
}

// healAfterRecovery waits until every node reaches the leaders of the shards, lets the clients work on the
// indirect paths for a while, and then ends the partition.
func (s *systemRun) healAfterRecovery(rng *rand.Rand) {
	defer s.cluster.proxy.heal()
	deadline := time.Now().Add(systemTimeout)
	for _, n := range *s.nodes.Load() {
		for key := 0; key < 32 && s.ctx.Err() == nil; { // These keys are spread over the shards.
			ctx, cancel := context.WithTimeout(s.ctx, 5*time.Second)
			counter := trackedCounter{key: fmt.Sprint("never written ", key)}
			_, err := counter.read(ctx, n.daemon(), &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE})
			cancel()
			switch {
			case err == nil:
				key++
			case time.Now().After(deadline):
				s.abort(fmt.Errorf("node %s does not serve during a partial partition: %w", n.name, err))
			default:
				time.Sleep(retryInterval)
			}
		}
	}
	sleepBetween(rng, 500, 1500)
}
