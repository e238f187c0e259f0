package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	usersPerRegionClient = 3
	sharedNotes          = 6
)

// regionClient is an application in one region. It makes one call at a time, with a writer ID and a session token.
type regionClient struct {
	r     *regionRun
	id    uint64
	home  string
	rng   *rand.Rand
	users []*modelUser
	// posts has the time at which each post's string ID was known to be stored, or zero.
	posts    map[vertexName]time.Time
	lastPost vertexName

	sequence uint64
	token    string

	// These fields change only while the client is stopped.
	nodes []*clusterNode
	limit time.Duration // if positive, the first attempt of each call must succeed within this time

	running sync.WaitGroup
	finish  context.CancelFunc // stops the client after its current step
	cancel  context.CancelFunc // stops it at once
}

func newRegionClient(r *regionRun, home string) *regionClient {
	r.clientIDs++
	c := &regionClient{
		r:     r,
		id:    r.clientIDs,
		home:  home,
		rng:   forkRand(r.rng),
		posts: map[vertexName]time.Time{},
	}
	for range usersPerRegionClient {
		c.users = append(c.users, newModelUser(uint64(r.rng.Int63n(1e12))))
	}
	for i, u := range c.users {
		u.friends = slices.Delete(slices.Clone(c.users), i, i+1)
	}
	return c
}

// start runs steps in the background. The client calls the nodes of its region, or all nodes if it has none.
func (c *regionClient) start(limit time.Duration) {
	c.limit = limit
	if c.nodes = c.r.cluster.nodesIn(c.home); len(c.nodes) == 0 {
		c.nodes = slices.Clone(c.r.cluster.nodes)
	}

	ctx, cancel := context.WithCancel(c.r.ctx)
	more, finish := context.WithCancel(ctx)
	c.cancel, c.finish = cancel, finish
	c.running.Go(func() {
		for more.Err() == nil {
			if err := c.step(ctx); err != nil && ctx.Err() == nil {
				c.r.abort(fmt.Errorf("client %d in %s: %w", c.id, c.home, err))
			}

			select {
			case <-time.After(time.Duration(c.rng.Intn(1200)) * time.Millisecond):
			case <-c.r.hurry:
			case <-more.Done():
			}
		}
	})
}

// abandon stops the client at once. The outcome of its current write stays unknown.
func (c *regionClient) abandon() {
	c.cancel()
	c.running.Wait()
}

// step makes a random write, and reads it back.
func (c *regionClient) step(ctx context.Context) error {
	u := drawFrom(c.rng, c.users...)
	if u.hasJob {
		if err := c.pollJob(ctx, u); err != nil {
			return err
		}
	}

	switch n := c.rng.Intn(24); {
	case u.hasJob:
		return c.increment(ctx, u)
	case u.state.hidden && n < 12:
		return c.write(ctx, u, &userWrite{kind: unhideWrite})
	case u.state.hidden || n < 4:
		return c.increment(ctx, u)
	case n < 5:
		if err := c.increment(ctx, u); err != nil {
			return err
		}
		return c.write(ctx, u, &userWrite{kind: hideWrite})
	}

	w := c.drawEdgeWrite(u)
	if err := c.write(ctx, u, w); err != nil || w.edge.isFollow() { // A token does not cover the friend's jobs.
		return err
	}
	return c.call(ctx, func(ctx context.Context, d *daemon) error { return c.checkEdgeWrite(ctx, d, u, w) })
}

func (c *regionClient) pollJob(ctx context.Context, u *modelUser) error {
	final := pb.VertexState_VERTEX_ACTIVE
	if u.state.hidden {
		final = pb.VertexState_VERTEX_HIDDEN
	}

	return c.call(ctx, func(ctx context.Context, d *daemon) error {
		job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: u.ref()})
		u.hasJob = job.GetState() != final
		return err
	})
}

func (c *regionClient) increment(ctx context.Context, u *modelUser) error {
	w := &userWrite{kind: incrementWrite, delta: 1 + c.rng.Int63n(1e6), time: c.drawTime()}
	if err := c.write(ctx, u, w); err != nil {
		return err
	}

	return c.call(ctx, func(ctx context.Context, d *daemon) error {
		visits, err := readMetric(ctx, d, u.vertexName, "visits", &pb.Consistency{Token: c.token})
		return cmp.Or(err, checkOneOf(fmt.Sprint("a token read of the visits of ", u), visits, u.state.visits))
	})
}

