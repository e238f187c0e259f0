package client_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/lianatest"
)

// The client packs IDs that look like integers. That must not change which string ID they name.
func TestGetVerticesWithNumericStringIDs(t *testing.T) {
	t.Parallel()
	c := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user}, {name: tag, ids: string, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: tag}]`)).Session("")
	ctx, me := t.Context(), client.V("user", "1")
	never := time.Time{}.String()
	ids := []string{"7", "0", "07", "00", "+7", "18446744073709551615", "18446744073709551616", "x"}
	for i, id := range ids {
		must(c.IncrBy(ctx, client.V("tag", id).Metric("views"), int64(i+1)))
	}
	like := client.E(me, "like", client.V("tag", "7"))
	like.Time, like.Properties = time.Unix(1e9, 0).UTC(), map[string]string{"emoji": "heart"}
	must(c.AddEdge(ctx, like))
	for i, id := range ids {
		data := must(c.GetVertices(ctx, []client.Vertex{client.V("tag", "8"), like.Dst, client.V("tag", id)},
			client.VertexQuery{
				Counts: []client.ListKind{client.In("like")}, Metrics: []string{"views"},
				Viewer: me, ViewerEdges: []string{"like"}, IncludeDetails: true,
			}))
		show := func(d client.VertexData) string {
			return fmt.Sprint(d.Vertex, d.Count(0), d.Metric(0), d.ViewerHas(0), d.ViewerEdge(0))
		}
		want(t, "tag:8 0 0 false {"+never+" map[] [] "+never+"}", show(data[0]))
		want(t, "tag:7 1 1 true {2001-09-09 01:46:40 +0000 UTC map[emoji:heart] [] "+never+"}", show(data[1]))
		want(t, "tag:"+id+" "+strconv.Itoa(i+1), data[2].Vertex, data[2].Metric(0))
	}
}

// BenchmarkSession measures the calls of an application that keeps a session for each user. The
// allocations and the CPU time include both the client and the node.
func BenchmarkSession(b *testing.B) {
	const users, notes, likes, activeUsers = 5_000, 100_000, 120_000, 2_000
	c, ctx := lianatest.Start(b), b.Context()
	vertex := func(vertexType string, id int) client.Vertex { return client.V(vertexType, strconv.Itoa(id)) }
	noteIDs := make([]client.Vertex, notes)
	for i := range noteIDs {
		noteIDs[i] = vertex("note", i)
	}
	note := func() client.Vertex { return noteIDs[rand.IntN(1+rand.IntN(1+rand.IntN(notes)))] }
	for range likes / 1000 {
		batch := make([]client.Mutation, 1000)
		for i := range batch {
			batch[i] = client.Mutation{Op: client.Add, Edge: client.E(vertex("user", rand.IntN(users)), "like", note())}
		}
		must(c.MutateEdges(ctx, batch))
	}
	first := c.Session("")
	for id := 0; id < notes/10; id += 1000 {
		views := make([]client.Increment, 1000)
		for i := range views {
			views[i] = client.Increment{Counter: noteIDs[id+i].Metric("views"), Delta: 1e9 / int64(id+i+1)}
		}
		must(c.BatchIncrBy(ctx, views))
	}
	must(first.AddEdge(ctx, client.E(vertex("user", 0), "like", note())))
	cookies, viewers := make([]atomic.Value, activeUsers), make([]client.Vertex, activeUsers)
	for i := range viewers {
		viewers[i] = vertex("user", i)
		cookies[i].Store(first.Token())
	}
	type call func(s *client.Session, user int)
	counts := []client.ListKind{client.In("like"), client.In("favorite")}
	metrics, edges := []string{"views"}, []string{"like"}
	feed := func(s *client.Session, user int) {
		var page [20]client.Vertex
		for i := range page {
			page[i] = note()
		}
		must(s.GetVertices(ctx, page[:],
			client.VertexQuery{Counts: counts, Metrics: metrics, Viewer: viewers[user], ViewerEdges: edges}))
	}
	list := func(s *client.Session, user int) {
		page, _, err := s.ListEdges(ctx, viewers[user].Out("like"), client.Page{Size: 20})
		must(page, err)
	}
	mix := func(s *client.Session, user int) {
		switch n := rand.IntN(100); {
		case n < 90:
			feed(s, user)
		case n < 97:
			list(s, user)
		default:
			must(s.ToggleEdge(ctx, client.E(viewers[user], "like", note()), client.ReturnCount()))
			cookies[user].Store(s.Token())
		}
	}
	run := func(name string, f call) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			b.SetParallelism(16)
			start := cpuTime()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					i := rand.IntN(activeUsers)
					f(c.Session(cookies[i].Load().(string)), i)
				}
			})
			b.ReportMetric(float64(cpuTime()-start)/float64(b.N), "cpu-ns/op")
		})
	}
	run("warmup", mix)
	run("mix", mix)
	run("feed", feed)
	run("list", list)
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
