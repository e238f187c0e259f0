package conformance

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/tests/conformance/drivertest"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

var poll = polltest.Poller{Interval: 20 * time.Millisecond, Timeout: waitTimeout}

type (
	request  = protocol.Request
	response = protocol.Response
)

const (
	// faultTimeout is the deadline within which a call must succeed while one node is down.
	faultTimeout = 5 * time.Second
	// waitTimeout limits all other calls and waits. It is long, because tests run on busy machines.
	waitTimeout = 30 * time.Second
)

// schema extends the default schema. Each driver has a "watched" type, so that it receives only its own
// changes.
func schema() string {
	text := `
vertices:
  - name: user
  - {name: note, metrics: [{name: views}, {name: citations}, {name: reads, periods: {step: 1d, keep: 30d}}]}
  - {name: tag, ids: string, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: note}
  - {name: favorite, from: user, to: note}
  - {name: cite, from: user, to: note}
  - {name: subscribe, from: user, to: tag}
  - {name: mention, from: user, to: tag, labels: many}
  - {name: pin, from: user, to: note, max_out_degree: 2}
  - {name: react, from: user, to: note, labels: many}
  - {name: vote, from: user, to: note, conflicts: {by_time: 1h}}
`
	for i := range drivertest.Names() {
		text += fmt.Sprintf("  - {name: watched%d, from: user, to: note}\n", i)
	}
	return text
}