// drawTime returns 0, or a time whose period may have expired.
func (c *regionClient) drawTime() int64 {
	return drawFrom(c.rng, 0, time.Now().Add(-time.Duration(1+c.rng.Intn(30))*time.Hour).UnixMicro())
}

func (c *regionClient) drawEdgeWrite(u *modelUser) *userWrite {
	kinds := c.r.edgeKinds.kinds()
	w := &userWrite{kind: drawFrom(c.rng, upsertWrite, upsertWrite, deleteWrite)}
	w.edge.kind = drawFrom(c.rng, "like", "like", "like", "follow", kinds[len(kinds)-1], drawFrom(c.rng, kinds...))
	w.edge.dst = vertexName{"note", uint64(1 + c.rng.Intn(sharedNotes))}

	switch {
	case w.edge.isFollow():
		friend := drawFrom(c.rng, u.friends...)
		w.edge.dst = friend.vertexName
		if friend.hasJob || friend.state.hidden {
			w.kind = deleteWrite
		}
	case w.edge.kind == "like" && c.rng.Intn(2) == 0:
		wantsNewPost := w.kind == upsertWrite && c.rng.Intn(3) == 0
		if wantsNewPost || len(c.posts) == 0 {
			number := c.id*1e6 + uint64(len(c.posts))
			format := uint64(c.rng.Intn(len(stringIDFormats())))
			c.lastPost = vertexName{stringVertexType, number*clientIDRange + format}
			c.posts[c.lastPost] = time.Time{}
		}
		w.edge.dst = c.lastPost
	}

	if w.kind == upsertWrite {
		w.tag = fmt.Sprintf("%d/%d", c.id, c.sequence+1)
		if w.edge.kind == "like" {
			w.tag = withRandomLabel(c.rng, w.tag)
			w.time = c.drawTime()
		}
	}
	return w
}

// write adds a write to the history of a user, and sends it.
func (c *regionClient) write(ctx context.Context, u *modelUser, w *userWrite) error {
	c.sequence++
	w.writer, w.sequence, w.started = c.id, c.sequence, time.Now()
	w.duringJob = u.hasJob
	u.writes = append(u.writes, w)
	c.r.logf("  client %d in %s: %v: %v", c.id, c.home, u, w)

	if err := c.send(ctx, u, w, u.state.after(w)); err != nil {
		return err
	}

	w.acknowledged = time.Now()
	u.state = u.state.after(w)
	u.hasJob = u.hasJob || w.kind == hideWrite || w.kind == unhideWrite
	if stored, isPost := c.posts[w.edge.dst]; isPost && stored.IsZero() && w.kind == upsertWrite {
		c.posts[w.edge.dst] = w.acknowledged
	}
	if w.kind == upsertWrite {
		c.r.announced.expect(w.tag)
	}
	c.r.count("write")
	return nil
}

// send repeats a write until it is acknowledged. The user must then be in the state next.
func (c *regionClient) send(ctx context.Context, u *modelUser, w *userWrite, next userState) error {
	for first := time.Now(); ; time.Sleep(500 * time.Millisecond) {
		err := c.call(ctx, func(ctx context.Context, d *daemon) error { return c.attempt(ctx, d, u, w, next) })

		// A node may not know yet that a friend is visible again, and only a repair undoes a hide that was lost.
		// The writer remembers the rejection, so the retry is a new call.
		if !w.edge.isFollow() || !hasReason(err, "VERTEX_HIDDEN") || time.Since(first) > systemTimeout {
			return err
		}
		c.sequence++
		w.sequence = c.sequence
	}
}

