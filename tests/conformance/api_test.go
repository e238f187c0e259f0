package conformance

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

func withCount(req request) request {
	req.ReturnCount = true
	return req
}

func testCalls(sc *scenario) {
	sc.each(func(a actor) {
		a = a.resume("")
		a.want(a.edge("has", 1, "like", 1), response{})
		a.want(withCount(a.edge("add", 1, "like", 1)), response{Changed: true, Count: "1"})
		a.want(withCount(a.edge("add", 1, "like", 1)), response{Count: "1"})
		a.want(withCount(a.edge("toggle", 2, "like", 1)), response{Exists: true, Count: "2"})
		a.want(a.edge("has", 2, "like", 1), response{Exists: true})
		a.want(request{Op: "count", Vertex: a.note(1), Type: "like", In: true}, response{Count: "2"})
		a.want(request{Op: "count", Vertex: a.user(1), Type: "like"}, response{Count: "1"})
		a.want(a.views(2), response{Value: "0"})
		a.want(a.incr(2), response{Value: "1"})
		a.want(a.feed(1, 2, 1, 3, 1), response{
			Counts: []string{"0", "2", "0", "2"}, Exists: []bool{false, true, false, true},
			Metrics: []string{"1", "0", "0", "0"},
		})
		a.want(withCount(a.edge("toggle", 2, "like", 1)), response{Count: "1"})
		a.want(withCount(a.edge("delete", 1, "like", 1)), response{Changed: true, Count: "0"})
		a.want(a.edge("delete", 1, "like", 1), response{})

		add, remove := a.edge("add", 1, "react", 1), a.edge("delete", 1, "react", 1)
		add.Labels, remove.Labels = []string{"heart", "👍", "wow"}, []string{"wow"}
		a.want(add, response{Changed: true})
		a.want(remove, response{Changed: true})
		edge := client.E(vertex(add.Src), "react", vertex(add.Dst))
		edge, err := sc.cluster.Client.Linearizable().GetEdge(sc.t.Context(), edge)
		if want := add.Labels[:2]; err != nil || !slices.Equal(edge.Labels, want) {
			a.fatalf("the edge has the labels %q (error: %v), want %q", edge.Labels, err, want)
		}
	})
}

// A visitor who has not signed in gets the same page, without edges of their own.
func testAnonymousFeed(sc *scenario) {
	sc.each(func(a actor) {
		a.call(a.edge("add", 1, "like", 1))
		a.call(a.incr(2))
		feed := a.feed(1, 1, 2)
		feed.Viewer = ""
		a.linearizable().want(feed, response{
			Counts: []string{"1", "0"}, Exists: []bool{false, false}, Metrics: []string{"0", "1"},
		})
	})
}

func testErrors(sc *scenario) {
	sc.each(func(a actor) {
		for _, req := range []request{
			a.edge("add", 1, "unknown", 1), a.edge("has", 1, "unknown", 1),
			{Op: "list", Vertex: a.user(1), Type: "unknown"}, {Op: "watch", Type: "unknown"},
		} {
			if e := a.wantError(req, "invalid", "INVALID_FIELD"); e.Metadata["field"] == "" {
				a.fatalf("%s: the error names no field: %v", describe(req), e)
			}
		}

		add := a.edge("add", 1, "like", 1)
		add.Quota = &protocol.Quota{Name: "likes", Limit: 1, PeriodSeconds: 366 * 24 * 3600}
		a.call(add)
		add.Dst = a.note(2)
		e := a.wantError(add, "quota_exceeded", "QUOTA_EXCEEDED")
		if e.Metadata["limit"] != "1" || e.Metadata["reset_at"] == "" {
			a.fatalf("the error lacks the limit or the time of the reset: %v", e)
		}

		a.call(mutate(a.mutation("add", 1, "pin", 1), a.mutation("add", 1, "pin", 2)))
		a.wantError(a.edge("add", 1, "pin", 3), "list_full", "DEGREE_LIMIT_EXCEEDED")
		a.want(a.incr(1), response{Value: "1"}) // The writer of a rejected call remains usable.
	})
}

