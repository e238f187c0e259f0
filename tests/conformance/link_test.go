package conformance

import (
	"strconv"
	"strings"
)

// opensLinks reports whether the actor's client moves its multiplexed calls to a second connection.
func (a actor) opensLinks() bool {
	return a.driver.Name == "go" || strings.HasPrefix(a.driver.Name, "java")
}

// A tally increments one counter, and checks each result.
type tally struct {
	actor
	value int
}

func (c *tally) increment() {
	c.value++
	c.want(c.incr(1), response{Value: strconv.Itoa(c.value)})
}

// incrementUntil increments the counter until ok returns true, and then some more.
func (c *tally) incrementUntil(what string, ok func() bool) {
	c.eventually(what, func() bool {
		c.increment()
		return ok()
	})
	for range 20 {
		c.increment()
	}
}

// A client opens a link to a node, with the TLS and the key that the cluster requires.
func testLinks(sc *scenario) {
	nodes := sc.cluster.Nodes[:1]
	sc.inTurn(func(a actor) {
		if !a.opensLinks() {
			return
		}

		before := a.metric(nodes, "liana_grpc_links_total")
		settings := request{Addrs: []string{nodes[0].Addr}, CAFile: sc.cluster.CAFile, APIKey: sc.cluster.AdminKey}
		counter := tally{actor: a.connect(settings)}
		counter.incrementUntil("the node accepts a link", func() bool {
			return a.metric(nodes, "liana_grpc_links_total") > before
		})
	})
}

// Behind a proxy that passes only gRPC, the stream carries the calls.
func testRefusedLink(sc *scenario) {
	nodes := sc.cluster.Nodes[:1]
	sc.inTurn(func(a actor) {
		if !a.opensLinks() {
			return
		}

		p := startProxy(a, sc.cluster.Addrs()[:1])
		p.onlyGRPC.Store(true)
		counter := tally{actor: a.connectTo(p.addrs...)}
		counter.incrementUntil("the client tries a link", func() bool { return p.plainBytes.Load() > 0 })

		before := a.metric(nodes, "liana_grpc_frames_total")
		counter.incrementUntil("the client multiplexes its calls", func() bool {
			return a.metric(nodes, "liana_grpc_frames_total") > before+10
		})
	})
}

// A call succeeds, once, although its link has died silently and the node's first connection still works.
func testDeadLink(sc *scenario) {
	sc.each(func(a actor) {
		if !a.opensLinks() {
			return
		}

		p := startProxy(a, sc.cluster.Addrs()[:1])
		counter := tally{actor: a.connectTo(p.addrs...).within(2 * faultTimeout)}
		counter.incrementUntil("a link carries the calls", func() bool { return p.plainBytes.Load() > 1000 })

		for _, lost := range []struct{ requests, responses bool }{{true, true}, {true, false}, {false, true}} {
			p.silencePlain(lost.requests, lost.responses)
			counter.increment()

			before := p.plainBytes.Load()
			counter.incrementUntil("a new link carries the calls", func() bool {
				return p.plainBytes.Load() > before+1000
			})
		}
	})
}
