package conformance

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

var cookieSafe = regexp.MustCompile(`^[A-Za-z0-9._~-]+$`)

// token returns the token of the actor's session, which must fit in a cookie.
func (a actor) token() string {
	a.t.Helper()
	token := a.call(request{Op: "token"}).Token
	if !cookieSafe.MatchString(token) || len(token) > 4000 {
		a.fatalf("the token %.100q of %d bytes is empty or does not fit in a cookie", token, len(token))
	}
	return token
}

// wantCovered checks that a read with the token must reflect the n changes of the given vertex. A stale
// read would show a gap only by chance, because replicas lag for just a few milliseconds.
func (sc *scenario) wantCovered(a actor, text, v string, n int) {
	a.t.Helper()
	var token consistency.Token
	for part := range strings.SplitSeq(text, ".") {
		if part == "~" {
			token.Overflow = true
		} else if part != "" {
			parsed, err := consistency.Parse(part)
			a.check(err)
			token.Merge(parsed)
		}
	}
	ctx, cancel := context.WithTimeout(sc.t.Context(), waitTimeout)
	defer cancel()
	found, query := 0, client.WatchQuery{Vertex: vertex(v), FromOldest: true, UntilCaughtUp: true}
	for batch, err := range sc.cluster.Client.Watch(ctx, query) {
		a.check(err)
		for _, c := range batch.Changes {
			slot := consistency.Slot(c.Slot)
			found++
			if !token.Overflow && uint64(max(token.Position(slot), token.Floor(slot))) < c.Position {
				a.fatalf("the session's token %+v does not cover the write %+v", token, c)
			}
		}
	}
	if found != n {
		a.fatalf("%s has %d changes, want %d", v, found, n)
	}
}

// A session moves to another node and another language after each write, as a cookie does behind a load
// balancer.
func testSessionAcrossNodes(sc *scenario) {
	nodes, clients := len(sc.cluster.Nodes), make([][]actor, len(sc.actors))
	sc.each(func(a actor) {
		for _, n := range sc.cluster.Nodes {
			clients[a.index] = append(clients[a.index], a.connectTo(n.Addr))
		}
	})
	if sc.t.Failed() {
		return
	}
	sc.each(func(a actor) {
		token := ""
		const rounds = 12
		for i := range rounds {
			writer := clients[a.index][i%nodes].resume(token)
			writer.want(a.edge("add", i, "like", 1), response{Changed: true})
			reader := clients[(a.index+i)%len(clients)][(i+1)%nodes].resume(writer.token())
			reader.want(a.feed(i, 1), response{
				Counts: []string{strconv.Itoa(i + 1)}, Exists: []bool{true}, Metrics: []string{"0"},
			})
			token = reader.token()
		}
		sc.wantCovered(a, token, a.note(1), rounds)

		// Every kind of call sends the token.
		p := startProxy(a, sc.cluster.Addrs()[:1])
		session := a.connectTo(p.addrs...).resume(token)
		for _, req := range []request{
			a.edge("has", 1, "like", 1), {Op: "count", Vertex: a.user(1), Type: "like"}, a.views(1), a.feed(1, 1),
			{Op: "list", Vertex: a.user(1), Type: "like"}, a.edge("add", 1, "like", 2), a.edge("delete", 1, "like", 2),
			a.edge("toggle", 1, "like", 2), a.incr(2), mutate(a.mutation("add", 2, "like", 2)),
		} {
			trap := p.setTrap(session.token(), 0)
			session.call(req)
			if !trap.sprung.Load() {
				a.fatalf("%s did not send the session's token", describe(req))
			}
		}
		sc.wantCovered(a, session.token(), a.note(2), 5)
	})
}

func testConcurrentSessionWrites(sc *scenario) {
	sc.each(func(a actor) {
		next := sc.actors[(a.index+1)%len(sc.actors)]
		// The tokens of a few writes fit in the session together, and those of hundreds do not.
		for note, writes := range []int{3, 3, 8, 8, 200} {
			session := a.resume("")
			concurrently(writes, func(user int) {
				session.want(a.edge("add", user, "like", note), response{Changed: true})
			})
			token := session.token()
			count := request{Op: "count", Vertex: a.note(note), Type: "like", In: true}
			next.resume(token).want(count, response{Count: strconv.Itoa(writes)})
			session.want(count, response{Count: strconv.Itoa(writes)})
			sc.wantCovered(a, token, a.note(note), writes)

			session.call(a.incr(1000))
			if token = session.token(); len(token) > consistency.MaxTextBytes {
				a.fatalf("the token still has %d bytes after the server has merged its parts", len(token))
			}
		}
	})
}

// A damaged cookie must not lock a user out.
func testDamagedToken(sc *scenario) {
	sc.each(func(a actor) {
		first := a.resume("")
		first.call(a.incr(0))
		valid := first.token()
		for i, token := range []string{"not a token!", valid[:len(valid)-4], strings.Repeat("A", 5000)} {
			a.resume(token).want(a.edge("has", 1, "like", i), response{})
			session := a.resume(token)
			session.want(a.incr(i+1), response{Value: "1"})
			session.want(a.views(i+1), response{Value: "1"})
			sc.wantCovered(a, session.token(), a.note(i+1), 1)
		}
	})
}

// A new cluster takes over the address, as after a restore. Sessions continue, and watches end with a typed error.
func testNewCluster(sc *scenario) {
	type state struct {
		reader, writer actor
		token          string
		watch          *watch
	}
	states := make([]state, len(sc.actors))

	schemaFile := filepath.Join(sc.t.TempDir(), "schema.yaml")
	if err := os.WriteFile(schemaFile, []byte(schema()), 0o600); err != nil {
		sc.t.Fatal(err)
	}
	node := clustertest.StartNode(sc.t, "--schema", schemaFile)
	sc.each(func(a actor) {
		a = a.connectTo(node.Addr)
		s := &states[a.index]
		s.reader, s.writer, s.watch = a.resume(""), a.resume(""), a.watch(false)
		s.reader.call(a.edge("add", 1, "like", 2))
		s.writer.call(a.incr(1))
		s.token = s.reader.token()
	})

	node.Kill()
	if err := os.RemoveAll(node.Dir); err != nil {
		sc.t.Fatal(err)
	}
	node.Restart(sc.t)

	sc.each(func(a actor) {
		s := states[a.index]
		empty := response{Counts: []string{"0"}, Exists: []bool{false}, Metrics: []string{"0"}}
		concurrently(4, func(int) { s.reader.want(a.feed(1, 2), empty) })
		s.reader.resume(s.token).want(a.feed(1, 2), empty)

		s.writer.want(a.incr(1), response{Value: "1"})
		s.writer.want(a.views(1), response{Value: "1"})
		s.reader.want(a.edge("add", 1, "like", 2), response{Changed: true})
		if parts := strings.Split(s.reader.token(), "."); slices.Contains(parts, s.token) {
			a.fatalf("the session still has its token of the old cluster")
		}

		var ended *protocol.Error
		a.eventually("the watch ends", func() bool {
			_, ended = s.watch.state()
			return ended != nil
		})
		if ended.Kind != "wrong_cluster" {
			a.fatalf("the watch ended with %v, want the kind wrong_cluster", ended)
		}
	})
}
