package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func systemReads() []clientOp {
	return []clientOp{
		{"Graph.GetEdge", 1, (*systemClient).getEdge},
		{"Graph.HasEdge", 1, (*systemClient).hasEdge},
		{"Graph.HasEdges", 2, (*systemClient).hasEdges},
		{"Graph.CountEdges", 4, (*systemClient).countEdges},
		{"series of edge counts", 1, (*systemClient).countEdgesByPeriod},
		{"Graph.BatchCountEdges", 5, (*systemClient).batchCountEdges},
		{"Graph.GetVertices", 4, (*systemClient).getVertices},
		{"Graph.ListEdges", 3, (*systemClient).listEdges},
		{"timeline", 2, (*systemClient).listEdgesVia},
		{"Graph.CombineLists", 3, (*systemClient).combineLists},
		{"Graph.IntersectMany", 2, (*systemClient).intersectMany},
		{"Graph.Traverse", 2, (*systemClient).traverse},
		{"Graph.GetRanking", 1, (*systemClient).getRanking},
		{"Counters.Get", 1, (*systemClient).getCounter},
		{"Counters.BatchGet", 2, (*systemClient).batchGetCounters},
		{"periods of a metric", 2, (*systemClient).getPeriods},
		{"windows of a feed page", 1, (*systemClient).getMetricWindows},
		{"RESP read", 1, (*systemClient).readRESP},
	}
}

// onePage is a page size that exceeds the length of every list.
const onePage = 1000

// drawEdgeArgs returns the arguments of a read of e, some of which use the inverse name.
func (c *systemClient) drawEdgeArgs(e modelEdge) (src *pb.Vertex, name string, dst *pb.Vertex) {
	src, dst = c.drawEnds(e)
	if !e.kind.symmetric && c.rng.Intn(3) == 0 {
		return dst, e.kind.inverse(), src
	}
	return src, e.kind.name, dst
}

func (c *systemClient) getEdge() error {
	e := c.drawRecentEdge()
	src, name, dst := c.drawEdgeArgs(e)
	return c.read(e, func(ctx context.Context, d *daemon, v modelView) error {
		resp, err := d.graph.GetEdge(ctx,
			&pb.GetEdgeRequest{Src: src, Type: name, Dst: dst, Consistency: v.consistency})
		if err != nil && !hasReason(err, "EDGE_NOT_FOUND") {
			return err
		}
		return checkOneOf(e, edgeValueOf(resp.GetEdge()), v.edgeValues(e.lists()[0], e.destination(), nil)...)
	})
}

func (v modelView) checkExists(e modelEdge, got bool) error {
	var allowed []bool
	for _, value := range v.edgeValues(e.lists()[0], e.destination(), nil) {
		allowed = append(allowed, value.exists())
	}
	return checkOneOf(e, got, allowed...)
}

func (c *systemClient) hasEdge() error {
	e := c.drawRecentEdge()
	src, name, dst := c.drawEdgeArgs(e)
	return c.read(e, func(ctx context.Context, d *daemon, v modelView) error {
		resp, err := d.graph.HasEdge(ctx,
			&pb.HasEdgeRequest{Src: src, Type: name, Dst: dst, Consistency: v.consistency})
		return cmp.Or(err, v.checkExists(e, resp.GetExists()))
	})
}

func (c *systemClient) hasEdges() error {
	e, oneSource := c.drawRecentEdge(), c.rng.Intn(2) == 0
	req := &pb.HasEdgesRequest{Type: e.kind.name, DstType: e.kind.to}
	var edges []modelEdge
	for _, dst := range shuffledCopy(c.rng, c.model.vertices(e.kind.to)) {
		src := e.src
		if !oneSource && dst.id != e.dst {
			src = c.drawID(e.kind.from)
		}
		req.SrcIds = append(req.SrcIds, vertexName{e.kind.from, src}.publicID())
		req.DstIds, edges = append(req.DstIds, dst.publicID()), append(edges, e.kind.edge(src, dst.id))
	}
	if oneSource {
		req.SrcIds = req.SrcIds[:1]
	} else if !e.kind.symmetric && c.rng.Intn(2) == 0 {
		req = &pb.HasEdgesRequest{Type: e.kind.inverse(), SrcType: e.kind.to, SrcIds: req.DstIds, DstIds: req.SrcIds}
	}
	req.IncludeDetails = e.dst%2 == 0
	return c.read(e, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		resp, err := d.graph.HasEdges(ctx, req)
		details := resp.GetDetails()
		for i := 0; i < len(edges) && err == nil; i++ {
			e, exists := edges[i], resp.GetExists()[i]
			if err = v.checkExists(e, exists); err == nil && exists && req.IncludeDetails {
				err = checkOneOf(e, edgeValueOf(details[0]), v.edgeValues(e.lists()[0], e.destination(), nil)...)
				details = details[1:]
			}
		}
		return cmp.Or(err, checkOneOf(req, len(details), 0))
	})
}

