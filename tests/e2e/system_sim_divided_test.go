package e2e

import (
	"fmt"
	"math/rand"
	"slices"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// dividedNodes is the number of storage nodes that divide the data. Each has about half of the shards.
const dividedNodes = 6

const silentNodeName = "silent node"

// TestDividedSimulation is like TestSimulation, but each node lacks some shards. It therefore serves feed pages
// partly from its copies of counts, and the Go client routes them.
func TestDividedSimulation(t *testing.T) {
	simulateSeeds(t, func(t *testing.T, seed int64) (faults int, passed bool) {
		passed = t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			config, rounds := dividedPlan(seed)
			faults = simulateRounds(t, seed, config, rounds)
		})
		return faults, passed
	})
}

// dividedPlan returns the configuration and the rounds of a seed. Each seed changes the schema and the placement of
// the shards. Even seeds have a gateway, so four consecutive seeds combine that with Redis in every way.
func dividedPlan(seed int64) (systemConfig, []systemRound) {
	rng := rand.New(rand.NewSource(seed))
	config := systemConfig{cluster: true, divided: true, cache: seed/2%2 != 0}
	faults := faultDeck{rng: rng, config: config, extra: dividedFaults()}

	ops := slices.DeleteFunc(systemAdminOps(), func(op adminOp) bool {
		return op.usesCLI || !config.provides(op.needs)
	})
	names := []string{drawFrom(rng, "extend the schema", "rename and drop"), drawFrom(rng, "split", "drain")}
	faultsPerRound := 3 // The default seed must be short.
	if seed != 0 {
		names = append(names, drawFrom(rng, ops...).name)
		faultsPerRound = 15
	}

	var rounds []systemRound
	for _, op := range shuffledCopy(rng, ops) {
		if !slices.Contains(names, op.name) {
			continue
		}

		var excluded []string
		if op.name == "drain" { // A move would cancel it.
			excluded = append(excluded, "move")
		}
		rounds = append(rounds, systemRound{admin: op, fault: faults.draw(faultsPerRound, excluded...)})
	}
	return config, rounds
}

// dividedFaults returns the faults that only TestDividedSimulation has.
func dividedFaults() []systemFault {
	return []systemFault{
		{name: "move", inject: func(s *systemRun, rng *rand.Rand) { drainAndReactivate(s.cluster, rng) }},
		{name: silentNodeName, inject: (*systemRun).silenceNode},
		{name: "Redis outage", needs: systemConfig{cache: true}, inject: func(s *systemRun, rng *rand.Rand) {
			s.redisBridge.down.Store(true)
			sleepBetween(rng, 500, 3500)
			s.redisBridge.down.Store(false)
		}},
	}
}

// silenceNode holds back all traffic of a node. To the other nodes and the clients, it seems to be paused.
func (s *systemRun) silenceNode(rng *rand.Rand) {
	i := rng.Intn(len(s.cluster.nodes))
	name := s.cluster.nodes[i].name
	s.cluster.isolate(i)
	simulation.Network.SetLink(name, simtest.Clients, simtest.Link{Blocked: true})
	simulation.Network.SetLink(simtest.Clients, name, simtest.Link{Blocked: true})

	sleepBetween(rng, 300, 3500)
	s.cluster.proxy.heal()
}

// divideData adds storage nodes, and waits until each has some shards but not all.
func (s *systemRun) divideData() {
	for len(s.cluster.nodes) < dividedNodes {
		s.cluster.join()
	}
	s.publishNodes()

	err := s.awaitCluster(s.rng, "divided", func(cluster *pb.GetClusterResponse) bool {
		shards, held := 0, map[string]int{}
		for _, shard := range cluster.GetShards() {
			if shard.GetCatalog() {
				continue
			}
			shards++
			for _, r := range slices.Concat(shard.GetReplicas(), shard.GetReadReplicas()) {
				held[r.GetNode()]++
			}
		}

		for _, n := range held {
			if n == shards {
				return false
			}
		}
		return clustertest.IsStable(cluster) && len(held) == dividedNodes
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// checkCopiesServe requires that copies of counts serve feed pages if the data is divided. Otherwise the checks of the
// pages would say nothing about the copies.
func (s *systemRun) checkCopiesServe() error {
	const hits = `liana_cache_hits_total{tier="copies"`
	if !s.config.divided {
		return nil
	}

	before := s.cluster.sumSamples(hits)
	for _, c := range s.clients {
		if err := c.browseFeed(); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}

	total := s.cluster.sumSamples(hits)
	s.t.Logf("copies have served %v lookups since the nodes last started", total)
	return checkOneOf("copies serve a feed", total > before, true)
}
