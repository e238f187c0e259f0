package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// TestSimulation runs the model of TestWholeSystem on simulated clusters, where a fault costs only a
// fraction of a second. README.md explains how to run and extend it.
func TestSimulation(t *testing.T) { simulateSeeds(t, simulateSeed) }

// simulateSeeds runs one seed, or consecutive ones until LIANA_FAULTS faults have passed.
func simulateSeeds(t *testing.T, simulateSeed func(t *testing.T, seed int64) (faults int, passed bool)) {
	wanted, err := strconv.Atoi(cmp.Or(os.Getenv("LIANA_FAULTS"), "0"))
	if err != nil {
		t.Fatalf("LIANA_FAULTS must be a number such as 5000: %v", err)
	}
	if wanted == 0 {
		simulateSeed(t, seedOf(t, 0))
		return
	}

	maxFailedSeeds := 10
	if flag.Lookup("test.failfast").Value.String() == "true" { // t.Run would skip all further seeds.
		maxFailedSeeds = 1
	}

	faults, failed, started := 0, 0, time.Now()
	for seed := seedOf(t, rand.Int63n(1e9)); faults < wanted && failed < maxFailedSeeds; seed++ {
		injected, passed := simulateSeed(t, seed)
		if !passed {
			failed++
			continue
		}
		faults += injected
		t.Logf("%d of %d faults have passed after %v", faults, wanted, time.Since(started).Round(time.Second))
	}
}

// simulateSeed returns the number of faults that the seed has injected, and whether it passed.
func simulateSeed(t *testing.T, seed int64) (faults int, passed bool) {
	passed = t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
		config, rounds := simulationPlan(t, seed)
		faults = simulateRounds(t, seed, config, rounds)
	})
	return faults, passed
}

// simulateRounds returns the number of faults that the rounds have injected.
func simulateRounds(t *testing.T, seed int64, config systemConfig, rounds []systemRound) (faults int) {
	if config.cache {
		config.realRedis = redistest.Start(t)
	}

	simulate(t, func(t *testing.T) {
		s := startSystem(t, seed, config, rounds)
		defer func() { // If a node does not start, the run ends before its next checks.
			if err := s.checkLogs(); err != nil {
				t.Error(violationPrefix, err)
			}
		}()
		if config.cluster && seed%2 == 0 { // All reads of a gateway are remote.
			s.ensureGateway()
		}
		if err := s.run(); err != nil {
			t.Fatal(violationPrefix, s.abortOn(err))
		}
		if err := s.checkRemoteReads(); err != nil {
			t.Fatal(violationPrefix, s.abortOn(err))
		}
		if err := s.checkCopiesServe(); err != nil {
			t.Fatal(violationPrefix, s.abortOn(err))
		}
		if err := s.checkHealth(s.rng); err != nil {
			t.Fatal(violationPrefix, s.abortOn(err))
		}
		faults = int(s.faults.Load())
		t.Logf("%d faults in %v of simulated time", faults, time.Since(s.started).Round(time.Second))
	})
	return faults
}

// violationPrefix distinguishes the failures of the model and its checks from those of the harness.
const violationPrefix = "violation:"

// procedureEnv names the only procedure that a simulation runs.
const procedureEnv = "LIANA_PROCEDURE"

// procedure is an operator's task, such as a rolling restart, or a scenario that random faults would rarely produce.
type procedure struct {
	name  string
	needs systemConfig
	// rounds returns the rounds of the procedure. The argument injects a sequence of random faults. A procedure
	// uses it wherever its guarantees must hold in spite of other faults.
	rounds func(faults systemFault) []systemRound
}

// simulationProcedures returns all procedures. Each seed but the default one ends with one of them.
func simulationProcedures() []procedure {
	return []procedure{
		// Restarts
		rollingRestartProcedure(),

		// Recoveries
		staleSurvivorsProcedure(),
		returningNodesProcedure(),
		restoreProcedure(),
		restoreToTimeProcedure(),

		// Old copies of disks
		revertOneProcedure(),
		revertAllProcedure(),

		// Checks
		orphanProcedure(),
		scrubProcedure(),

		// Optional copies
		laggingSinkProcedure(),
		laggingArchiveProcedure(),
		lostVotersProcedure(),

		// Retries and broken links
		delayedJobsProcedure(),
		retryAfterSplitProcedure(),
		brokenLinkProcedure(),
	}
}

// simulationPlan returns the configuration and the rounds of a seed. A seed runs some admin operations, every fault
// that its configuration allows, and a procedure. The checks after a round are costly, so each round has many faults.
func simulationPlan(t *testing.T, seed int64) (systemConfig, []systemRound) {
	const faultsPerProcedure = 4
	rng := rand.New(rand.NewSource(seed))

	if name := os.Getenv(procedureEnv); name != "" {
		procedures := simulationProcedures()
		i := slices.IndexFunc(procedures, func(p procedure) bool { return p.name == name })
		if i < 0 {
			t.Fatalf("%s=%q is not the name of a procedure; see simulationProcedures", procedureEnv, name)
		}

		config := procedures[i].needs
		faults := faultDeck{rng: rng, config: config}
		return config, procedures[i].rounds(faults.draw(faultsPerProcedure))
	}

	config := systemConfig{cluster: seed%8 != 7}
	faults := faultDeck{rng: rng, config: config}
	rounds := adminRounds(seed, &faults)

	procedures := slices.DeleteFunc(simulationProcedures(), func(p procedure) bool {
		return p.needs.cluster && !config.cluster
	})
	if seed != 0 && len(procedures) > 0 {
		// Consecutive seeds take the procedures in turn. Each pass is shifted by one, because the seed's remainders
		// also determine its settings.
		n := uint64(len(procedures))
		p := procedures[(uint64(seed)+uint64(seed)/n)%n]
		t.Logf("procedure %s", p.name)
		config.cache = p.needs.cache
		config.sink = p.needs.sink
		config.shortLog = p.needs.shortLog
		rounds = append(rounds, p.rounds(faults.draw(faultsPerProcedure))...)
	}
	return config, rounds
}

