package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// TestWholeSystem runs random combinations of client operations, admin operations and faults
// against real processes, and compares every response and every replica with a model.
// README.md explains how to run and extend it.
func TestWholeSystem(t *testing.T) {
	testenv.Integration(t)
	cli := buildProgram(t, "liana")
	var passed []map[string]int // the cases that each successful seed reached
	runSeed := func(seed int64) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			config, rounds := systemPlan(seed)
			s := startSystem(t, seed, config, rounds)
			s.cli, s.source = cli, redistest.Start(t)
			if err := s.run(); err != nil {
				t.Fatal(s.abortOn(err))
			}
			passed = append(passed, s.counts)
		})
	}
	switch soak := soakDuration(t); {
	case soak > 0:
		testenv.Program(t, "redis-server") // Without Redis, skip once instead of once per seed.
		for seed, deadline := seedOf(t, rand.Int63n(1e9)), time.Now().Add(soak); time.Now().Before(deadline); seed++ {
			runSeed(seed)
		}
	case os.Getenv("LIANA_SEED") != "":
		runSeed(seedOf(t, 0))
	default:
		for seed := range systemConfigs() {
			runSeed(int64(seed))
		}
		if len(passed) == len(systemConfigs()) {
			checkCasesReached(t, passed)
		}
	}
}

// checkCasesReached fails if the default seeds no longer reach a case that depends on chance.
func checkCasesReached(t *testing.T, seeds []map[string]int) {
	for _, name := range []string{
		"edge QUOTA_EXCEEDED", "edge DEGREE_LIMIT_EXCEEDED", "counter QUOTA_EXCEEDED", "replay", "return_count",
		"restore of an older schema", "revoked grant", "tool on user:like:post",
		"competing writers", "competing vertex job", "counter expired", "quota reset", "automatic split",
		"writer ID", "replay of a superseded call", "previous label", "edge LABEL_LIMIT_EXCEEDED", "condition holds",
		"edge CONDITION_FAILED", "tied adds", "add older than a delete", "edge WRITE_TOO_OLD", "edge expired",
		"cleared edges", "bulk load of react", "bulk load rejected because of deletes", "repeated receipt",
		"partial update", "receipt expired", "refused window", "undo",
	} {
		if !slices.ContainsFunc(seeds, func(counts map[string]int) bool { return counts[name] > 0 }) {
			t.Errorf("no default seed reached the case %q", name)
		}
	}
}

func soakDuration(t *testing.T) time.Duration {
	if text := os.Getenv("LIANA_SOAK"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatalf("LIANA_SOAK must be a duration such as 30m: %v", err)
		}
		return d
	}
	return 0
}

const (
	// systemTimeout limits the retries of a request and the wait for convergence. It is long
	// enough that only a stuck cluster exceeds it, not a busy machine.
	systemTimeout = 2 * time.Minute
	retryInterval = 20 * time.Millisecond
	// roundSteps is the minimum number of steps of each client in a round.
	roundSteps = 20
	// systemClients is the number of clients, without their rivals.
	systemClients = 2
	// smallRaftLog is the storage setting of some seeds.
	smallRaftLog = "raft_log_bytes: 1048576"
)

// systemRun holds the state of one run of TestWholeSystem or TestSimulation with one random seed.
type systemRun struct {
	t       *testing.T
	rng     *rand.Rand // used by the test's goroutine only
	config  systemConfig
	rounds  []systemRound
	ctx     context.Context
	abort   context.CancelCauseFunc // ends the run with its first failure
	steps   testenv.Buffer
	started time.Time

	isDefaultSeed bool // the run must be short
	isLastRound   bool
	faults        atomic.Int64 // how many faultSequence has injected
	faultEnded    wait.Notifier

	countsMu sync.Mutex
	counts   map[string]int // how often the run reached cases that depend on chance

	cluster       *testCluster
	nodes         atomic.Pointer[[]*clusterNode] // a copy of cluster.nodes for other goroutines
	cache         *redisFaultEnv
	source        *redistest.Server // the Redis server that `liana verify` compares the cluster with
	cli, dir      string            // the liana command and its working directory
	clients       []*systemClient
	operating     *semaphore.Weighted // each client holds one unit during a step
	hurry         chan struct{}       // ends the pause of a client
	watcher       *systemWatcher
	sink          systemSink
	schema        modelSchema
	schemaVersion uint64
	keys          systemKeys
	lastBackup    systemBackup
	gateway       *clusterNode
	draining      *clusterNode
	redisBridge   *redisBridge

	archived      []*toolsv1.ChangeLogPosition // the end of the last round of checkArchiveContinues
	expectsAlarms bool                         // disks have been reverted, and the remedies are not finished
	alarmsEnd     map[*process]int             // the length of each log when the last remedies were finished
}