func (c *regionClient) attempt(ctx context.Context, d *daemon, u *modelUser, w *userWrite, next userState) (err error) {
	writer := &pb.WriterCall{
		IdLow:     w.writer,
		Sequence:  w.sequence,
		AgeMillis: uint32(time.Since(w.started).Milliseconds()),
	}

	var resp interface{ GetToken() string }
	switch w.kind {
	case hideWrite:
		_, err = d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: u.ref(), Writer: writer})
	case unhideWrite:
		_, err = d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: u.ref(), Writer: writer})
	case upsertWrite:
		edge := &pb.Edge{Src: u.ref(), Type: w.edge.kind, Dst: w.edge.dst.ref(), Time: w.time}
		edge.Properties = map[string]string{"tag": w.tag}
		edge.Labels = labelsOf(w.tag)
		resp, err = d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge, Upsert: true, Writer: writer, Token: c.token})
	case deleteWrite:
		resp, err = d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{
			Src:    u.ref(),
			Type:   w.edge.kind,
			Dst:    w.edge.dst.ref(),
			Writer: writer,
			Token:  c.token,
		})
	case incrementWrite:
		var result *pb.IncrByResponse
		increment := &pb.Increment{Counter: u.counter(), Delta: w.delta, Time: w.time}
		result, err = d.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: increment, Writer: writer, Token: c.token})
		resp, err = result, cmp.Or(err, checkOneOf(fmt.Sprint("the visits of ", u), result.GetValue(), next.visits))
	}

	if err == nil && resp != nil {
		c.token = resp.GetToken()
	}
	return err
}

// checkEdgeWrite reads both directions of an edge with the session's token.
func (c *regionClient) checkEdgeWrite(ctx context.Context, d *daemon, u *modelUser, w *userWrite) error {
	consistency := &pb.Consistency{Token: c.token}
	outgoing, err := listAllEdges(ctx, d, u.vertexName, w.edge.kind, pb.Direction_OUT, consistency)
	if err != nil {
		return err
	}

	outgoing = slices.DeleteFunc(outgoing, func(e *pb.Edge) bool { return c.r.uncertain[e.GetProperties()["tag"]] })
	var want []taggedEdge
	for e, tag := range u.state.edges {
		if e.kind == w.edge.kind && !c.r.uncertain[tag] {
			want = append(want, taggedEdge{u.vertexName, e, tag})
		}
	}
	if err := checkEdgeLines(fmt.Sprint("a token read of ", u), outgoing, want); err != nil {
		return err
	}

	// The delete of a lost edge leaves its inverse to the repair.
	if w.kind == deleteWrite && c.r.mayNeedRepair.Load() {
		return nil
	}
	incoming, err := listAllEdges(ctx, d, w.edge.dst, w.edge.kind, pb.Direction_IN, consistency)
	if err != nil {
		return err
	}

	incoming = slices.DeleteFunc(incoming, func(e *pb.Edge) bool { return vertexOf(e.GetSrc()) != u.vertexName })
	want = nil
	if w.kind == upsertWrite {
		want = append(want, taggedEdge{u.vertexName, w.edge, w.tag})
	}
	if err := checkEdgeLines(fmt.Sprint("a token read of ", w.edge.dst), incoming, want); err != nil {
		return err
	}

	for _, e := range incoming {
		if span := w.timeSpan(); e.GetTime() < span.earliest || e.GetTime() > span.latest {
			return fmt.Errorf("the edge %s has the time %d, want %+v", edgeLineOf(e), e.GetTime(), span)
		}
	}
	return nil
}

// call repeats a request on the client's nodes until it returns no transient error.
func (c *regionClient) call(ctx context.Context, do nodeCall) error {
	for start := time.Now(); ctx.Err() == nil; time.Sleep(retryInterval + time.Since(start)/5) {
		n := drawFrom(c.rng, c.nodes...)
		d := c.r.daemonOf(n)
		if d == nil {
			continue
		}

		attempt, cancel := context.WithTimeout(ctx, cmp.Or(c.limit, 2*time.Second+time.Since(start)))
		err := do(attempt, d)
		cancel()
		if err == nil {
			return nil
		}
		c.r.logf("    client %d via %s: error %v", c.id, n.peer, err)

		// A node that is cut off from the catalog may not know a new edge type.
		lacksType := status.Code(err) == codes.InvalidArgument && strings.Contains(err.Error(), addedKindPrefix)
		switch {
		case !isTransient(err) && !lacksType:
			return err
		case c.limit > 0 && !lacksType:
			return fmt.Errorf("no call may fail now, but one to node %s did: %w", n.peer, err)
		case time.Since(start) > systemTimeout:
			return fmt.Errorf("still failing after %v: %w", systemTimeout, err)
		}
	}
	return ctx.Err()
}

