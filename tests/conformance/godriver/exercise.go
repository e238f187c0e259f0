package main

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"time"

	"github.com/lianadb/liana/clients/go/client"
)

func methodNames() []string {
	var names []string
	for method := range reflect.TypeFor[*client.Client]().Methods() {
		names = append(names, method.Name)
	}
	return names
}

// samples holds arguments whose fields are all set.
type samples struct {
	time      time.Time
	vertex    client.Vertex
	edge      client.Edge
	list      client.List // It has no label, because some methods reject one.
	window    client.MetricWindow
	quota     client.Quota
	condition client.Condition
}

func newSamples() samples {
	t := time.UnixMicro(1_700_000_000_000_001)
	v := client.V("user", "ann")
	return samples{
		time:   t,
		vertex: v,
		edge: client.Edge{
			Src:        v,
			Type:       "follow",
			Dst:        v,
			Time:       t,
			ExpireAt:   t,
			Properties: map[string]string{"k": "v"},
			Labels:     []string{"close"},
		},
		list: client.List{
			Vertex:       v,
			Type:         "follow",
			Incoming:     true,
			NeighborType: "user",
			Since:        t,
			Until:        t,
			Allow1970:    true,
		},
		window:    client.MetricWindow{Metric: "views", Since: t, Until: t},
		quota:     client.Quota{Name: "daily", Limit: 1, Period: time.Hour, UTCOffset: time.Minute, TimeZone: "UTC"},
		condition: client.Condition{Type: "block", Reverse: true, Absent: true},
	}
}

// An exerciser calls typed methods and collects their results. Each of its methods ignores unknown names.
type exerciser struct {
	samples
	c       *client.Client
	results []any
}

// exercise calls a method so that every request field is set, and returns all results as text.
func exercise(ctx context.Context, c *client.Client, method string) (string, error) {
	x := &exerciser{samples: newSamples(), c: c}
	x.writes(ctx, method)
	x.reads(ctx, method)
	x.queries(ctx, method)
	x.jobs(ctx, method)
	for _, counter := range []client.Counter{x.vertex.Metric("views"), {Key: "key"}, {Key: "\xff"}} {
		x.counters(ctx, method, counter)
	}
	if len(x.results) == 0 {
		return "", fmt.Errorf("unknown method %q", method)
	}
	dump, err := json.Marshal(x.results)
	return string(dump), err
}

func (x *exerciser) add(results ...any) { x.results = append(x.results, results...) }

func first[T any](items iter.Seq2[T, error]) (item T, err error) {
	for item, err = range items {
		break
	}
	return item, err
}

func (x *exerciser) writes(ctx context.Context, method string) {
	batch := func(more ...client.WriteOption) []client.WriteOption {
		return append(more, client.ForwardOnly(), client.WithRequestID("id"), client.Allow1970())
	}
	single := func(more ...client.WriteOption) []client.WriteOption {
		return append(batch(more...), client.ReturnCount(), client.If(x.condition))
	}

	switch method {
	case "addEdge":
		x.add(x.c.AddEdge(ctx, x.edge, single(client.WithQuota(x.quota), client.AllowOld(), client.WithUpsert())...))
	case "updateEdge":
		x.add(x.c.UpdateEdge(ctx, x.edge, single(client.WithUpdateMask(client.FieldTime))...))
	case "toggleEdge":
		x.add(x.c.ToggleEdge(ctx, x.edge, single(client.WithQuota(x.quota))...))
	case "deleteEdge":
		x.add(x.c.DeleteEdge(ctx, x.edge, single(client.AllowOld(), client.DeleteAt(x.time))...))
	case "mutateEdges":
		m := client.Mutation{Op: client.Add, Edge: x.edge, Quota: x.quota, If: []client.Condition{x.condition}}
		m.UpdateMask = []client.EdgeField{client.FieldTime}
		deletion := client.Mutation{Op: client.Delete, Edge: x.edge}
		x.add(x.c.MutateEdges(ctx, []client.Mutation{m, deletion}, batch(client.AllowOld(), client.AsImport())...))
	}
}

