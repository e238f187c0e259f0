package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

func vertex(text string) client.Vertex {
	vertexType, id, _ := strings.Cut(text, ":")
	return client.V(vertexType, id)
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }

// call performs an operation that has a deadline and one response.
func call(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	edge := client.E(vertex(req.Src), req.Type, vertex(req.Dst)).WithLabels(req.Labels...)
	edge.Properties, edge.Time = req.Properties, req.Time
	list := client.List{Vertex: vertex(req.Vertex), Type: req.Type, Incoming: req.In}
	counter := vertex(req.Vertex).Metric(req.Metric)

	switch req.Op {
	case "add":
		r, err := c.AddEdge(ctx, edge, writeOptions(req)...)
		return protocol.Response{Changed: r.Changed, Count: edgeCount(r), Quota: quotaStatus(r.Quota)}, err
	case "update":
		r, err := c.UpdateEdge(ctx, edge, writeOptions(req)...)
		return protocol.Response{Changed: r.Changed}, err
	case "delete":
		r, err := c.DeleteEdge(ctx, edge, writeOptions(req)...)
		return protocol.Response{Changed: r.Changed, Count: edgeCount(r)}, err
	case "toggle":
		r, err := c.ToggleEdge(ctx, edge, writeOptions(req)...)
		return protocol.Response{Exists: r.Created, Count: edgeCount(r), Quota: quotaStatus(r.Quota)}, err
	case "has":
		exists, err := c.HasEdge(ctx, edge)
		return protocol.Response{Exists: exists}, err
	case "count":
		n, err := c.CountEdges(ctx, list)
		return protocol.Response{Count: decimal(n)}, err
	case "series":
		return series(ctx, c, list, req)
	case "list":
		ids, err := neighborIDs(ctx, c, list, req.PageSize)
		return protocol.Response{IDs: ids}, err
	case "edges":
		return firstPage(ctx, c, list)
	case "exercise":
		dump, err := exercise(ctx, c, req.Method)
		return protocol.Response{Dump: dump}, err
	case "feed":
		return feed(ctx, c, req)
	case "mutate":
		return mutate(ctx, c, req)
	case "incr_batch":
		return incrBatch(ctx, c, req)
	case "incr":
		delta, err := strconv.ParseInt(req.Delta, 10, 64)
		if err != nil {
			return protocol.Response{}, err
		}
		r, err := c.IncrBy(ctx, counter, delta, writeOptions(req)...)
		return protocol.Response{Value: decimal(r.Value), Quota: quotaStatus(r.Quota)}, err
	case "get":
		value, err := c.GetCounter(ctx, counter)
		return protocol.Response{Value: decimal(value)}, err
	case "window":
		return sumWindow(ctx, c, req)
	case "feed_window":
		return feedWindow(ctx, c, req)
	case "totals":
		return totals(ctx, c)
	case "count_members":
		return countMembers(ctx, c, req)
	case "job":
		return runJob(ctx, c, req)
	case "clear":
		list.Since, list.Until = req.Since, req.Until
		if _, err := c.ClearEdges(ctx, list); err != nil {
			return protocol.Response{}, err
		}
		return protocol.Response{}, c.WaitForClear(ctx, list)
	}

	return protocol.Response{}, fmt.Errorf("unknown operation %q", req.Op)
}

func writeOptions(req protocol.Request) []client.WriteOption {
	var opts []client.WriteOption
	if req.ReturnCount {
		opts = append(opts, client.ReturnCount())
	}
	if req.AsImport {
		opts = append(opts, client.AsImport())
	}
	if req.Op == "incr" && !req.Time.IsZero() {
		opts = append(opts, client.WithTime(req.Time))
	}
	if len(req.UpdateMask) > 0 {
		opts = append(opts, client.WithUpdateMask(updateMask(req.Update)...))
	}
	if q := req.Quota; q != nil {
		opts = append(opts, client.WithQuota(client.Quota{
			Name:   q.Name,
			Limit:  q.Limit,
			Period: time.Duration(q.PeriodSeconds) * time.Second,
		}))
	}
	return opts
}

func updateMask(u protocol.Update) []client.EdgeField {
	fields := map[string]client.EdgeField{
		"TIME":       client.FieldTime,
		"PROPERTIES": client.FieldProperties,
		"LABELS":     client.FieldLabels,
		"EXPIRE_AT":  client.FieldExpireAt,
		"ALL_FIELDS": client.AllFields,
	}
	var mask []client.EdgeField
	for _, name := range u.UpdateMask {
		mask = append(mask, fields[name])
	}
	return mask
}