func TestClients(t *testing.T) {
	if os.Getenv("LIANA_CLIENTS") != "1" {
		t.Skip("the conformance suite needs the drivers of all clients: run make test-clients")
	}
	s := &suite{}
	for _, name := range drivertest.Selected(t) {
		// The optimizing compiler of a JVM would use more CPU than all of its calls.
		d := drivertest.Start(t, name, "JAVA_OPTS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
		s.drivers = append(s.drivers, d)
	}
	// These scenarios start their own servers instead of a cluster.
	t.Run("Local", func(t *testing.T) {
		s.run(t, "MethodNames", testMethodNames)
		s.run(t, "Fields", testFields)
		s.run(t, "SessionTokens", testSessionTokens)
		s.run(t, "WatchToken", testWatchToken)
		s.run(t, "MaxStaleness", testMaxStaleness)
		s.run(t, "SlidingWindow", testSlidingWindow)
		s.run(t, "JobOfList", testJobOfList)
		s.run(t, "WaitForJob", testWaitForJob)
		s.run(t, "TypedErrors", testTypedErrors)
		s.run(t, "PackedColumns", testPackedColumns)
		s.run(t, "SlowElection", testSlowElection)
		s.run(t, "ShardDownRetry", testShardDownRetry)
		s.run(t, "ShardStopped", testShardStopped)
		s.run(t, "NewCluster", testNewCluster)
		s.run(t, "ReadRouting", testReadRouting)
	})
	t.Run("Plain", func(t *testing.T) {
		traces := startCollector(t)
		// With several shards and leaders, every node leads a shard, and tokens have several parts.
		s.cluster = clustertest.Start(t, clustertest.Options{
			Schema: schema(), Shards: 3, Args: []string{"--spread-leaders"},
			Config: fmt.Sprintf("tracing: {endpoint: %q}", traces.addr),
		})
		s.run(t, "Calls", testCalls)
		s.run(t, "Errors", testErrors)
		// These three scenarios read the whole change log, so they run while it is short.
		s.run(t, "DamagedToken", testDamagedToken)
		s.run(t, "SessionAcrossNodes", testSessionAcrossNodes)
		s.run(t, "ConcurrentSessionWrites", testConcurrentSessionWrites)
		// The next scenario makes the sum of all views overflow, so the totals lack it from then on.
		s.run(t, "Totals", testTotals)
		s.run(t, "Batches", testBatches)
		s.run(t, "Pages", testPages)
		s.run(t, "PackedPages", testPackedPages)
		s.run(t, "LargeNumbers", testLargeNumbers)
		s.run(t, "StringIDs", testStringIDs)
		s.run(t, "DNSName", testDNSName)
		s.run(t, "KeyWithoutTLS", testKeyWithoutTLS)
		s.run(t, "Watch", testWatch)
		s.run(t, "Quotas", testQuotas)
		s.run(t, "PartialUpdates", testPartialUpdates)
		s.run(t, "LateEvents", testLateEvents)
		s.run(t, "Jobs", testJobs)
		s.run(t, "AnonymousFeed", testAnonymousFeed)
		s.run(t, "Periods", testPeriods)
		s.run(t, "EdgeSeries", testEdgeSeries)
		s.run(t, "CountMembers", testCountMembers)
		s.run(t, "Tracing", func(sc *scenario) { testTracing(sc, traces) })
		s.run(t, "Links", testLinks)
		s.run(t, "LostResponse", testLostResponse)
		s.run(t, "UnknownOutcome", testUnknownOutcome)
		s.run(t, "DeadConnections", testDeadConnections)
		s.run(t, "RefusedLink", testRefusedLink)
		s.run(t, "DeadLink", testDeadLink)
		s.run(t, "SlowNode", testSlowNode)
		s.run(t, "WriteHints", testWriteHints)
		s.run(t, "KilledNode", testKilledNode)
		s.run(t, "PausedNode", testPausedNode)
		s.run(t, "BehindNginx", testBehindNginx)
		s.run(t, "WaitingLimit", testWaitingLimit)
	})
	// This scenario mostly waits, so it runs together with the next ones. It needs other client names.
	var balanced sync.WaitGroup
	defer balanced.Wait()
	balanced.Go(func() {
		t.Run("Balanced", func(t *testing.T) {
			s := &suite{drivers: s.drivers, scenarios: 100, cluster: clustertest.Start(t, clustertest.Options{
				Schema: schema(), Config: "limits: {max_connection_age: 500ms}",
			})}
			s.run(t, "ConnectionAge", testConnectionAge)
		})
	})
	t.Run("Unreplicated", func(t *testing.T) {
		s.cluster = clustertest.Start(t, clustertest.Options{Schema: schema(), Shards: 3, Replication: 1})
		s.run(t, "ShardDown", testShardDown)
	})
	t.Run("Secure", func(t *testing.T) {
		s.cluster = clustertest.Start(t, clustertest.Options{
			Schema: schema(), Secure: true, Config: fmt.Sprintf("limits: {max_calls: %d}", maxCalls),
		})
		s.run(t, "TLSAndKeys", testTLSAndKeys)
		s.run(t, "Links", testLinks)
		s.run(t, "Overload", testOverload)
	})
}

// The Go client needs no other program, so a plain "go test" notices a field of the API that no client has.
func TestGoClientHasEveryField(t *testing.T) {
	s := &suite{drivers: []*drivertest.Driver{drivertest.Start(t, "go")}}
	s.run(t, "MethodNames", testMethodNames)
	s.run(t, "Fields", testFields)
	s.run(t, "MaxStaleness", testMaxStaleness)
	s.run(t, "SlidingWindow", testSlidingWindow)
	s.run(t, "SessionTokens", testSessionTokens)
	s.run(t, "WatchToken", testWatchToken)
	s.run(t, "PackedColumns", testPackedColumns)
}

type suite struct {
	drivers   []*drivertest.Driver
	cluster   *clustertest.Cluster
	scenarios int // how many have started
}

// A scenario is one run of a test function.
type scenario struct {
	t       *testing.T
	cluster *clustertest.Cluster
	actors  []actor // one per driver, connected to all nodes if there is a cluster
}

func (s *suite) run(t *testing.T, name string, test func(*scenario)) {
	t.Run(name, func(t *testing.T) {
		s.scenarios++
		sc := &scenario{t: t, cluster: s.cluster}
		for i, d := range s.drivers {
			sc.actors = append(sc.actors, actor{
				t: t, driver: d, index: i, timeout: waitTimeout, failed: new(atomic.Bool), names: new(atomic.Int64),
				firstID: (100*s.scenarios + i) * idsPerActor,
			})
		}
		if s.cluster != nil {
			sc.each(func(a actor) {
				sc.actors[a.index] = a.connect(request{
					Addrs: s.cluster.Addrs(), CAFile: s.cluster.CAFile, APIKey: s.cluster.AdminKey,
				})
			})
		}
		test(sc)
	})
}

// each calls f concurrently for all actors that have not failed, and waits for the calls.
func (sc *scenario) each(f func(actor)) {
	concurrently(len(sc.actors), func(i int) {
		if a := sc.actors[i]; !a.failed.Load() {
			f(a)
		}
	})
}

// inTurn is like each, but makes one call at a time. A change in a node's metrics is then due to one actor.
func (sc *scenario) inTurn(f func(actor)) {
	var turn sync.Mutex
	sc.each(func(a actor) {
		turn.Lock()
		defer turn.Unlock()
		f(a)
	})
}

// concurrently calls f with 0 to n-1, each in its own goroutine, and waits for the calls.
func concurrently(n int, f func(i int)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { f(i) })
	}
	wg.Wait()
}

