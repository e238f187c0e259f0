package conformance

import (
	"time"

	"github.com/lianadb/liana/tests/conformance/protocol"
)

// A busy client behind a TCP load balancer moves its calls to another node when its connection reaches the
// server's maximum age. A multiplexed stream may delay that by the 10 s for which the server keeps it open.
func testConnectionAge(sc *scenario) {
	sc.each(func(a actor) {
		p := startProxy(a, sc.cluster.Addrs()[:1])
		proxied := a.connectTo(p.addrs...).resume("")
		w := proxied.watch(false)
		users := make([]*user, usersPerDriver)
		for n := range users {
			users[n] = &user{actor: proxied, n: n + 1}
		}
		step := func() {
			concurrently(len(users), func(n int) { users[n].step(int(users[n].calls.Load()) + 2*n) })
			time.Sleep(thinkTime / 2)
		}
		concurrently(40, func(int) { proxied.call(a.views(0)) }) // This makes the client open a stream.
		step()
		p.redirect.Store(&sc.cluster.Nodes[1].Addr)
		marker := p.setTrap(a.id(1), 0)
		a.eventually("the calls move to the other node", func() bool {
			step()
			return marker.redirected.Load()
		})
		// Most clients now outlive several connections. One that keeps its stream needs no further connection.
		for end := time.Now().Add(3 * time.Second); p.connections() <= 4 && time.Now().Before(end); {
			step()
		}
		var added []protocol.Change
		for _, u := range users {
			u.verify(a.linearizable())
			added = append(added, u.added...)
		}
		a.wantChanges(w, added)
	})
}