func quotaStatus(q *client.QuotaStatus) *protocol.QuotaStatus {
	if q == nil {
		return nil
	}
	return &protocol.QuotaStatus{Remaining: q.Remaining, ResetAt: q.ResetAt}
}

func edgeCount(r client.EdgeResult) string {
	if r.Count < 0 {
		return ""
	}
	return decimal(r.Count)
}

// neighborIDs reads a whole list. The client's iterator chooses its own page size, so a request with a page
// size uses ListEdges.
func firstPage(ctx context.Context, c *client.Client, list client.List) (protocol.Response, error) {
	edges, _, err := c.ListEdges(ctx, list, client.Page{})

	var resp protocol.Response
	for _, e := range edges {
		out := protocol.Edge{
			Src:        e.Src.Type + ":" + e.Src.ID,
			Type:       e.Type,
			Dst:        e.Dst.Type + ":" + e.Dst.ID,
			Time:       e.Time.UnixMicro(),
			Labels:     e.Labels,
			Properties: e.Properties,
		}
		if !e.ExpireAt.IsZero() {
			out.ExpireAt = e.ExpireAt.UnixMicro()
		}
		resp.Edges = append(resp.Edges, out)
	}
	return resp, err
}

func neighborIDs(ctx context.Context, c *client.Client, list client.List, pageSize int) ([]string, error) {
	var ids []string
	add := func(e client.Edge) {
		if list.Incoming {
			e.Dst = e.Src
		}
		ids = append(ids, e.Dst.ID)
	}

	if pageSize == 0 {
		for e, err := range c.Edges(ctx, list, client.NewestFirst) {
			if err != nil {
				return nil, err
			}
			add(e)
		}
		return ids, nil
	}

	for page := (client.Page{Size: pageSize}); ; {
		edges, next, err := c.ListEdges(ctx, list, page)
		for _, e := range edges {
			add(e)
		}

		if err != nil {
			return ids, err
		}
		if next == "" {
			return ids, nil
		}
		page.Token = next
	}
}

func feedVertices(req protocol.Request) (vertices []client.Vertex) {
	for _, id := range req.IDs {
		vertices = append(vertices, client.V(req.VertexType, id))
	}
	return vertices
}

func feed(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	rows, err := c.GetVertices(ctx, feedVertices(req), client.VertexQuery{
		Counts:      []client.ListKind{client.In(req.Type)},
		Metrics:     []string{req.Metric},
		Viewer:      vertex(req.Viewer),
		ViewerEdges: []string{req.Type},
	})

	var resp protocol.Response
	var exists []bool
	for _, row := range rows {
		resp.Counts = append(resp.Counts, decimal(row.Count(0)))
		resp.Metrics = append(resp.Metrics, decimal(row.Metric(0)))
		exists = append(exists, row.ViewerHas(0))
	}
	resp.Exists = exists
	return resp, err
}

func metricWindow(req protocol.Request) client.MetricWindow {
	last := time.Duration(req.LastSeconds) * time.Second
	return client.MetricWindow{Metric: req.Metric, Since: req.Since, Until: req.Until, Last: last}
}

func periodRange(r client.PeriodRange) *protocol.PeriodRange {
	return &protocol.PeriodRange{Since: r.Since, Until: r.Until, StepSeconds: int64(r.Step.Seconds())}
}

func sumWindow(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	get := c.GetMetricWindow
	if req.ByPeriod {
		get = c.GetMetricPeriods
	}

	sum, err := get(ctx, vertex(req.Vertex), metricWindow(req))
	resp := protocol.Response{Value: decimal(sum.Value), Range: periodRange(sum.Range)}
	for _, value := range sum.Periods {
		resp.Periods = append(resp.Periods, decimal(value))
	}
	return resp, err
}

func feedWindow(ctx context.Context, c *client.Client, req protocol.Request) (resp protocol.Response, err error) {
	query := client.VertexQuery{MetricWindows: []client.MetricWindow{metricWindow(req)}}
	rows, err := c.GetVertices(ctx, feedVertices(req), query)
	for _, row := range rows {
		sum := row.MetricWindow(0)
		resp.Metrics, resp.Range = append(resp.Metrics, decimal(sum.Value)), periodRange(sum.Range)
	}
	return resp, err
}