func (c *systemClient) countEdges() error {
	l, w, top := c.drawLabeledList(), c.drawWindow(), uint32(0)
	if l.kind.labels != "" && l.label == 0 {
		top = drawFrom[uint32](c.rng, 1, 3, 100)
	}
	if l.kind.labels == "many" && w != nil { // The server rejects labels in a period.
		l.label, top = 0, 0
	}
	return c.read(l, func(ctx context.Context, d *daemon, v modelView) error {
		k := l.selector()
		resp, err := d.graph.CountEdges(ctx, &pb.CountEdgesRequest{
			Vertex: l.vertex().ref(), Type: k.Type, Direction: k.Direction, NeighborType: k.NeighborType,
			Label: k.Label, TopLabels: top, Window: w, Consistency: v.consistency,
		})
		if err == nil && top > 0 {
			err = v.checkTopLabels(l, w, top, resp.GetLabels())
		}
		return cmp.Or(err, v.peers(l, w).checkCount(l, resp.GetCount()))
	})
}

func (c *systemClient) batchCountEdges() error {
	lists, w := shuffledCopy(c.rng, c.model.listsLike(c.drawLabeledList())), c.drawWindow()
	if !lists[0].allowsWindow() {
		w = nil
	}
	return c.read(lists[0],
		func(ctx context.Context, d *daemon, v modelView) error { return v.checkCounts(ctx, d, lists, w) })
}

// checkCounts fetches the lengths of lists of one edge type and direction, and compares them with the model.
func (v modelView) checkCounts(ctx context.Context, d *daemon, lists []modelList, w *pb.Window) error {
	req := &pb.BatchCountEdgesRequest{Lists: []*pb.ListKind{lists[0].selector()}, Window: w, Consistency: v.consistency}
	for _, l := range lists {
		req.Vertices = req.Vertices.Append(l.vertex().ref())
	}
	if lists[0].id%2 == 0 && len(req.Vertices.Types) == 1 { // Exercise the form with one type per ID too.
		req.Vertices.Types = slices.Repeat(req.Vertices.Types, len(lists))
	}
	resp, err := d.graph.BatchCountEdges(ctx, req)
	for i := 0; i < len(lists) && err == nil; i++ {
		err = v.peers(lists[i], w).checkCount(lists[i], resp.GetCounts()[i])
	}
	return err
}

func (c *systemClient) listEdges() error {
	l, order, size := c.drawLabeledList(), pb.Order(c.rng.Intn(len(pb.Order_name))), drawFrom[int32](c.rng, 3, 10)
	w := c.drawWindow()
	if !l.allowsWindow() {
		w = nil
	}
	if order == pb.Order_ID_ASCENDING || order == pb.Order_ID_DESCENDING {
		w = nil
	}
	return c.read(l, func(ctx context.Context, d *daemon, v modelView) error {
		if !v.stable(l) {
			size = onePage
		}
		return v.checkList(ctx, d, l, &pb.ListEdgesRequest{
			Order: order, Window: w, PageSize: size, AllowPacked: size != 10,
		})
	})
}