func testQuotas(sc *scenario) {
	const period = 366 * 24 * 3600
	resetAt := time.Unix((time.Now().Unix()/period+1)*period, 0)
	sc.each(func(a actor) {
		want := func(got *protocol.QuotaStatus, remaining int64) {
			a.t.Helper()
			if got == nil || got.Remaining != remaining || !got.ResetAt.Equal(resetAt) {
				a.fatalf("got the quota %+v, want %d remaining until %v", got, remaining, resetAt)
			}
		}
		limited := func(req request, limit int64) request {
			req.Quota = &protocol.Quota{Name: "yearly", Limit: limit, PeriodSeconds: period}
			return req
		}

		want(a.call(limited(a.edge("add", 1, "like", 1), 2)).Quota, 1)
		want(a.call(limited(a.edge("add", 1, "like", 1), 2)).Quota, 1) // An existing edge costs nothing.
		want(a.call(limited(a.edge("toggle", 1, "like", 2), 2)).Quota, 0)
		want(a.wantError(limited(a.edge("add", 1, "like", 3), 2), "quota_exceeded", "QUOTA_EXCEEDED").Quota, 0)

		incr := limited(a.incr(1), 5)
		incr.Delta = "3"
		want(a.call(incr).Quota, 2)
		want(a.wantError(incr, "quota_exceeded", "QUOTA_EXCEEDED").Quota, 2)
	})
}

// An update replaces the fields that its mask names, or else those that it populates. It keeps the others.
func testPartialUpdates(sc *scenario) {
	ctx, reader := sc.t.Context(), sc.cluster.Client.Linearizable()
	now := time.Now().Truncate(time.Second)
	sc.each(func(a actor) {
		a.wantError(a.edge("update", 0, "react", 0), "invalid", "INVALID_FIELD")
		a.wantError(mutate(a.mutation("update", 0, "react", 0)), "invalid", "INVALID_FIELD")

		for user, mask := range [][]string{
			nil, {"TIME"}, {"PROPERTIES"}, {"LABELS"}, {"EXPIRE_AT"}, {"TIME", "LABELS"}, {"ALL_FIELDS"},
		} {
			replaced := mask
			if mask == nil {
				replaced = []string{"PROPERTIES"}
			}

			update := protocol.Update{Properties: map[string]string{"new": "2"}, UpdateMask: mask}
			single, item := a.edge("update", user, "react", 0), a.mutation("update", user, "react", 1)
			single.Update, item.Update = update, update

			for note, req := range []request{single, mutate(item)} {
				old := client.E(vertex(a.user(user)), "react", vertex(a.note(note))).WithLabels("wow")
				old.Time, old.ExpireAt = now.Add(-time.Hour), now.Add(time.Hour)
				old.Properties = map[string]string{"old": "1"}
				_, err := sc.cluster.Client.AddEdge(ctx, old)
				a.check(err)

				a.call(req)
				got, err := reader.GetEdge(ctx, old)
				a.check(err)
				for field, kept := range map[string]bool{
					"TIME":       got.Time.Equal(old.Time),
					"PROPERTIES": maps.Equal(got.Properties, old.Properties),
					"LABELS":     slices.Equal(got.Labels, old.Labels),
					"EXPIRE_AT":  got.ExpireAt.Equal(old.ExpireAt),
				} {
					if kept == (slices.Contains(replaced, field) || replaced[0] == "ALL_FIELDS") {
						a.fatalf("%s: %s is wrong in %+v, which was %+v", describe(req), field, got, old)
					}
				}
			}
		}
	})
}

func testBatches(sc *scenario) {
	sc.each(func(a actor) {
		a = a.resume("")
		update := a.mutation("update", 2, "pin", 1)
		update.UpdateMask = []string{"TIME"}
		a.want(mutate(
			a.mutation("add", 1, "pin", 1), a.mutation("add", 1, "pin", 1), a.mutation("add", 1, "pin", 2),
			a.mutation("add", 1, "pin", 3), a.mutation("delete", 1, "pin", 1), a.mutation("delete", 1, "pin", 1),
			update, a.mutation("add", 2, "pin", 1),
		), response{Failed: true, Results: []string{
			"CHANGED", "UNCHANGED", "CHANGED", "DEGREE_LIMIT_EXCEEDED", "CHANGED", "UNCHANGED", "UNCHANGED", "CHANGED",
		}})
		a.want(request{Op: "list", Vertex: a.user(1), Type: "pin"}, response{IDs: []string{a.id(2)}})

		incr := request{Op: "incr_batch", Vertices: []string{a.note(1)}, Metric: "views", Delta: "9223372036854775807"}
		a.want(incr, response{Results: []string{"CHANGED"}})
		incr.Vertices = append(incr.Vertices, a.note(2))
		a.want(incr, response{Failed: true, Results: []string{"OVERFLOW", "CHANGED"}})

		invalid := mutate(a.mutation("add", 3, "like", 1), a.mutation("add", 3, "unknown", 1))
		a.wantError(invalid, "invalid", "INVALID_FIELD")
		a.linearizable().want(a.edge("has", 3, "like", 1), response{})

		badID := a.mutation("add", 5, "like", 1)
		badID.Dst = "note:x"
		a.want(mutate(badID, a.mutation("add", 5, "like", 1)),
			response{Failed: true, Results: []string{"INVALID_FIELD", "CHANGED"}})

		// This batch is too large for a multiplexed stream.
		large := make([]protocol.Mutation, 1200)
		for i := range large {
			large[i] = a.mutation("add", 4, "like", i)
		}
		a.want(mutate(large...), response{Results: slices.Repeat([]string{"CHANGED"}, len(large))})
		a.want(request{Op: "count", Vertex: a.user(4), Type: "like"}, response{Count: "1200"})
	})
}