// newSystemRun returns a run that has no cluster yet.
func newSystemRun(t *testing.T, seed int64) *systemRun {
	s := &systemRun{
		t: t, rng: rand.New(rand.NewSource(seed)), dir: t.TempDir(),
		operating: semaphore.NewWeighted(systemClients), hurry: make(chan struct{}), alarmsEnd: map[*process]int{},
	}
	s.started, s.schemaVersion, s.counts = time.Now(), 1, map[string]int{}
	s.schema.calendar = drawModelCalendar(seed)
	s.isDefaultSeed = seed < int64(len(systemConfigs()))
	s.ctx, s.abort = context.WithCancelCause(t.Context())
	t.Cleanup(func() { s.report(seed) })
	return s
}

func startSystem(t *testing.T, seed int64, config systemConfig, rounds []systemRound) *systemRun {
	s := newSystemRun(t, seed)
	s.config, s.rounds = config, rounds

	if simulation != nil { // Each ranking scans all slots after every crash.
		s.schema.onlyRanking = drawFrom(s.rng, s.schema.rankings()...).name
	}
	t.Setenv(powerCutsEnv, "1")
	// Small pages turn short lists into trees with short tails. A small log makes replicas recover from snapshots.
	t.Setenv(smallPagesEnv, drawFrom(s.rng, "", "1"))
	if os.Getenv(cacheBytesEnv) == "" { // Two seeds in three have a cache that is too small for their data.
		t.Setenv(cacheBytesEnv, [...]string{"", "16384", "131072"}[uint64(seed)%3])
	}
	storage := drawFrom(s.rng, "", smallRaftLog)
	if config.shortLog { // The default log would hold all changes of a run, whether or not they are unread.
		storage = strings.TrimPrefix(fmt.Sprint(storage, ", change_log_entries: ", shortLogEntries), ", ")
		t.Setenv(simulateDiskEnv, "1")
	}
	sink := s.startSink(seed, config)
	// Some seeds start with read replicas, and the others get them when a node joins. A number selects other rules.
	hasFourthNode := [...]bool{true, true, false, false, true}[uint64(seed)%5]
	readReplicas := [...]string{"4", "auto", "auto", "auto", "auto"}[uint64(seed)%5]
	if config.divided {
		hasFourthNode, readReplicas = false, "0"
	}
	// The faults must also make RESP commands time out, so the nodes keep the default of that deadline.
	args := []string{
		"--config",
		testenv.WriteFile(t, "liana.yaml", "resp: {request_timeout: 2.5s}\nstorage: {"+storage+"}\n"+sink),
		"--schema", testenv.WriteFile(t, "schema.yaml", s.schema.yaml()),
		fmt.Sprint("--spread-leaders=", seed%2 == 0),
		"--read-replicas", readReplicas,
	}
	t.Logf("%+v, small pages: %t, cache bytes: %q, storage: {%s}",
		config, os.Getenv(smallPagesEnv) != "", os.Getenv(cacheBytesEnv), storage)
	s.cache = &redisFaultEnv{}
	switch {
	case config.realRedis != nil:
		s.cache.servers = []*redistest.Server{config.realRedis}
		s.redisBridge = startRedisBridge(t, config.realRedis.Addr)
		args = append(args, "--redis", s.redisBridge.addr)
	case config.cache:
		s.cache.servers = []*redistest.Server{redistest.Start(t)}
		args = append(args, "--redis", s.cache.servers[0].Addr)
	}
	nodes := 1
	if config.cluster {
		nodes = 3
	}
	s.cluster = startClusterWithReplication(t, nodes, nodes, args...)
	if config.divided {
		s.divideData()
	}
	if config.cluster && hasFourthNode { // Each node then has three voters and one read replica.
		s.cluster.join()
		s.cluster.waitForReadReplicas(1)
	}
	s.cache.nodes = s.cluster
	s.publishNodes()
	s.requireKeys()
	for i := range systemClients {
		base := uint64(i * clientIDRange * (1 + s.rng.Intn(99))) // The first client owns ID 0.
		s.clients = append(s.clients, &systemClient{
			s: s, name: fmt.Sprint("client", i), model: newSystemModel(base), inDoubt: map[any]bool{},
		})
		s.clients[i].model.setSchema(s.schema)
		t.Cleanup(s.clients[i].disconnect)
	}
	return s
}

