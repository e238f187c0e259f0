package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// This file has the operations of a feed. Its pages show the same few vertices again and again, so that the nodes
// keep copies of their counts. Its writes change those counts.

const (
	// feedLength is the number of vertices of each type that a feed shows.
	feedLength = 20
	// pageTimeout limits the wait for one node's page, so that a fault does not keep a client from writing.
	pageTimeout = 200 * time.Millisecond
)

func feedWrites() []clientOp {
	return []clientOp{
		{"like or react in a feed", 8, (*systemClient).writeFeedEdge},
		{"view a vertex of a feed", 3, (*systemClient).viewFeedVertex},
		{"only read the feed", 3, func(*systemClient) error { return nil }},
	}
}

func feedReads() []clientOp {
	return []clientOp{
		{"read a feed page", 12, (*systemClient).readFeedPage},
		{"browse a feed", 1, (*systemClient).browseFeed},
	}
}

// drawFeed returns the vertices of a feed, which have either integer or string IDs.
func (c *systemClient) drawFeed() []vertexName {
	vertices := c.model.vertices(drawFrom(c.rng, "note", "note", stringVertexType))
	return vertices[:min(len(vertices), feedLength)]
}

// feedEdgeType returns the variant of an edge type that leads to v.
func (c *systemClient) feedEdgeType(name string, v vertexName) modelEdgeType {
	variants := c.model.schema.variants(name)
	return variants[slices.IndexFunc(variants, func(t modelEdgeType) bool { return t.to == v.kind })]
}

func (c *systemClient) writeFeedEdge() error {
	v := drawFrom(c.rng, c.drawFeed()...)
	e := c.feedEdgeType(drawFrom(c.rng, "like", "like", "react"), v).edge(c.drawID("user"), v.id)
	if !c.mayWrite(e) || c.model.isHidden(e) {
		return nil
	}

	op := pb.MutationOp_ADD
	if c.model.stored[e].exists() {
		op = pb.MutationOp_DELETE
	}
	return c.writeEdges(c.drawWrite([]edgeMutation{c.drawMutationOf(e, op)}), c.sendSingle)
}

func (c *systemClient) viewFeedVertex() error {
	views := slices.DeleteFunc(c.model.writableCounters(), func(n counterName) bool { return n.metric != "views" })
	n := drawFrom(c.rng, views...)
	if !c.mayWriteCounter(n) {
		return nil
	}

	in := &pb.Increment{Counter: n.ref(), Delta: 1}
	req := &pb.BatchIncrByRequest{RequestId: c.newWriteID(), Increments: []*pb.Increment{in}}
	c.logf("  %v", req)
	var resp *pb.BatchIncrByResponse
	_, err := c.write([]any{n}, func(ctx context.Context, d *daemon) (_ string, err error) {
		resp, err = c.sendIncrements(ctx, d, req)
		return resp.GetToken(), err
	})
	if err != nil {
		return err
	}
	return c.applyIncrement(n, in, resp.Results[0], resp.ErrorAt(0))
}

// browseFeed reads pages for longer than the staleness bound. They must then show all earlier writes.
func (c *systemClient) browseFeed() error {
	for end := time.Now().Add(staleness * 5 / 4); time.Now().Before(end); time.Sleep(staleness / 4) {
		if err := c.readFeedPage(); err != nil {
			return err
		}
	}
	return c.readFeedPage()
}

// readFeedPage reads a page from every node at once, and through the Go client. Only that client must get an answer.
func (c *systemClient) readFeedPage() error {
	if err := c.confirmInverses(); err != nil {
		return err
	}

	page := c.drawFeedPage()
	view := c.view(drawFrom(c.rng, pb.ReadLevel_MINIMIZE_LATENCY, pb.ReadLevel_AT_LEAST_AS_FRESH))
	c.logf("  %v {%v}", page, view.consistency)
	read := func(ctx context.Context, d *daemon) error {
		v := view
		v.cutoff = time.Now().Add(-staleness) // A fake clock needs no allowance for a busy machine.
		err := v.checkFeedPage(ctx, d, page)
		if err == nil {
			c.s.count("feed page")
		}
		return err
	}

	ctx, cancel := context.WithTimeout(c.s.ctx, pageTimeout)
	defer cancel()
	nodes := *c.s.nodes.Load()
	errs := make([]error, len(nodes))
	var reads sync.WaitGroup
	for i, n := range nodes {
		if d := c.s.daemonOf(n); d != nil {
			reads.Go(func() {
				if err := read(ctx, d); err != nil && !isTransient(err) {
					errs[i] = fmt.Errorf("node %s: %w", d.info["peer"], err)
				}
			})
		}
	}

	err := c.callVia("Go client", read)
	reads.Wait()
	return errors.Join(append(errs, err)...)
}