// checkList reads all pages of a list with the options in req, and compares the edges with the model.
func (v modelView) checkList(ctx context.Context, d *daemon, l modelList, req *pb.ListEdgesRequest) error {
	k := l.selector()
	req.Vertex = l.vertex().ref()
	req.Type = k.Type
	req.Direction = k.Direction
	req.NeighborType = k.NeighborType
	req.Label = k.Label
	req.Consistency = v.consistency
	edges, err := readAllPages(func(page string) (*pb.ListEdgesResponse, error) {
		req.PageToken = page
		resp, err := d.graph.ListEdges(ctx, req)
		if !resp.Unpack(req.Vertex) {
			panic(fmt.Sprintf("the server has sent a malformed page for %v", req))
		}
		return resp, err
	})
	if err != nil {
		return err
	}
	var peers []vertexName
	var sortKeys []int64
	for _, e := range edges {
		owner, peer := vertexOf(e.GetSrc()), vertexOf(e.GetDst())
		if l.in {
			owner, peer = peer, owner
		}
		err = errors.Join(err, checkOneOf(e, owner, l.vertex()), checkOneOf(e, e.GetType(), l.kind.name))
		key := -e.GetTime()
		switch req.Order {
		case pb.Order_OLDEST_FIRST:
			key = e.GetTime()
		case pb.Order_ID_ASCENDING:
			key = int64(peer.id)
		case pb.Order_ID_DESCENDING:
			key = -int64(peer.id)
		}
		peers = append(peers, peer)
		byID := req.Order == pb.Order_ID_ASCENDING || req.Order == pb.Order_ID_DESCENDING
		if !byID || peer.kind != stringVertexType { // The order of string IDs is arbitrary.
			sortKeys = append(sortKeys, key)
		}
		err = errors.Join(err, checkOneOf(l.edge(peer), edgeValueOf(e), v.edgeValues(l, peer, req.Window)...))
	}
	if !slices.IsSorted(sortKeys) {
		return fmt.Errorf("%v is not in order %v: %v", l, req.Order, edges)
	}
	return errors.Join(err, v.peers(l, req.Window).check(l, peers))
}

// drawListPair returns two lists that have a peer type in common.
func (c *systemClient) drawListPair() (a, b modelList) {
	for b = c.drawList(); ; {
		a = drawFrom(c.rng, c.drawEdge().lists()...)
		if slices.Contains(c.model.schema.neighborTypes(b), c.model.schema.neighborTypes(a)[0]) {
			if !a.in {
				a.kind.to = drawFrom(c.rng, "", a.kind.to)
			}
			return a, b
		}
	}
}

func (l modelList) operand(w *pb.Window) *pb.EdgeList {
	k := l.selector()
	return &pb.EdgeList{
		Vertex: l.vertex().ref(), Type: k.Type, Direction: k.Direction, NeighborType: k.NeighborType, Window: w,
	}
}

func setMemberIDs(members []*pb.SetMember) (ids []vertexName) {
	for _, m := range members {
		ids = append(ids, vertexOf(&pb.Vertex{Type: m.GetType(), Id: m.GetId()}))
	}
	return ids
}

func (c *systemClient) combineLists() error {
	a, b := c.drawListPair()
	op, w := drawFrom(c.rng, "intersect", "difference", "union"), c.drawWindow()
	what := fmt.Sprintf("%s(%v, %v)", op, a, b)
	return c.read(what, func(ctx context.Context, d *daemon, v modelView) (err error) {
		size := int32(onePage)
		if v.stable(a, b) {
			size = 4
		}
		var got []vertexName
		var want idBounds
		var resp *pb.CombineListsResponse
		for page := ""; ; {
			switch op {
			case "intersect":
				want = v.peers(a, w).intersection(v.peers(b, nil))
				resp, err = d.graph.CombineLists(ctx, &pb.CombineListsRequest{
					Op: pb.SetOp_INTERSECTION, A: a.operand(w), B: b.operand(nil), PageSize: size, PageToken: page,
					Consistency: v.consistency,
				})
			case "difference":
				want = v.peers(a, nil).difference(v.peers(b, w))
				resp, err = d.graph.CombineLists(ctx, &pb.CombineListsRequest{
					Op: pb.SetOp_DIFFERENCE, A: a.operand(nil), B: b.operand(w), PageSize: size, PageToken: page,
					Consistency: v.consistency,
				})
			default:
				want = v.peers(a, nil).union(v.peers(b, nil))
				resp, err = d.graph.CombineLists(ctx, &pb.CombineListsRequest{
					Op: pb.SetOp_UNION, A: a.operand(nil), B: b.operand(nil), PageSize: size, PageToken: page,
					Consistency: v.consistency,
				})
			}
			got = append(got, setMemberIDs(resp.GetMembers())...)
			if page = resp.GetNextPageToken(); page == "" {
				return cmp.Or(err, want.check(what, got))
			}
		}
	})
}