func (s *systemRun) run() error {
	if err := s.startWatcher(s.rng); err != nil {
		return err
	}
	defer func() { s.watcher.stop() }()
	if simulation != nil { // There are hundreds of processes, and the history has their logs.
		defer s.cluster.omitLogs()
	}
	// The first round creates data, and a backup that later rounds can restore.
	first := systemRound{
		admin: adminOp{name: "first writes"}, fault: systemFault{name: "none", inject: func(*systemRun, *rand.Rand) {}},
	}
	if simulation == nil || slices.ContainsFunc(s.rounds, func(r systemRound) bool { return r.admin.replacesState }) {
		first.admin.after = (*systemRun).backup
	}
	for i, r := range append([]systemRound{first}, s.rounds...) {
		s.t.Logf("%s round %d: %v", time.Now().Format(time.TimeOnly), i, r)
		s.logf("round %d: %v", i, r)
		s.isLastRound = i == len(s.rounds)
		if err := s.runRound(r, forkRand(s.rng)); err != nil {
			return err
		}
	}
	return context.Cause(s.ctx)
}

func (s *systemRun) runRound(r systemRound, rng *rand.Rand) error {
	adminRand, faultRand, clientRand := forkRand(rng), forkRand(rng), forkRand(rng)
	admin := func(phase func(*systemRun, *rand.Rand) error) {
		if phase != nil && s.ctx.Err() == nil {
			if err := phase(s, adminRand); err != nil {
				s.abort(fmt.Errorf("%s: %w", r.admin.name, err))
			}
			s.publishNodes()
		}
	}
	fault := func() {
		s.logf("fault %q starts", r.fault.name)
		r.fault.inject(s, faultRand)
		s.logf("fault %q ends", r.fault.name)
	}
	admin(r.admin.before)
	for _, c := range s.clients {
		c.rng = forkRand(rng)
		if r.admin.replacesState {
			continue // The new cluster serves nothing yet.
		}
		if err := c.addExpiringEdges(); err != nil {
			return fmt.Errorf("%s: adding edges that expire: %w", c.name, err)
		}
	}
	if r.sequential {
		admin(r.admin.run)
		s.runClients(clientRand, systemWrites()[:1], func(step int) bool { return step < 4 })
		fault()
		s.runClients(clientRand, systemWrites(), func(step int) bool { return step < roundSteps })
	} else {
		s.runConcurrently(clientRand, r.admin.replacesState, func() { admin(r.admin.run) }, fault)
	}
	admin(r.admin.after)
	for _, check := range systemChecks() {
		if s.ctx.Err() != nil {
			return context.Cause(s.ctx)
		}
		s.logf("check %s", check.name)
		if err := check.run(s, rng); err != nil {
			return fmt.Errorf("check %s: %w", check.name, err)
		}
	}
	for _, c := range s.clients {
		clear(c.inDoubt)
	}
	return nil
}