func (x *exerciser) reads(ctx context.Context, method string) {
	labeled := x.list.WithLabel("close")

	switch method {
	case "getEdge":
		x.add(x.c.GetEdge(ctx, x.edge))
	case "hasEdge":
		x.add(x.c.HasEdge(ctx, x.edge))
	case "hasEdges":
		x.add(x.c.HasEdges(ctx, []client.Edge{x.edge}))
		x.add(x.c.GetEdges(ctx, []client.Edge{x.edge}))
	case "listEdges":
		page := client.Page{Order: client.OldestFirst, Size: 1, Token: "page", Skip: 1, OmitDetails: true}
		page.IncludeHidden = true
		x.add(x.c.ListEdges(ctx, labeled, page))
	case "listEdgesVia":
		kind := client.ListKind{Type: "follow", Incoming: true, NeighborType: "user", Label: "close"}
		via := client.Via{Edges: kind, Limit: 1, ExtraTypes: []string{"like"}}
		x.add(x.c.ListEdgesVia(ctx, labeled, via, client.Page{}))
	case "edges":
		x.add(first(x.c.Edges(ctx, labeled, client.OldestFirst)))
	case "countEdges":
		x.add(x.c.CountEdges(ctx, labeled))
	case "batchCountEdges":
		x.add(x.c.BatchCountEdges(ctx, labeled, []client.Vertex{x.vertex}))
	case "countEdgesByPeriod":
		calendar := client.Calendar{Step: client.ByWeek, TimeZone: "UTC", UTCOffset: time.Hour, WeekStart: "sunday"}
		x.add(x.c.CountEdgesByPeriod(ctx, labeled, calendar))
	case "topLabels":
		x.add(x.c.TopLabels(ctx, x.list, 1))
	case "getVertices":
		kind := client.ListKind{Type: "follow", Incoming: true, NeighborType: "user", Label: "close"}
		data, err := x.c.GetVertices(ctx, []client.Vertex{x.vertex}, client.VertexQuery{
			Counts:          []client.ListKind{kind},
			Metrics:         []string{"views"},
			MetricWindows:   []client.MetricWindow{x.window, {Metric: "views", Last: time.Hour}},
			Viewer:          x.vertex,
			ViewerEdges:     []string{"follow"},
			IncludeDetails:  true,
			TopLabels:       []client.ListTop{kind.Top(1)},
			NewestNeighbors: []client.ListTop{kind.Top(1)},
		})
		x.add(err)
		for _, d := range data {
			x.add(d.Vertex, d.Count(0), d.Metric(0), d.MetricWindow(0), d.ViewerHas(0), d.ViewerEdge(0))
			x.add(maps.Collect(d.TopLabels(0)), d.OtherLabels(0), d.NewestNeighbors(0))
		}
	case "getRanking":
		x.add(x.c.GetRanking(ctx, "top", 1))
	case "getTotals":
		x.add(x.c.GetTotals(ctx))
	case "getMetricWindow":
		x.add(x.c.GetMetricWindow(ctx, x.vertex, x.window))
	case "getMetricPeriods":
		x.add(x.c.GetMetricPeriods(ctx, x.vertex, x.window))
	}
}