func (c *systemClient) intersectMany() error {
	a, b := c.drawListPair()
	if !b.in {
		b.kind.to = "" // The request has no peer type for these lists.
	}
	lists := shuffledCopy(c.rng, c.model.listsLike(b))
	req := &pb.IntersectManyRequest{
		A: a.operand(nil), Type: b.selector().Type, Direction: b.selector().Direction, Window: c.drawWindow(),
		Limit: onePage, IncludeCounts: true,
	}
	for _, l := range lists {
		req.Vertices = req.Vertices.Append(l.vertex().ref())
	}
	return c.read(a, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		resp, err := d.graph.IntersectMany(ctx, req)
		first := v.peers(a, nil)
		for i := 0; i < len(lists) && err == nil; i++ {
			result := resp.GetResults()[i]
			err = errors.Join(
				first.intersection(v.peers(lists[i], req.Window)).check(lists[i], setMemberIDs(result.GetMembers())),
				checkOneOf(lists[i], result.GetCount(), int64(len(result.GetMembers()))),
			)
		}
		return err
	})
}

// traverse checks each depth of a traversal against the vertices returned for the previous depth.
func (c *systemClient) traverse() error {
	hops := []modelList{c.drawList()}
	for depth := 1 + c.rng.Intn(3); len(hops) < depth; {
		if l := c.drawList(); slices.Contains(c.model.schema.neighborTypes(hops[len(hops)-1]), l.vertex().kind) {
			hops = append(hops, l)
		}
	}
	start := hops[0].vertex()
	req := &pb.TraverseRequest{Start: start.ref()}
	for _, l := range hops {
		k := l.selector()
		req.Steps = append(req.Steps, &pb.Step{
			Type: k.Type, Direction: k.Direction, NeighborType: k.NeighborType, Window: c.drawWindow(),
		})
	}
	return c.read(hops, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		messages, err := receiveAll(d.graph.Traverse(ctx, req))
		byDepth := map[int][]vertexName{0: {start}}
		for _, m := range messages {
			for _, r := range m.GetVertices() {
				byDepth[int(r.GetDepth())] = append(byDepth[int(r.GetDepth())], vertexOf(r.GetVertex()))
			}
		}
		visited := []vertexName{start}
		for i, l := range hops {
			var want idBounds
			for _, from := range byDepth[i] {
				want = want.union(v.neighborsAt(from, l, req.Steps[i].Window))
			}
			err = cmp.Or(err,
				want.difference(idBounds{visited, visited}).check(fmt.Sprint("depth ", i+1), byDepth[i+1]))
			visited = append(visited, byDepth[i+1]...)
		}
		return err
	})
}

// getVertices reads a feed page with vertices of all types.
func (c *systemClient) getVertices() error {
	e, n, lists := c.drawRecentEdge(), c.drawRecentCounter(), []modelList{c.drawLabeledList(), c.drawLabeledList()}
	vertices := shuffledCopy(c.rng, c.model.vertices("user", "note", "post"))[:c.rng.Intn(20)]
	vertices = append(vertices, e.destination(), lists[0].vertex(), lists[1].vertex())
	req := &pb.GetVerticesRequest{
		Counts: []*pb.ListKind{lists[0].selector(), lists[1].selector()},
		Viewer: e.source().ref(), ViewerEdges: []string{e.kind.name}, IncludeDetails: c.rng.Intn(2) == 0,
	}
	labeled := lists[0]
	labeled.label = 0
	if labeled.kind.labels != "" {
		req.TopLabels = []*pb.ListTop{{List: labeled.selector(), Limit: drawFrom[uint32](c.rng, 1, 3, 100)}}
	}
	if c.rng.Intn(2) == 0 {
		req.NewestNeighbors = []*pb.ListTop{{List: req.Counts[1], Limit: drawFrom[uint32](c.rng, 1, 3, 20)}}
	}
	if n.key == "" {
		vertices, req.Metrics = append(vertices, n.vertex), []string{n.metric}
	}
	for _, vertex := range vertices {
		req.Vertices = req.Vertices.Append(vertex.ref())
	}
	return c.read(req, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		resp, err := d.graph.GetVertices(ctx, req)
		if err == nil {
			err = checkOneOf("the response has the requested shape", resp.Answers(req), true)
		}
		for i := 0; i < len(vertices) && err == nil; i++ {
			vertex := vertices[i]
			own := e.lists()[0].edge(vertex)
			err = v.checkExists(own, resp.ViewerEdges[0].Exists[i])
			if req.IncludeDetails {
				var edge *pb.EdgeDetails
				if resp.ViewerEdges[0].Exists[i] {
					edge = resp.ViewerEdges[0].DetailsByRow()[i]
				}
				allowed := v.edgeValues(own.lists()[0], own.destination(), nil)
				err = errors.Join(err, checkOneOf(own, edgeValueOf(edge), allowed...))
			}
			for j, l := range lists {
				count := uint64(resp.Counts[j].Values[i])
				err = errors.Join(err, v.neighborsAt(vertex, l, nil).checkCount([]any{vertex, req.Counts[j]}, count))
			}
			for j, top := range req.TopLabels {
				got := resp.TopLabels[j].At(i)
				if l, ok := labeled.at(vertex); ok {
					err = errors.Join(err, v.checkTopLabels(l, nil, top.Limit, got))
				} else {
					err = errors.Join(err, checkOneOf([]any{vertex, top}, got.String(), ""))
				}
			}
			for j, top := range req.NewestNeighbors {
				got := resp.NewestNeighbors[j].Values[i]
				if l, ok := lists[1].at(vertex); ok {
					err = errors.Join(err, v.checkNewestNeighbors(l, top.Limit, got))
				} else {
					err = errors.Join(err, checkOneOf([]any{vertex, top}, got.String(), ""))
				}
			}
			for j, metric := range req.Metrics {
				name, values := counterName{vertex: vertex, metric: metric}, []int64{}
				for _, value := range v.counterValues(name) {
					values = append(values, value.value)
				}
				err = errors.Join(err, checkOneOf(name, resp.Metrics[j].Values[i], values...))
			}
		}
		return err
	})
}