const idsPerActor = 1_000_000

// An actor makes the calls of one driver in one scenario. A failed check ends the calling goroutine, so
// the goroutine of the test must not use an actor directly.
type actor struct {
	t       *testing.T
	driver  *drivertest.Driver
	index   int
	firstID int
	failed  *atomic.Bool
	names   *atomic.Int64 // numbers the clients and sessions

	// These are the settings of the calls.
	client, session string
	linear          bool
	timeout         time.Duration
}

// id returns the actor's nth vertex ID. No other actor or scenario uses it.
func (a actor) id(n int) string   { return strconv.Itoa(a.firstID + n) }
func (a actor) user(n int) string { return "user:" + a.id(n) }
func (a actor) note(n int) string { return "note:" + a.id(n) }

func (a actor) watchedType() string { return fmt.Sprint("watched", a.index) }

// edge returns a request about the edge from one of the actor's users to one of its notes.
func (a actor) edge(op string, user int, edgeType string, note int) request {
	return request{Op: op, Src: a.user(user), Type: edgeType, Dst: a.note(note)}
}

func (a actor) mutation(op string, user int, edgeType string, note int) protocol.Mutation {
	return protocol.Mutation{Op: op, Src: a.user(user), Type: edgeType, Dst: a.note(note)}
}

func (a actor) incr(note int) request {
	return request{Op: "incr", Vertex: a.note(note), Metric: "views", Delta: "1"}
}

func (a actor) views(note int) request {
	return request{Op: "get", Vertex: a.note(note), Metric: "views"}
}

func (a actor) feed(viewer int, notes ...int) request {
	req := request{Op: "feed", Viewer: a.user(viewer), VertexType: "note", Type: "like", Metric: "views"}
	for _, n := range notes {
		req.IDs = append(req.IDs, a.id(n))
	}
	return req
}

func mutate(mutations ...protocol.Mutation) request {
	return request{Op: "mutate", Mutations: mutations}
}

func vertex(text string) client.Vertex {
	vertexType, id, _ := strings.Cut(text, ":")
	return client.V(vertexType, id)
}

// fatalf reports the actor's first failure and ends the goroutine.
func (a actor) fatalf(format string, args ...any) {
	a.t.Helper()
	if !a.failed.Swap(true) {
		a.t.Errorf("%s: %s", a.driver.Name, fmt.Sprintf(format, args...))
	}
	runtime.Goexit()
}

func (a actor) check(err error) {
	a.t.Helper()
	if err != nil {
		a.fatalf("%v", err)
	}
}

func (a actor) newName() string { return a.id(int(a.names.Add(1))) }

// connect returns an actor with a new client, which is closed when the scenario ends.
func (a actor) connect(settings request) actor {
	a.t.Helper()
	// Scenarios use more threads than a blocking client's default allows while a busy machine delays all nodes.
	settings.MaxWaitingCalls = cmp.Or(settings.MaxWaitingCalls, 1000)
	a, err := a.tryConnect(settings)
	a.check(err)
	return a
}

func (a actor) tryConnect(settings request) (actor, error) {
	a.client, a.session, settings.Op = a.newName(), "", "connect"
	if _, err := a.try(settings); err != nil {
		return a, err
	}
	a.t.Cleanup(func() {
		if _, err := a.try(request{Op: "close"}); err != nil {
			a.t.Errorf("%s: close: %v", a.driver.Name, err)
		}
	})
	return a, nil
}

func (a actor) connectTo(addrs ...string) actor {
	a.t.Helper()
	return a.connect(request{Addrs: addrs})
}

// resume returns an actor with a new session, which continues from token.
func (a actor) resume(token string) actor {
	a.t.Helper()
	a.session = a.newName()
	a.call(request{Op: "session", Token: token})
	return a
}

func (a actor) linearizable() actor {
	a.linear = true
	return a
}

func (a actor) within(timeout time.Duration) actor {
	a.timeout = timeout
	return a
}

func (a actor) try(req request) (response, error) {
	req.Client, req.Session = a.client, a.session
	req.Linearizable, req.TimeoutMillis = a.linear, a.timeout.Milliseconds()
	return a.driver.Call(req)
}

// call makes a call that must succeed.
func (a actor) call(req request) response {
	a.t.Helper()
	start := time.Now()
	resp, err := a.try(req)
	if err != nil {
		a.fatalf("%s failed after %v: %v", describe(req), time.Since(start).Round(time.Millisecond), err)
	}
	return resp
}