// runConcurrently starts an admin operation and a fault at random times, and runs the clients
// until both have ended. The fault runs on the test's goroutine because it may call t.Fatal.
func (s *systemRun) runConcurrently(rng *rand.Rand, adminFirst bool, admin, fault func()) {
	adminDelay, faultDelay := forkRand(rng), forkRand(rng)
	var wg, adminRunning sync.WaitGroup
	var ended atomic.Bool
	defer func() {
		if s.t.Failed() {
			s.abort(errors.New("a node did not recover from the fault"))
		}
		adminRunning.Wait()
		ended.Store(true)
		wg.Wait()
	}()
	adminRunning.Go(func() {
		sleepBetween(adminDelay, 0, 300)
		admin()
	})
	wg.Go(func() {
		if adminFirst {
			adminRunning.Wait()
		}
		s.runClients(rng, systemWrites(), func(step int) bool {
			if step >= roundSteps || simulation != nil {
				s.pauseBetweenSteps()
			}
			return step < roundSteps || !ended.Load()
		})
	})
	sleepBetween(faultDelay, 0, 500)
	fault()
}

// pauseBetweenSteps leaves CPU time for recovery, or lets the fake clock advance.
func (s *systemRun) pauseBetweenSteps() {
	pause := retryInterval
	if simulation != nil {
		pause = time.Duration(rand.Intn(600)) * time.Millisecond
	}
	select {
	case <-time.After(pause):
	case <-s.hurry:
	}
}

// runClients runs steps on all clients concurrently. Each client stops when more(step) returns false.
func (s *systemRun) runClients(rng *rand.Rand, writes []clientOp, more func(step int) bool) {
	var wg sync.WaitGroup
	for _, c := range s.clients {
		rng := forkRand(rng)
		wg.Go(func() {
			for step := 0; s.ctx.Err() == nil && more(step); step++ {
				s.runStep(c, rng, writes)
			}
		})
	}
	wg.Wait()
}

// runStep runs a write and two reads. If the data is divided, it also writes to a feed and reads a page of it.
func (s *systemRun) runStep(c *systemClient, rng *rand.Rand, writes []clientOp) {
	defer s.holdOperating(1)()
	s.count("step")
	tables := [][]clientOp{writes, systemReads(), systemReads()}
	if s.config.divided {
		tables = append(tables, feedWrites(), feedReads())
	}
	for _, table := range tables {
		var weighted []clientOp
		for _, op := range table {
			weighted = append(weighted, slices.Repeat([]clientOp{op}, op.weight)...)
		}
		op := drawFrom(rng, weighted...)
		c.rng = forkRand(rng)
		c.logf("%s", op.name)
		if err := op.run(c); err != nil {
			s.abort(fmt.Errorf("%s: %s: %w", c.name, op.name, err))
			return
		}
	}
}

// forkRand returns an independent generator, so that the number of retries of one operation does
// not change what later operations draw.
func forkRand(rng *rand.Rand) *rand.Rand { return rand.New(rand.NewSource(rng.Int63())) }

func (s *systemRun) publishNodes() {
	nodes := slices.Clone(s.cluster.nodes)
	s.nodes.Store(&nodes)
}

// drawNode picks a random node and returns nil if it is stopped. A returned node may be paused or partitioned.
func (s *systemRun) drawNode(rng *rand.Rand) *daemon {
	return s.daemonOf(drawFrom(rng, *s.nodes.Load()...))
}

// daemonOf returns the process of a node, or nil if the node is stopped.
func (s *systemRun) daemonOf(n *clusterNode) *daemon {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.up {
		return nil
	}
	select {
	case <-n.d.exited:
		s.abort(fmt.Errorf("node %s exited unexpectedly with code %d", n.peer, n.d.exitCode()))
	default:
	}
	return n.d
}

// retry sends a request to random nodes until it returns no transient error.
func (s *systemRun) retry(rng *rand.Rand, do nodeCall) error { return s.repeat(rng, isTransient, do) }

// eventually sends a request to random nodes until it returns no error.
func (s *systemRun) eventually(rng *rand.Rand, do nodeCall) error {
	return s.repeat(rng, func(err error) bool { return err != nil }, do)
}