func testPages(sc *scenario) {
	sc.each(func(a actor) {
		const edges = 230 // more than two pages of the default size
		var batch []client.Mutation
		var newestFirst []string
		now := time.Now()
		for i := range edges {
			n := i*7%edges + 1 // The order of the times differs from that of the IDs.
			newestFirst = append(newestFirst, a.id(n))
			for _, e := range []client.Edge{
				client.E(vertex(a.user(0)), "like", vertex(a.note(n))),
				client.E(vertex(a.user(n)), "like", vertex(a.note(0))),
			} {
				e.Time = now.Add(-time.Duration(i) * time.Second)
				batch = append(batch, client.Mutation{Op: client.Add, Edge: e})
			}
		}
		_, err := sc.cluster.Client.MutateEdges(sc.t.Context(), batch)
		a.check(err)
		a = a.linearizable()
		for _, size := range []int{0, 23, 1000} {
			want := response{IDs: newestFirst}
			a.want(request{Op: "list", Vertex: a.user(0), Type: "like", PageSize: size}, want)
			a.want(request{Op: "list", Vertex: a.note(0), Type: "like", In: true, PageSize: size}, want)
		}
		a.want(request{Op: "list", Vertex: a.user(edges + 1), Type: "like"}, response{})
	})
}

// IDs and values keep all 64 bits, although they do not fit in a float or, for IDs, a signed integer.
func testLargeNumbers(sc *scenario) {
	sc.each(func(a actor) {
		a = a.resume("")
		w := a.watch(false)
		var changes []protocol.Change
		offset := 4 * uint64(a.index)
		for _, c := range []struct {
			id    uint64
			delta int64
		}{{1<<53 + 1 + offset, 1<<53 + 1}, {1<<63 + 1 + offset, math.MaxInt64}, {1<<64 - 2 - offset, -1<<53 - 1}} {
			id, delta := fmt.Sprint(c.id), fmt.Sprint(c.delta)
			user, note := "user:"+id, "note:"+id
			a.want(request{Op: "add", Src: user, Type: "like", Dst: note}, response{Changed: true})
			a.call(mutate(protocol.Mutation{Op: "add", Src: user, Type: a.watchedType(), Dst: note}))
			changes = append(changes, protocol.Change{Kind: "EDGE_ADDED", Cause: "APPLICATION", Src: user, Dst: note})
			a.want(request{Op: "incr", Vertex: note, Metric: "views", Delta: delta}, response{Value: delta})
			a.want(request{Op: "get", Vertex: note, Metric: "views"}, response{Value: delta})
			a.want(request{Op: "list", Vertex: user, Type: "like"}, response{IDs: []string{id}})
			a.want(request{Op: "list", Vertex: note, Type: "like", In: true}, response{IDs: []string{id}})
			feed := a.feed(0)
			feed.Viewer, feed.IDs = user, []string{id, fmt.Sprint(c.id - 1)}
			a.want(feed, response{
				Counts: []string{"1", "0"}, Exists: []bool{true, false}, Metrics: []string{delta, "0"},
			})
		}
		a.wantChanges(w, changes)

		// An ID that is out of range must not wrap around.
		for _, id := range []string{"18446744073709551615", "18446744073709551617", "-2"} {
			feed := a.feed(0)
			feed.IDs = []string{id}
			a.wantError(feed, "invalid", "")
		}
	})
}

// A string ID may look like a number, so a client must not pack "007" as 7.
func testStringIDs(sc *scenario) {
	sc.each(func(a actor) {
		a = a.resume("")
		padded, text := "00"+a.id(7), "日本:"+a.id(7)
		for _, id := range []string{padded, text} {
			a.want(request{Op: "add", Src: a.user(1), Type: "subscribe", Dst: "tag:" + id}, response{Changed: true})
			feed := a.feed(1)
			feed.Type, feed.VertexType, feed.IDs = "subscribe", "tag", []string{id, a.id(7)}
			a.want(feed, response{Counts: []string{"1", "0"}, Exists: []bool{true, false}, Metrics: []string{"0", "0"}})
		}
		ids := a.call(request{Op: "list", Vertex: a.user(1), Type: "subscribe"}).IDs
		slices.Sort(ids)
		if !slices.Equal(ids, []string{padded, text}) {
			a.fatalf("the list has the IDs %q, want %q and %q", ids, padded, text)
		}
	})
}