func (x *exerciser) queries(ctx context.Context, method string) {
	limits := client.SetLimits{Members: 1, MaxEdges: 1}

	switch method {
	case "traverse":
		step := client.Step{
			Edges:     client.ListKind{Type: "follow", Incoming: true, NeighborType: "user"},
			Order:     client.OldestFirst,
			Since:     x.time,
			Until:     x.time,
			Allow1970: true,
			Limit:     1,
		}
		t := client.Traversal{Start: x.vertex, Steps: []client.Step{step}, Depth: 1, Limit: 1, MaxEdges: 1}
		x.add(x.c.Traverse(ctx, t))

	case "combineLists":
		x.add(x.c.CombineLists(ctx, client.Intersect(x.list, x.list), "page", limits))

	case "countMembers":
		x.add(x.c.CountMembers(ctx, client.Intersect(x.list, x.list), "page", limits))

	case "members":
		x.add(first(x.c.Members(ctx, client.Difference(x.list, x.list))))

	case "intersectMany":
		other := x.list
		other.NeighborType = ""
		limits.IncludeCounts = true
		x.add(x.c.IntersectMany(ctx, x.list, other, []client.Vertex{x.vertex}, limits))

	case "watch":
		x.add(first(x.c.Watch(ctx, client.WatchQuery{ResumeToken: "resume"})))
		x.add(first(x.c.Watch(ctx, client.WatchQuery{
			FromOldest:    true,
			CompleteAfter: x.time,
			Heartbeat:     time.Second,
			UntilCaughtUp: true,
			Vertex:        x.vertex,
			Kinds:         []client.ChangeKind{client.EdgeAdded},
			EdgeTypes:     []string{"follow"},
			VertexTypes:   []string{"user"},
		})))
	}
}

func (x *exerciser) jobs(ctx context.Context, method string) {
	vertices := []client.Vertex{x.vertex, client.V("user", "bob"), client.V("user", "eve")}

	switch method {
	case "deleteVertex":
		x.add(x.c.DeleteVertex(ctx, x.vertex))
	case "hideVertex":
		x.add(x.c.HideVertex(ctx, x.vertex))
	case "unhideVertex":
		x.add(x.c.UnhideVertex(ctx, x.vertex))
	case "deleteVertices":
		x.add(x.c.DeleteVertices(ctx, vertices))
	case "hideVertices":
		x.add(x.c.HideVertices(ctx, vertices))
	case "unhideVertices":
		x.add(x.c.UnhideVertices(ctx, vertices))
	case "clearEdges":
		list := client.List{Vertex: x.vertex, Type: "follow", Incoming: true, Since: x.time, Until: x.time}
		x.add(x.c.ClearEdges(ctx, list))
	case "getVertexJobs":
		x.add(x.c.GetVertexJobs(ctx, vertices))
	case "getVertexJob":
		x.add(x.c.GetVertexJob(ctx, x.vertex))
		x.add(x.c.GetClearJob(ctx, x.list))
	case "listJobs":
		x.add(x.c.ListJobs(ctx))
	}
}

func (x *exerciser) counters(ctx context.Context, method string, counter client.Counter) {
	id := client.WithRequestID("id")
	switch method {
	case "incrBy":
		x.add(x.c.IncrBy(ctx, counter, 1, id, client.WithMin(1), client.WithMax(2), client.ExpireAt(x.time),
			client.WithQuota(x.quota), client.WithReceipt("receipt"), client.WithReceiptTTL(time.Hour),
			client.WithTime(x.time)))
	case "batchIncrBy":
		increment := client.Increment{
			Counter:    counter,
			Delta:      1,
			Min:        new(int64(1)),
			Max:        new(int64(2)),
			ExpireAt:   x.time,
			Quota:      x.quota,
			Receipt:    "receipt",
			ReceiptTTL: time.Hour,
			Time:       x.time,
		}
		x.add(x.c.BatchIncrBy(ctx, []client.Increment{increment}, id, client.AsImport()))
	case "getCounter":
		x.add(x.c.GetCounter(ctx, counter))
	case "getCounters":
		x.add(x.c.GetCounters(ctx, []client.Counter{counter}))
	case "getMetrics":
		x.add(x.c.GetMetrics(ctx, x.vertex, "views"))
	case "setCounter":
		x.add(x.c.SetCounter(ctx, counter, 1, x.time, id, client.AsImport()))
	case "deleteCounter":
		x.add(x.c.DeleteCounter(ctx, counter, id, client.AsImport()))
	}
}