func (s *systemRun) repeat(rng *rand.Rand, again func(error) bool, do nodeCall) error {
	rng = forkRand(rng)
	err := errors.New("no node is running")
	for start := time.Now(); time.Since(start) < systemTimeout; s.backOff(time.Since(start)) {
		d := s.drawNode(rng)
		if s.ctx.Err() != nil {
			return context.Cause(s.ctx)
		}
		if d == nil {
			continue
		}
		// The first attempt gives up on a paused node early. Later ones allow for a slow machine.
		ctx, cancel := context.WithTimeout(s.ctx, time.Second+time.Since(start))
		err = do(ctx, d)
		cancel()
		if !again(err) {
			return err
		}
		for _, detail := range status.Convert(err).Details() {
			if info, ok := detail.(*errdetails.RetryInfo); ok {
				time.Sleep(info.GetRetryDelay().AsDuration())
			}
		}
	}
	return fmt.Errorf("still failing after %v: %w", systemTimeout, err)
}

// backOff waits before the next attempt of a request that has failed for the given time.
func (s *systemRun) backOff(elapsed time.Duration) {
	// A single node serves nothing during most faults. A long pause could miss the moment between two of them, which
	// together may exceed systemTimeout.
	var faultEnded <-chan struct{}
	if !s.config.cluster {
		faultEnded = s.faultEnded.Changed()
	}

	select {
	case <-time.After(retryInterval + elapsed/20):
	case <-faultEnded:
	}
}

// abortOn ends the run if err is not nil. It returns the run's first failure, if any.
func (s *systemRun) abortOn(err error) error {
	if err != nil {
		s.abort(err)
	}
	return context.Cause(s.ctx)
}

// logf records a step, unless the run has already failed.
func (s *systemRun) logf(format string, args ...any) {
	if s.ctx.Err() == nil {
		fmt.Fprintf(&s.steps, "%s %s\n", time.Now().Format(historyTimeFormat), fmt.Sprintf(format, args...))
	}
}

// count records that the run has reached a case. The totals appear in the test's log.
func (s *systemRun) count(name string) {
	s.countsMu.Lock()
	defer s.countsMu.Unlock()
	s.counts[name]++
}

// historyTimeFormat is the format of the nodes' logs, so that the lines of a history can be sorted as text.
const historyTimeFormat = "2006-01-02T15:04:05.000Z07:00"

// history returns the steps and the logs of all nodes in the order of time.
func (s *systemRun) history() []string {
	type entry struct{ time, text string }
	var entries []entry
	add := func(source, log string) {
		at := ""
		for line := range strings.Lines(log) {
			first, rest, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
			if _, err := time.Parse(historyTimeFormat, first); err == nil {
				at, line = first, rest
			}
			entries = append(entries, entry{at, source + line})
		}
	}
	add("", s.steps.String())
	for _, p := range s.cluster.launched {
		add("    node "+p.peer+": ", p.stderr.String())
	}
	slices.SortStableFunc(entries, func(a, b entry) int { return strings.Compare(a.time, b.time) })
	var lines []string
	for _, e := range entries {
		lines = append(lines, e.time+" "+e.text)
	}
	return lines
}

// report prints the last faults and events before a failure, and saves the whole history.
func (s *systemRun) report(seed int64) {
	s.t.Logf("cases reached: %v", s.counts)
	if !s.t.Failed() || s.cluster == nil {
		return
	}
	history, end := s.history(), 0
	var faults []string
	for i, line := range history {
		_, text, _ := strings.Cut(line, " ")
		if strings.HasPrefix(text, "fault") {
			faults = append(faults, line)
		}
		if !strings.HasPrefix(text, "    node ") { // The steps end at the failure, but the logs continue.
			end = i + 1
		}
	}
	s.t.Logf("last faults:\n%s", strings.Join(faults[max(0, len(faults)-20):], ""))
	s.t.Logf("last steps and log lines:\n%s", strings.Join(history[max(0, end-100):min(end+20, len(history))], ""))
	if file, err := os.CreateTemp("", fmt.Sprintf("liana-seed-%d-*.log", seed)); err == nil {
		if _, err := file.WriteString(strings.Join(history, "")); errors.Join(err, file.Close()) == nil {
			s.t.Logf("the whole history is in %s", file.Name())
		}
	}
	test, _, _ := strings.Cut(s.t.Name(), "/")
	s.t.Logf("to repeat: LIANA_SEED=%d go test -tags invariants ./tests/e2e -run '%s$' -v", seed, test)
}
