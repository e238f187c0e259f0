package conformance

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph/consistency"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

// An unrepeatable is a write that gives a different result if it is applied twice.
type unrepeatable struct {
	write, read    request
	result, effect response // the responses to the write, and to the read after it
}

// unrepeatables returns a toggle, an increment and a batch. Each writes to one of the notes from first on.
func (a actor) unrepeatables(first int) []unrepeatable {
	toggled, viewed, batched := first, first+1, first+2
	return []unrepeatable{
		{
			write: a.edge("toggle", 0, "like", toggled), result: response{Exists: true},
			read: a.edge("has", 0, "like", toggled), effect: response{Exists: true},
		},
		{write: a.incr(viewed), result: response{Value: "1"}, read: a.views(viewed), effect: response{Value: "1"}},
		{
			write: mutate(
				a.mutation("delete", 0, "favorite", batched), a.mutation("add", 0, "favorite", batched),
				a.mutation("add", 0, "like", batched),
			),
			result: response{Results: []string{"UNCHANGED", "CHANGED", "CHANGED"}},
			read:   a.edge("has", 0, "like", batched), effect: response{Exists: true},
		},
	}
}

// waitApplied waits until the write has taken effect.
func (a actor) waitApplied(u unrepeatable) {
	a.t.Helper()
	a.eventually(describe(u.write)+" is applied", func() bool {
		return canonical(a.linearizable().call(u.read)) == canonical(u.effect)
	})
}

// A write whose response is lost returns its original result and is applied once.
func testLostResponse(sc *scenario) {
	sc.each(func(a actor) {
		p := startProxy(a, sc.cluster.Addrs())
		proxied := a.connectTo(p.addrs...)
		// A client opens its streams during its first calls, so the second round has reads before each write.
		for round, reads := range []int{1, 40} {
			first := 10 * (round + 1)
			for i, u := range a.unrepeatables(first) {
				concurrently(reads, func(int) { proxied.call(a.views(1)) })
				trap := p.setTrap(a.id(first+i), 1)
				concurrently(2, func(role int) {
					if role == 0 {
						proxied.want(u.write, u.result)
						return
					}
					defer p.cut()
					a.eventually("the proxy sees the request", trap.sprung.Load)
					a.waitApplied(u)
				})
				a.linearizable().want(u.read, u.effect)
			}
		}
	})
}

// If a response is lost and no retry reaches a node, the error says that the write may have been applied.
func testUnknownOutcome(sc *scenario) {
	sc.each(func(a actor) {
		const first = 10
		writes := a.unrepeatables(first)
		concurrently(len(writes), func(i int) {
			u, p := writes[i], startProxy(a, sc.cluster.Addrs()[:1])
			proxied := a.connectTo(p.addrs...)
			proxied.call(a.views(1))
			p.setTrap(a.id(first+i), math.MaxInt64)
			concurrently(2, func(role int) {
				if role == 0 {
					defer p.close()
					a.waitApplied(u)
					return
				}
				resp, err := proxied.within(2 * time.Second).try(u.write)
				e, _ := errors.AsType[*protocol.Error](err)
				if (e == nil || e.Kind != "outcome_unknown") &&
					(!resp.Failed || !slices.Equal(resp.Results, slices.Repeat([]string{"OUTCOME_UNKNOWN"}, 3))) {
					a.fatalf("%s: got %s (error: %v), want an unknown outcome", describe(u.write), canonical(resp), err)
				}
			})
			a.linearizable().want(u.read, u.effect)

			// The deadline may pass during an attempt or between two. The type of the error must not depend on that.
			if e := proxied.within(300 * time.Millisecond).failure(u.read); e.Kind != "unavailable" {
				a.fatalf("a read without a reachable node failed with %v, want the kind unavailable", e)
			}
		})
	})
}

// maxCalls is the limit on the calls in flight on each node of the secure cluster.
const maxCalls = 8