func totals(ctx context.Context, c *client.Client) (resp protocol.Response, err error) {
	all, err := c.GetTotals(ctx)
	for _, t := range all.Edges {
		resp.Counts = append(resp.Counts, fmt.Sprintf("%s %s %d", t.Type, t.DstType, t.Count))
	}
	for _, t := range all.Metrics {
		resp.Metrics = append(resp.Metrics, fmt.Sprintf("%s %s %d", t.VertexType, t.Metric, t.Sum))
	}
	return resp, err
}

func countMembers(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	combine := client.Intersect
	if req.Method == "difference" {
		combine = client.Difference
	}

	set := combine(vertex(req.Vertices[0]).Out(req.Type), vertex(req.Vertices[1]).Out(req.Type))
	n, err := c.CountMembers(ctx, set, req.Token, client.SetLimits{MaxEdges: req.MaxEdges})
	return protocol.Response{Value: decimal(n.Count), LimitReached: n.LimitReached, Token: n.Next}, err
}

func mutate(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	ops := map[string]client.Op{"add": client.Add, "delete": client.Delete, "update": client.Update}
	var mutations []client.Mutation
	for _, m := range req.Mutations {
		edge := client.E(vertex(m.Src), m.Type, vertex(m.Dst))
		edge.Properties, edge.Time = m.Properties, m.Time
		mutations = append(mutations, client.Mutation{Op: ops[m.Op], Edge: edge, UpdateMask: updateMask(m.Update)})
	}

	results, err := c.MutateEdges(ctx, mutations, writeOptions(req)...)
	return batchResponse(results, err, func(r client.MutationResult) bool { return r.Changed })
}

func incrBatch(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	delta, err := strconv.ParseInt(req.Delta, 10, 64)
	if err != nil {
		return protocol.Response{}, err
	}

	var increments []client.Increment
	for _, text := range req.Vertices {
		increments = append(increments, client.Increment{Counter: vertex(text).Metric(req.Metric), Delta: delta})
	}
	results, err := c.BatchIncrBy(ctx, increments)
	return batchResponse(results, err, func(r client.IncrResult) bool { return r.Changed })
}

func batchResponse[R any](results []R, err error, changed func(R) bool) (protocol.Response, error) {
	failed, partial := errors.AsType[*client.BatchError](err)
	if err != nil && !partial {
		return protocol.Response{}, err
	}

	var out []string
	for i, r := range results {
		switch {
		case partial && failed.Items[i] != nil:
			out = append(out, describe(failed.Items[i]).Reason)
		case changed(r):
			out = append(out, "CHANGED")
		default:
			out = append(out, "UNCHANGED")
		}
	}
	return protocol.Response{Results: out, Failed: partial}, nil
}

// runJob starts a job for a list and waits for it. It returns the rejected vertices.
func runJob(ctx context.Context, c *client.Client, req protocol.Request) (protocol.Response, error) {
	start := map[string]func(context.Context, []client.Vertex) (client.SetJob, error){
		"hide":   c.HideVertices,
		"unhide": c.UnhideVertices,
		"delete": c.DeleteVertices,
	}[req.Method]
	if start == nil {
		return protocol.Response{}, fmt.Errorf("unknown job %q", req.Method)
	}

	var vertices []client.Vertex
	for _, text := range req.Vertices {
		vertices = append(vertices, vertex(text))
	}
	job, err := start(ctx, vertices)
	partial := errors.As(err, new(*client.BatchError))
	if err != nil && !partial {
		return protocol.Response{}, err
	}
	if _, err := c.WaitForJobs(ctx, job.Unfinished); err != nil {
		return protocol.Response{}, err
	}

	var rejected []string
	for _, r := range job.Rejected {
		rejected = append(rejected, r.Vertex.String()+" "+r.Reason)
	}
	return protocol.Response{Results: rejected, Failed: partial}, nil
}

// watch reports changes until the watch fails.
func watch(ctx context.Context, c *client.Client, req protocol.Request, respond func(protocol.Response)) error {
	started := false
	for batch, err := range c.Watch(ctx, client.WatchQuery{EdgeTypes: []string{req.Type}, FromOldest: req.FromOldest}) {
		if err != nil {
			return err
		}

		if !started {
			started = true
			respond(protocol.Response{Started: true})
		}

		for _, change := range batch.Changes {
			respond(protocol.Response{Token: batch.Token, ResumeToken: batch.ResumeToken, Change: &protocol.Change{
				Kind:  change.Kind.String(),
				Cause: change.Cause.String(),
				Src:   change.Edge.Src.String(),
				Dst:   change.Edge.Dst.String(),
			}})
		}
	}

	return errors.New("the watch ended without an error")
}