// adminRounds returns the rounds that combine the admin operations of a seed with faults.
func adminRounds(seed int64, faults *faultDeck) []systemRound {
	rng := faults.rng
	ops := slices.DeleteFunc(systemAdminOps(), func(op adminOp) bool {
		return op.usesCLI || !faults.config.provides(op.needs)
	})
	ops = append(shuffledCopy(rng, ops)[:3], autoSplitOp())
	if seed%8 == 1 {
		ops[0] = writerExpiryOp()
	}

	faultsPerRound := 15
	if seed == 0 { // The default seed must be short.
		faultsPerRound = 5
	}

	var rounds []systemRound
	if faults.config.cluster && seed%2 == 0 { // These seeds spread the leaders, so deliveries cross the network.
		rounds = append(rounds, reorderingRound())
	}
	for _, op := range shuffledCopy(rng, ops) {
		var excluded []string
		if op.name == autoSplitName { // A manual split would use up the limit on shards.
			excluded = append(excluded, "split")
		}
		rounds = append(rounds, systemRound{admin: op, fault: faults.draw(faultsPerRound, excluded...)})
	}
	return rounds
}

// faultDeck draws the faults that a configuration allows. It repeats a fault only after it has drawn all others.
type faultDeck struct {
	rng    *rand.Rand
	config systemConfig
	extra  []systemFault // are drawn in addition to simulatedSystemFaults
	unused []systemFault
}

// draw returns a sequence of n faults, none of which has an excluded name.
func (d *faultDeck) draw(n int, excluded ...string) systemFault {
	var faults []systemFault
	for len(faults) < n {
		if len(d.unused) == 0 {
			d.unused = shuffledCopy(d.rng, append(simulatedSystemFaults(), d.extra...))
		}

		f := d.unused[0]
		d.unused = d.unused[1:]
		if d.config.provides(f.needs) && !slices.Contains(excluded, f.name) {
			faults = append(faults, f)
		}
	}
	return faultSequence(faults)
}

// reorderingRound disturbs deliveries until a node reports that one has arrived out of order.
func reorderingRound() systemRound {
	inject := func(s *systemRun, rng *rand.Rand) {
		defer s.recordFault("unreliable deliveries")()
		for range 50 {
			s.mixUpDeliveries(rng)
			if s.ctx.Err() != nil || s.cluster.sumSamples("liana_shard_early_deliveries_total") > 0 {
				return
			}
		}
		s.t.Error("no delivery arrived out of order")
	}
	return systemRound{admin: adminOp{name: "none"}, fault: systemFault{name: "reordered deliveries", inject: inject}}
}

// checkHealth requires that the cluster reports no problem, and that all replicas are equal and consistent.
func (s *systemRun) checkHealth(rng *rand.Rand) error {
	err := s.awaitCluster(rng, "free of problems", func(cluster *pb.GetClusterResponse) bool {
		return cluster.GetHealth().GetState() == "healthy" && readReplicasCaughtUp(cluster)
	})
	if err != nil {
		return err
	}
	report := s.cluster.runFullCheck()
	return checkOneOf(report, report.GetFaults(), 0)
}

// writerExpiryOp makes a call with a writer ID before a round. After the round, it leaves the cluster idle until
// all writers have expired. A retry must have no effect, either before or after that.
func writerExpiryOp() adminOp {
	const idleTime = 12 * time.Minute
	counter := counterName{key: expiringPrefix + "writer"}
	var started time.Time
	increment := func(ctx context.Context, d *daemon, sequence uint64) error {
		return incrementAsWriter(ctx, d, counter, 1, sequence, time.Since(started))
	}
	firstCall := func(ctx context.Context, d *daemon) error { return increment(ctx, d, 1) }
	before := func(s *systemRun, rng *rand.Rand) error {
		started = time.Now()
		return s.retry(rng, firstCall)
	}
	after := func(s *systemRun, rng *rand.Rand) error {
		if err := s.retry(rng, firstCall); err != nil {
			return err
		}
		time.Sleep(idleTime)

		// The clock of an idle shard advances only with its next entry, so this retry may still find its result.
		if err := firstCall(s.ctx, s.drawNode(rng)); err != nil && !hasReason(err, "OUTCOME_UNKNOWN") {
			return fmt.Errorf("the first retry after %v: %w", time.Since(started), err)
		}
		time.Sleep(5 * time.Second) // The leader looks for expired writers once per second.

		err := firstCall(s.ctx, s.drawNode(rng))
		if !hasReason(err, "OUTCOME_UNKNOWN") {
			return fmt.Errorf("a retry after %v: got error %v, want OUTCOME_UNKNOWN", time.Since(started), err)
		}
		s.count("writer expired")
		started = time.Now()
		return s.retry(rng, func(ctx context.Context, d *daemon) error { return increment(ctx, d, 2) })
	}
	return adminOp{name: "idle until writers expire", before: before, after: after}
}