// overload makes a node reject calls until stop is called. It fills the node with reads that wait for a
// position that no shard reaches. That needs no CPU, and does not depend on the speed of a driver.
func overload(sc *scenario, addr string) (stop func()) {
	ctx, cancel := context.WithCancel(sc.t.Context())
	sc.t.Cleanup(cancel)
	counter := &pb.CounterRef{Key: "blocked"}
	written, err := pb.NewCountersClient(sc.cluster.Client.Conn()).IncrBy(ctx,
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: counter, Delta: 1}})
	token, _ := consistency.Parse(written.GetToken())
	if token == nil || len(token.Seen) == 0 {
		sc.t.Fatalf("the write returned the token %v (error: %v), want one with a position", token, err)
	}
	token.Seen[0].Position = 1 << 40
	req := &pb.GetCounterRequest{Counter: counter, Consistency: &pb.Consistency{Token: token.Encode()}}

	c := sc.cluster.Connect(sc.t, client.Config{Addrs: []string{addr}, DisableRetries: true})
	var reads sync.WaitGroup
	full := make(chan struct{})
	setFull := sync.OnceFunc(func() { close(full) })
	for range maxCalls + 1 { // The additional read shows when the node is full.
		reads.Go(func() {
			for ctx.Err() == nil {
				_, err := pb.NewCountersClient(c.Conn()).Get(ctx, req)
				if e, ok := errors.AsType[*client.Error](err); ok && e.Reason == "OVERLOADED" {
					setFull()
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	select {
	case <-full:
	case <-time.After(waitTimeout):
		sc.t.Fatalf("node %s rejected no call", addr)
	}
	return func() { cancel(); reads.Wait() }
}

// Calls that are rejected because of overload are retried until they succeed or their deadline passes.
func testOverload(sc *scenario) {
	addr := sc.cluster.Nodes[0].Addr
	sc.each(func(a actor) {
		a = a.connect(request{Addrs: []string{addr}, CAFile: sc.cluster.CAFile, APIKey: sc.cluster.AdminKey})
		a.call(a.views(0))
		sc.actors[a.index] = a
	})
	stop := overload(sc, addr)
	var writes sync.WaitGroup
	sc.each(func(a actor) {
		for _, u := range a.unrepeatables(1) {
			writes.Go(func() {
				a.want(u.write, u.result)
				a.linearizable().want(u.read, u.effect)
			})
		}
		// When this read has used up its deadline, the writes have been rejected too.
		a.eventually("a read fails with the kind unavailable and the reason OVERLOADED", func() bool {
			_, err := a.within(500 * time.Millisecond).try(a.views(0))
			e, ok := errors.AsType[*protocol.Error](err)
			return ok && e.Kind == "unavailable" && e.Reason == "OVERLOADED"
		})
	})
	stop()
	writes.Wait()
}

const (
	// usersPerDriver and thinkTime set a load that leaves a small machine time for elections.
	usersPerDriver = 3
	thinkTime      = 80 * time.Millisecond
	callKinds      = 7
	// burstCalls is the number of reads, and of increments, that each driver starts when a node fails.
	burstCalls = 6
)

// A user is the only writer of its edges and its counter, so it can predict every result.
type user struct {
	actor
	n     int // the number of the user and of its note
	calls atomic.Int64

	slowest time.Duration
	liked   bool
	views   int
	added   []protocol.Change
}

func (u *user) step(kind int) {
	nextNote := 1000 + len(u.added)
	switch kind % callKinds {
	case 0:
		u.liked = !u.liked
		u.want(u.edge("toggle", u.n, "like", u.n), response{Exists: u.liked})
	case 1:
		u.views++
		u.want(u.incr(u.n), response{Value: strconv.Itoa(u.views)})
	case 2:
		u.verify(u.actor)
	case 3:
		u.want(u.edge("add", u.n, u.watchedType(), nextNote), response{Changed: true})
		u.added = append(u.added, u.actor.added(u.n, nextNote))
	case 4:
		anonymous := u.actor
		anonymous.session = ""
		anonymous.call(u.edge("has", u.n, "like", u.n))
	case 5:
		u.want(mutate(
			u.mutation("add", u.n, "favorite", u.n), u.mutation("add", u.n, u.watchedType(), nextNote),
			u.mutation("delete", u.n, "favorite", u.n),
		), response{Results: []string{"CHANGED", "CHANGED", "CHANGED"}})
		u.added = append(u.added, u.actor.added(u.n, nextNote))
	default:
		count := request{Op: "count", Vertex: u.user(u.n), Type: u.watchedType()}
		u.linearizable().want(count, response{Count: strconv.Itoa(len(u.added))})
	}
	u.calls.Add(1)
}

// verify reads the user's edge and counter with the settings of reader.
func (u *user) verify(reader actor) {
	u.t.Helper()
	likes := "0"
	if u.liked {
		likes = "1"
	}
	reader.want(u.feed(u.n, u.n), response{
		Counts: []string{likes}, Exists: []bool{u.liked}, Metrics: []string{strconv.Itoa(u.views)},
	})
}

// A fault describes how a node fails and returns.
type fault struct {
	// fail is called when the node is paused, and repair after the clients have made progress without it.
	fail, repair func(*clustertest.Node)
	// proxy, if set, is the only address that the clients know.
	proxy string
}

// failover makes one node fail while all drivers are making calls and watching on that node.
func failover(sc *scenario, f fault) {
	victim := sc.cluster.BusiestLeader(sc.t)
	users, watches := make([][]*user, len(sc.actors)), make([][]*watch, len(sc.actors))
	// repeatUntilServed repeats an action until a metric of the victim shows that it has served it.
	repeatUntilServed := func(a actor, what string, action func(), name string, labels ...string) {
		a.t.Helper()
		metric := func() float64 { return a.metric([]*clustertest.Node{victim}, name, labels...) }
		before := metric()
		a.eventually(what, func() bool {
			action()
			return metric() > before
		})
	}
	useVictim := func(a actor) {
		reads := func() { concurrently(3, func(int) { a.call(a.edge("has", 0, "like", 0)) }) }
		repeatUntilServed(a, "the client uses the node "+victim.Addr, reads, "liana_grpc_calls_total", "HasEdge")
	}
	sc.inTurn(func(a actor) {
		if f.proxy == "" {
			var err error
			a, err = a.tryConnect(request{Addrs: sc.cluster.Addrs()}) // The default limits must survive a failover.
			a.check(err)
			sc.actors[a.index] = a
			useVictim(a)
		} else {
			a = connectThrough(a, f.proxy, victim)
			sc.actors[a.index] = a
		}
		repeatUntilServed(a, "a watch runs on the node "+victim.Addr, func() {
			if watches[a.index] = append(watches[a.index], a.watch(false)); len(watches[a.index]) > 30 {
				a.fatalf("none of 30 watches runs on the node %s", victim.Addr)
			}
		}, "liana_grpc_streams_open")
	})

	var load sync.WaitGroup
	var stopped atomic.Bool
	stop := func() { stopped.Store(true); load.Wait() }
	defer stop()
	sc.each(func(a actor) {
		for n := range usersPerDriver {
			u := &user{actor: a.resume("").within(faultTimeout), n: n + 1}
			users[a.index] = append(users[a.index], u)
			load.Go(func() {
				for kind := 2 * n; !stopped.Load() && !a.failed.Load(); kind++ {
					start := time.Now()
					u.step(kind)
					u.slowest = max(u.slowest, time.Since(start))
					time.Sleep(thinkTime)
				}
			})
		}
	})
	awaitProgress := func(a actor) {
		concurrently(usersPerDriver, func(n int) {
			u := users[a.index][n]
			target := u.calls.Load() + callKinds + 1
			a.eventually("a user has made each kind of call", func() bool { return u.calls.Load() >= target })
		})
	}
	sc.each(awaitProgress)

	// The bursts make sure that every driver has reads and writes in flight on the victim.
	victim.Pause(sc.t)
	var bursts sync.WaitGroup
	defer bursts.Wait()
	bursts.Go(func() {
		sc.each(func(a actor) {
			concurrently(2*burstCalls, func(i int) {
				if i < burstCalls {
					a.within(faultTimeout).want(a.incr(100+i), response{Value: "1"})
				} else {
					a.within(faultTimeout).call(a.views(0))
				}
			})
		})
	})
	f.fail(victim)
	bursts.Wait()
	sc.each(awaitProgress)
	stop()
	verifyWatches := func(a actor) {
		var added []protocol.Change
		for _, u := range users[a.index] {
			added = append(added, u.added...)
		}
		for _, w := range watches[a.index] {
			a.wantChanges(w, added)
		}
	}
	sc.each(verifyWatches) // They must have moved to another node, because the victim is still down.

	f.repair(victim)
	sc.cluster.WaitStable(sc.t)
	if f.proxy == "" { // Behind a proxy, a multiplexed stream stays on its node.
		sc.inTurn(useVictim)
	}
	sc.each(func(a actor) {
		var slowest time.Duration
		for _, u := range users[a.index] {
			u.verify(a.linearizable())
			slowest = max(slowest, u.slowest)
		}
		a.t.Logf("%s: the slowest call took %v", a.driver.Name, slowest.Round(time.Millisecond))
		concurrently(burstCalls, func(i int) { a.linearizable().want(a.views(100+i), response{Value: "1"}) })
		verifyWatches(a)
	})
}

// connectThrough returns an actor whose calls reach a given node through a proxy. The proxy chooses the node
// of a multiplexed stream, so this may take several clients.
func connectThrough(a actor, proxy string, node *clustertest.Node) actor {
	served := func() float64 { return a.metric([]*clustertest.Node{node}, "liana_grpc_calls_total", "HasEdge") }
	a.eventually("a client uses the node "+node.Addr, func() bool {
		a = a.connectTo(proxy)
		// Each watch advances the proxy's round robin, so the clients do not all get the same node.
		for range rand.IntN(3) {
			a.failure(request{Op: "watch", Type: "unknown"})
		}
		for range 3 {
			concurrently(3, func(int) { a.call(a.views(0)) }) // This makes the client open a stream.
		}
		before := served()
		concurrently(3, func(int) { a.call(a.edge("has", 0, "like", 0)) })
		return served() > before
	})
	return a
}

// connectDuringFault checks that a client works if it is created while its first address is down.
func connectDuringFault(sc *scenario, victim *clustertest.Node) {
	others := slices.DeleteFunc(sc.cluster.Addrs(), func(addr string) bool { return addr == victim.Addr })
	useNewClients(sc, append([]string{victim.Addr}, others...)...)
}

func useNewClients(sc *scenario, addrs ...string) {
	sc.each(func(a actor) {
		a = a.within(faultTimeout).connectTo(addrs...)
		for i := range 4 {
			a.want(a.incr(200), response{Value: strconv.Itoa(i + 1)})
			a.call(a.views(200))
		}
	})
}

func testKilledNode(sc *scenario) {
	failover(sc, fault{
		fail: func(victim *clustertest.Node) {
			// The node dies while it holds calls. The delay is too short for a client to give up on it.
			time.Sleep(300 * time.Millisecond)
			victim.Kill()
			connectDuringFault(sc, victim)
		},
		repair: func(victim *clustertest.Node) { victim.Restart(sc.t) },
	})
}

// When the node resumes, it processes the attempts that it has received. They must not be applied again.
func testPausedNode(sc *scenario) {
	failover(sc, fault{
		fail:   func(victim *clustertest.Node) { connectDuringFault(sc, victim) },
		repair: func(victim *clustertest.Node) { victim.Resume(sc.t) },
	})
}