// resolve checks what a promotion has left of the client's users, and continues from there. The client must be
// stopped. restored must be from before any later write. It returns the acknowledged writes that were lost.
func (c *regionClient) resolve(window lossWindow, restored *restoredData) (lost []*userWrite, _ error) {
	c.nodes, c.limit = slices.Clone(c.r.cluster.nodes), 0
	for post, stored := range c.posts {
		if !window.mustKeep(stored) {
			c.posts[post] = time.Time{}
		}
	}

	var cleanups []func() error
	for _, u := range c.users {
		got, prefixes, err := c.matchingPrefixes(u, window)
		if err != nil {
			return nil, err
		}
		if err := restored.checkUser(u, prefixes, c.mayLack); err != nil {
			return nil, err
		}

		newest, writes := prefixes[len(prefixes)-1], u.writes
		for _, w := range writes[newest.writes:] {
			if !w.acknowledged.IsZero() {
				lost = append(lost, w)
			}
		}
		u.reset(newest.userState)
		u.hasJob = true
		c.markLostPosts(u, got)
		cleanups = append(cleanups, func() error { return c.deleteUncertainFollows(u, prefixes) })

		if len(writes) > 0 {
			if err := c.retryIncrement(u, writes[len(writes)-1], newest.writes == len(writes)); err != nil {
				return nil, err
			}
		}
	}

	for _, cleanup := range cleanups {
		if err := cleanup(); err != nil {
			return nil, err
		}
	}
	return lost, nil
}

// mayLack reports whether a repair may delete an edge, because the string ID of its destination may be lost.
func (c *regionClient) mayLack(e userEdge, tag string) bool {
	stored, isPost := c.posts[e.dst]
	isNewPost := isPost && stored.IsZero()
	return isNewPost || c.r.uncertain[tag]
}

// markLostPosts marks the edges whose destination may have lost its string ID. The repair deletes such an edge,
// unless the ID is written again first.
func (c *regionClient) markLostPosts(u *modelUser, got observedUser) {
	for e, tag := range u.state.edges {
		switch {
		case !c.mayLack(e, tag) || c.r.uncertain[tag]:
		case got.destinations[tag] == e.dst:
			c.posts[e.dst] = time.Now()
		default:
			c.r.uncertain[tag] = true
		}
	}
}

// matchingPrefixes reads a user, and returns the states that the promotion may have left and that explain the result.
func (c *regionClient) matchingPrefixes(
	u *modelUser, window lossWindow,
) (got observedUser, matching []survivingPrefix, _ error) {
	kinds := c.r.edgeKinds.kinds()
	err := c.call(c.r.ctx, func(ctx context.Context, d *daemon) (err error) {
		got, err = u.observe(ctx, d, kinds)
		return err
	})
	if err != nil {
		return got, nil, fmt.Errorf("reading %v: %w", u, err)
	}

	allowed := u.survivingPrefixes(window)
	for _, p := range allowed {
		for e := range p.edges {
			if !slices.Contains(kinds, e.kind) { // The promotion has lost the edge type.
				delete(p.edges, e)
			}
		}
		if p.explains(got, c.mayLack) {
			matching = append(matching, p)
		}
	}

	if len(matching) == 0 {
		return got, nil, fmt.Errorf("%v has %+v; want %+v, followed by a prefix of %v",
			u, got, allowed[0].userState, u.writes[allowed[0].writes:allowed[len(allowed)-1].writes])
	}
	return got, matching, nil
}

// retryIncrement repeats w if it is an increment whose outcome is unknown. It must be applied exactly once.
func (c *regionClient) retryIncrement(u *modelUser, w *userWrite, wasApplied bool) error {
	if w.kind != incrementWrite || !w.acknowledged.IsZero() {
		return nil
	}

	next := u.state.clone()
	if wasApplied {
		c.r.count("retry of a write that survived a promotion")
	} else {
		next.apply(w)
	}
	err := c.send(c.r.ctx, u, w, next)
	if !wasApplied { // The time of the increment is known only now.
		next = u.state.after(w)
	}
	u.reset(next)
	return err
}

// deleteUncertainFollows deletes the follows on which the possible states of a user disagree. Reads cannot tell
// whether such an edge is hidden or absent.
func (c *regionClient) deleteUncertainFollows(u *modelUser, possible []survivingPrefix) error {
	for _, friend := range u.friends {
		e := userEdge{"follow", friend.vertexName}
		if !slices.ContainsFunc(possible, func(p survivingPrefix) bool { return p.edges[e] != u.state.edges[e] }) {
			continue
		}

		if err := c.write(c.r.ctx, u, &userWrite{kind: deleteWrite, edge: e}); err != nil {
			return err
		}
	}
	return nil
}