// want makes a call and compares its response. It ignores the count of a write that did not request one.
func (a actor) want(req request, want response) {
	a.t.Helper()
	got := a.call(req)
	if req.Op != "count" && !req.ReturnCount {
		got.Count = ""
	}
	if got, want := canonical(got), canonical(want); got != want {
		a.fatalf("%s:\n got %.600s\nwant %.600s", describe(req), got, want)
	}
}

func canonical(resp response) string {
	resp.ID = 0
	if resp.Exists == false {
		resp.Exists = nil
	}
	text, _ := json.Marshal(resp)
	return strings.Replace(string(text), `"id":0,`, "", 1)
}

func describe(req request) string {
	text, _ := json.Marshal(req)
	return fmt.Sprintf("%.300s", strings.NewReplacer(`"id":0,`, "", `,"client":""`, "").Replace(string(text)))
}

// failure makes a call that must fail, and returns the client's error.
func (a actor) failure(req request) *protocol.Error {
	a.t.Helper()
	resp, err := a.try(req)
	e, ok := errors.AsType[*protocol.Error](err)
	if !ok {
		a.check(err)
		a.fatalf("%s: got %s, want an error", describe(req), canonical(resp))
	}
	return e
}

// wantError makes a call that must fail with an error of the given kind. If reason is not empty, the error
// must have it.
func (a actor) wantError(req request, kind, reason string) *protocol.Error {
	a.t.Helper()
	e := a.failure(req)
	wrongReason := reason != "" && e.Reason != reason
	if e.Kind != kind || wrongReason || e.Message == "" {
		a.fatalf("%s: got the error %v, want a message, the kind %s and the reason %q", describe(req), e, kind, reason)
	}
	return e
}

// eventually waits until done returns true.
func (a actor) eventually(what string, done func() bool) {
	a.t.Helper()
	err := poll.Retry(func() error {
		if done() {
			return nil
		}
		if a.failed.Load() {
			a.fatalf("stopped waiting until %s, because the scenario has failed", what)
		}
		return fmt.Errorf("timed out waiting until %s", what)
	})
	if err != nil {
		a.fatalf("%v", err)
	}
}

// metric returns the sum of a metric over some nodes.
func (a actor) metric(nodes []*clustertest.Node, name string, labels ...string) (sum float64) {
	a.t.Helper()
	for _, n := range nodes {
		value, err := n.Metric(name, labels...)
		a.check(err)
		sum += value
	}
	return sum
}

// A watch collects the responses to a "watch" request.
type watch struct {
	mu      sync.Mutex
	started bool
	changes []protocol.Change // without repetitions, because delivery is at least once
	err     *protocol.Error
}

// watch starts a watch of the actor's watched type and waits for its first batch.
func (a actor) watch(fromOldest bool) *watch {
	a.t.Helper()
	w := &watch{}
	req := request{Op: "watch", Client: a.client, Type: a.watchedType(), FromOldest: fromOldest}
	stop, err := a.driver.Stream(req, func(resp response) {
		w.mu.Lock()
		defer w.mu.Unlock()
		switch {
		case resp.Error != nil:
			w.err = resp.Error
		case resp.Started:
			w.started = true
		case resp.Change != nil && !slices.Contains(w.changes, *resp.Change):
			w.changes = append(w.changes, *resp.Change)
		}
	})
	a.check(err)
	a.t.Cleanup(stop)
	a.eventually("the watch starts", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.err != nil {
			a.fatalf("the watch did not start: %v", w.err)
		}
		return w.started
	})
	return w
}

func (w *watch) state() ([]protocol.Change, *protocol.Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.changes), w.err
}

// wantChanges waits until w has reported exactly the given changes. Those of each source vertex must be in
// the given order.
func (a actor) wantChanges(w *watch, want []protocol.Change) {
	a.t.Helper()
	var got []protocol.Change
	a.eventually(fmt.Sprintf("the watch reports %d changes", len(want)), func() bool {
		var err *protocol.Error
		if got, err = w.state(); err != nil {
			a.fatalf("the watch failed: %v", err)
		}
		return len(got) >= len(want)
	})
	want = slices.Clone(want)
	for _, changes := range [][]protocol.Change{got, want} {
		slices.SortStableFunc(changes, func(x, y protocol.Change) int { return strings.Compare(x.Src, y.Src) })
	}
	if !slices.Equal(got, want) {
		a.fatalf("the watch reported the wrong changes:\n got %v\nwant %v", got, want)
	}
}

func (a actor) added(user, note int) protocol.Change {
	return protocol.Change{Kind: "EDGE_ADDED", Cause: "APPLICATION", Src: a.user(user), Dst: a.note(note)}
}