// confirmInverses looks for the edges of a feed whose last write, such as a hide, did not wait for the inverse. If a
// linearizable read shows that inverse, the staleness bound applies to it from now on.
func (c *systemClient) confirmInverses() error {
	var pending []modelEdge
	for _, v := range c.drawFeed() {
		for _, user := range c.model.ids["user"] {
			for _, name := range []string{"like", "react"} {
				e := c.feedEdgeType(name, v).edge(user, v.id)
				if c.model.visible[e].lacksOnlyLastInverse() {
					pending = append(pending, e)
				}
			}
		}
	}

	for _, e := range pending {
		l, k := e.lists()[1], e.lists()[1].selector()
		req := &pb.ListEdgesRequest{
			Vertex: l.vertex().ref(), Type: k.Type, Direction: k.Direction, PageSize: onePage,
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		}
		d := c.s.drawNode(c.rng)
		if d == nil {
			return nil
		}

		ctx, cancel := context.WithTimeout(c.s.ctx, pageTimeout)
		resp, err := d.graph.ListEdges(ctx, req)
		cancel()
		if isTransient(err) {
			return nil
		}
		if err != nil {
			return err
		}

		var got edgeValue
		for _, edge := range resp.GetEdges() {
			if vertexOf(edge.GetSrc()) == e.source() {
				got = edgeValueOf(edge)
			}
		}
		if h := c.model.visible[e]; got == h.latest() {
			c.logf("  the inverse of %v is stored", e)
			c.s.count("confirmed inverse")
			h[len(h)-1].inverseAcked = time.Now()
		}
	}
	return nil
}

// lacksOnlyLastInverse reports whether the last value is the only one that may not have reached the destination.
// Otherwise a read could not tell it from an older, equal value.
func (h revisions[V]) lacksOnlyLastInverse() bool {
	n := len(h)
	return n > 0 && h[n-1].inverseAcked.IsZero() && (n == 1 || !h[n-2].inverseAcked.IsZero())
}

// feedPage describes a request for the likes, reactions and views of vertices of one type.
type feedPage struct {
	viewer      vertexName
	vertices    []vertexName
	like, react modelEdgeType
	label       labelSet // if not empty, the page also counts the reactions with this label
	topLabels   uint32   // if positive, it also has this many of their most frequent labels
}

// drawFeedPage returns a page with all vertices of a feed or with a few, because tokens treat those differently. A
// short page includes the destination of the last write if it can.
func (c *systemClient) drawFeedPage() feedPage {
	vertices, last := shuffledCopy(c.rng, c.drawFeed()), c.drawRecentEdge()
	if c.rng.Intn(3) == 0 {
		i := max(0, slices.Index(vertices, last.destination()))
		vertices = vertices[max(0, i-c.rng.Intn(3)) : i+1]
	}

	page := feedPage{
		viewer:    vertexName{"user", c.drawID("user")},
		vertices:  vertices,
		like:      c.feedEdgeType("like", vertices[0]),
		react:     c.feedEdgeType("react", vertices[0]),
		topLabels: drawFrom[uint32](c.rng, 0, 0, 0, 3),
	}
	if last.source().kind == "user" {
		page.viewer = last.source()
	}
	if c.rng.Intn(3) == 0 {
		page.label = c.drawLabel(page.react)
	}
	return page
}

// checkFeedPage reads a page, and compares it with the model.
func (v modelView) checkFeedPage(ctx context.Context, d *daemon, page feedPage) error {
	reactions := modelList{kind: page.react, in: true}
	lists := []modelList{{kind: page.like, in: true}, reactions}
	if page.label != 0 {
		lists = append(lists, modelList{kind: page.react, in: true, label: page.label})
	}

	req := &pb.GetVerticesRequest{
		Viewer: page.viewer.ref(), ViewerEdges: []string{"like"}, Metrics: []string{"views"},
		Consistency: v.consistency,
	}
	for _, l := range lists {
		req.Counts = append(req.Counts, l.selector())
	}
	if page.topLabels > 0 {
		req.TopLabels = []*pb.ListTop{{List: reactions.selector(), Limit: page.topLabels}}
	}
	for _, vertex := range page.vertices {
		req.Vertices = req.Vertices.Append(vertex.ref())
	}

	resp, err := d.graph.GetVertices(ctx, req)
	if err != nil {
		return err
	}
	if !resp.Answers(req) {
		return fmt.Errorf("the response does not have the requested shape: %v", resp)
	}

	for i, vertex := range page.vertices {
		err = errors.Join(err, v.checkExists(page.like.edge(page.viewer.id, vertex.id), resp.ViewerEdges[0].Exists[i]))
		for j, l := range lists {
			l.id = vertex.id
			err = errors.Join(err, v.peers(l, nil).checkCount(l, uint64(resp.Counts[j].Values[i])))
		}
		if page.topLabels > 0 {
			reactions.id = vertex.id
			err = errors.Join(err, v.checkTopLabels(reactions, nil, page.topLabels, resp.TopLabels[0].At(i)))
		}

		name, views := counterName{vertex: vertex, metric: "views"}, []int64{}
		for _, value := range v.counterValues(name) {
			views = append(views, value.value)
		}
		err = errors.Join(err, checkOneOf(name, resp.Metrics[0].Values[i], views...))
	}
	return err
}