// On many systems, "localhost" also resolves to an IPv6 address, at which no node listens.
func testDNSName(sc *scenario) {
	sc.each(func(a actor) {
		a = a.connectTo(strings.Replace(sc.cluster.Nodes[0].Addr, "127.0.0.1", "localhost", 1))
		for i := range 4 {
			a.want(a.incr(1), response{Value: strconv.Itoa(i + 1)})
		}
	})
}

func testWatch(sc *scenario) {
	sc.each(func(a actor) {
		a.call(a.edge("add", 1, a.watchedType(), 1))
		fromNow, fromOldest := a.watch(false), a.watch(true)
		a.call(a.edge("add", 1, "like", 2))
		a.call(a.edge("add", 1, a.watchedType(), 2))
		a.call(a.edge("delete", 1, a.watchedType(), 1))
		imported := mutate(a.mutation("add", 1, a.watchedType(), 3))
		imported.AsImport = true
		a.call(imported)
		a.wantChanges(fromNow, []protocol.Change{
			a.added(1, 2),
			{Kind: "EDGE_DELETED", Cause: "APPLICATION", Src: a.user(1), Dst: a.note(1)},
			{Kind: "EDGE_ADDED", Cause: "IMPORT", Src: a.user(1), Dst: a.note(3)},
		})
		a.eventually("the watch from the oldest change reports an earlier change", func() bool {
			changes, _ := fromOldest.state()
			return slices.Contains(changes, a.added(1, 1))
		})
	})
}

// Without TLS, a client must not send its API key to an address that is not a loopback address.
func testKeyWithoutTLS(sc *scenario) {
	const key = "liana_abcdefgh_0123456789abcdefghijklmnopqrstuv"
	// The unspecified address reaches this machine, so even a faulty client sends nothing to the network.
	addr := strings.Replace(sc.cluster.Nodes[0].Addr, "127.0.0.1", "0.0.0.0", 1)
	sc.each(func(a actor) {
		a, err := a.tryConnect(request{Addrs: []string{addr}, APIKey: key})
		if err == nil {
			_, err = a.within(time.Second).try(a.views(1))
		}
		e, ok := errors.AsType[*protocol.Error](err)
		if !ok || e.Reason == "API_KEY_INVALID" || !strings.Contains(strings.ToUpper(e.Message), "TLS") {
			a.fatalf("got the error %v, want one from the client that recommends TLS", err)
		}
		if strings.Contains(e.Error(), key) {
			a.fatalf("the error contains the API key: %v", e)
		}
	})
}

func testTLSAndKeys(sc *scenario) {
	c, ctx := sc.cluster, sc.t.Context()
	reader, err := pb.NewAuthClient(c.Client.Conn()).CreateKey(ctx, &pb.CreateKeyRequest{Name: "ops", Role: "admin"})
	if err == nil { // The first key must have the admin role.
		reader, err = pb.NewAuthClient(c.Client.Conn()).CreateKey(ctx, &pb.CreateKeyRequest{Name: "feed", Role: "read"})
	}
	if err != nil {
		sc.t.Fatal(err)
	}
	unrelatedCA := clustertest.UnrelatedCA(sc.t)
	sc.each(func(a actor) {
		a.want(a.incr(1), response{Value: "1"})
		a.watch(false)

		withKey := func(key string) actor {
			return a.connect(request{Addrs: c.Addrs()[:1], CAFile: c.CAFile, APIKey: key})
		}
		withKey("").wantError(a.views(1), "unauthorized", "API_KEY_MISSING")
		const unknown = "liana_abcdefgh_0123456789abcdefghijklmnopqrstuv"
		e := withKey(unknown).wantError(a.incr(1), "unauthorized", "API_KEY_INVALID")
		if strings.Contains(e.Error(), unknown) {
			a.fatalf("the error contains the API key: %v", e)
		}
		readOnly := withKey(reader.GetSecret())
		a.eventually("the node accepts the new key", func() bool {
			_, err := readOnly.try(a.views(1))
			return err == nil
		})
		readOnly.wantError(a.incr(1), "unauthorized", "FORBIDDEN")

		untrusted := []request{
			{Addrs: c.Addrs()[:1], CAFile: unrelatedCA},
			{Addrs: []string{strings.Replace(c.Nodes[0].Addr, "localhost", "127.0.0.1", 1)}, CAFile: c.CAFile},
		}
		concurrently(len(untrusted), func(i int) {
			untrusted[i].APIKey = c.AdminKey
			a.connect(untrusted[i]).within(time.Second).failure(a.incr(1))
		})

		a.linearizable().want(a.views(1), response{Value: "1"})
	})
}