func counterValueOf(c *pb.Counter) counterValue {
	return counterValue{exists: c.GetExists(), value: c.GetValue(), expireAt: c.GetExpireAt()}
}

// drawRecentCounter returns a random counter, preferring those that the session wrote.
func (c *systemClient) drawRecentCounter() counterName {
	names := shuffledCopy(c.rng, c.model.writableCounters())
	return names[max(0, slices.IndexFunc(names, func(n counterName) bool { return c.covered[n] }))]
}

func (c *systemClient) getCounter() error {
	n := c.drawRecentCounter()
	return c.read(n, func(ctx context.Context, d *daemon, v modelView) error {
		req := &pb.GetCounterRequest{Counter: n.ref(), Consistency: v.consistency}
		if n.key == "" {
			req.Counter.Metric, req.Metrics = "", []string{n.metric}
		}
		resp, err := d.counters.Get(ctx, req)
		if err != nil {
			return err
		}
		return checkOneOf(n, counterValueOf(resp.GetCounters()[0]), v.counterValues(n)...)
	})
}

func (c *systemClient) batchGetCounters() error {
	names := shuffledCopy(c.rng, c.model.writableCounters())
	return c.read("all counters", func(ctx context.Context, d *daemon, v modelView) error {
		_, err := v.checkCounters(ctx, d, names)
		return err
	})
}

func (v modelView) readCounters(ctx context.Context, d *daemon, names []counterName) ([]*pb.Counter, error) {
	req := &pb.BatchGetCountersRequest{Consistency: v.consistency}
	for _, n := range names {
		req.Counters = append(req.Counters, n.ref())
	}
	resp, err := d.counters.BatchGet(ctx, req)
	return resp.GetCounters(), cmp.Or(err, checkOneOf("number of counters", len(resp.GetCounters()), len(names)))
}

func (v modelView) checkCounters(ctx context.Context, d *daemon, names []counterName) ([]*pb.Counter, error) {
	got, err := v.readCounters(ctx, d, names)
	for i := 0; i < len(names) && err == nil; i++ {
		err = checkOneOf(names[i], counterValueOf(got[i]), v.counterValues(names[i])...)
	}
	return got, err
}

func (c *systemClient) readRESP() error {
	n, v := c.drawRecentCounter(), c.view(pb.ReadLevel_AT_LEAST_AS_FRESH)
	commands := [][]string{respCommandOn(n, "GET")}
	if token := v.consistency.GetToken(); token != "" {
		commands = slices.Insert(commands, 0, []string{"LIANA.TOKEN", token})
	}
	var allowed []string
	for _, value := range v.counterValues(n) {
		text := ""
		if value.exists {
			text = fmt.Sprint(value.value)
		}
		allowed = append(allowed, text)
	}
	c.logf("  %v", commands)
	return c.call(func(ctx context.Context, d *daemon) error {
		replies, err := respCommands(ctx, d, commands...)
		if err != nil {
			return err
		}
		return checkOneOf(n, replies[len(replies)-1].text, allowed...)
	})
}
