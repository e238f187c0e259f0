package rediscache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/cache/rediscache/internal/layouttest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// The simulator runs the real reader, tiers and feeder against models of Redis and storage. A seed
// decides whether each message is delayed, duplicated, or lost before or after it takes effect.
// Every read is checked against the history of storage.

// simFaults selects the faults to inject. The fields from countsWriters on are protocol bugs, which
// must cause violations.
type simFaults struct {
	lose, repeat  bool // lose or duplicate messages
	evict, flush  bool
	failover      bool // a Redis failover loses up to ten writes; the old master stays reachable
	split, trim   bool
	oldLeader     bool // a deposed leader keeps feeding Redis
	groupCommit   bool
	slowLoads     bool // loaded entries take long to reach the gateway
	feedPages     bool // edges have attributes, and clients also read whole pages at the same time
	sharedSlots   bool // each slot has two vertices
	tiedEdges     bool // writes only add and remove edges, which all have the same timestamp
	countsWriters bool // writers update counts entries directly
	unconfirmed   bool // a deposed leader responds to polls
	noPolls       bool // polls always return position 0
	hidesTrims    bool // a gateway is not told that a log was trimmed
	hidesSplits   bool // a gateway is not told that a shard has lost slots
	naiveFlights  bool // shared loads skip the position check
	entriesFirst  bool // the slot header is read after the entries
	naiveMemory   bool // the memory tier skips the position check
	oneGen        bool // a recreated slot header reuses the old nonce
	slotCursor    bool // the feeder trusts its in-memory position instead of the one in Redis
	redis         scriptBugs
	storage       cachetest.Bugs
}

// allFaults enables every fault that the protocol must tolerate.
func allFaults() simFaults {
	return simFaults{
		lose: true, repeat: true, evict: true, flush: true, failover: true, split: true, trim: true, oldLeader: true,
		groupCommit: true,
	}
}

const simBound = time.Second

// simNode is a Redis master with a lagging replica.
type simNode struct {
	master    *modelRedis
	history   []map[string]string // the last ten states, newest last
	oldMaster *modelRedis         // the master before the last failover
}

// message is a request or response in flight.
type message struct {
	from  string
	n     int
	steps []func()   // remaining work, one step per delivery
	done  chan error // nil if no caller is waiting
}

type sim struct {
	t        *testing.T
	r        *rand.Rand
	faults   simFaults
	m        *cachetest.Model
	nodes    []*simNode
	gateways []*gateway
	feeders  []*simFeeder
	old      *cachetest.Model // state of the deposed leader
	tokens   []graph.Token    // one per client session

	mu        sync.Mutex
	messages  []*message
	sent      int
	procs     sync.WaitGroup
	trace     []string
	violation error
}

type gateway struct {
	name     string
	tier     *Tier
	memory   *cache.MemoryTier
	follower *cache.LogFollower
	reader   *cachetest.Reader
	conn     *simConn
}

// resetLimits keeps earlier loads and failures from making the gateway bypass Redis. An earlier lookup may be waiting
// for its timer. That lookup takes the lock of the batcher before it uses the new values.
func (g *gateway) resetLimits() {
	g.tier.batcher.mu.Lock()
	defer g.tier.batcher.mu.Unlock()

	g.tier.rebuilds = cache.NewRebuildLimiter()
	g.tier.breakers = newReaderBreakers()
}

type simFeeder struct {
	f    *Feeder
	conn *simConn
	busy atomic.Bool
}

var errLost = errors.New("connection lost")

// call sends a message and waits for the response.
func (s *sim) call(ctx context.Context, from string, steps ...func()) error {
	done := make(chan error, 1)
	s.send(from, done, steps)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *sim) send(from string, done chan error, steps []func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent++
	s.messages = append(s.messages, &message{from, s.sent, steps, done})
}

// deliver advances a random message by one step. It returns false if none is in flight.
func (s *sim) deliver(reliable bool) bool {
	synctest.Wait()
	s.mu.Lock()
	slices.SortFunc(s.messages, func(a, b *message) int {
		if c := strings.Compare(a.from, b.from); c != 0 {
			return c
		}
		return cmp.Compare(a.n, b.n)
	})
	if len(s.messages) == 0 {
		s.mu.Unlock()
		return false
	}
	i := s.r.IntN(len(s.messages))
	m := s.messages[i]
	s.mu.Unlock()
	remove := func() {
		s.mu.Lock()
		s.messages = slices.DeleteFunc(s.messages, func(o *message) bool { return o == m })
		s.mu.Unlock()
	}
	respond := func(err error) {
		if m.done != nil {
			m.done <- err
		}
		remove()
	}
	switch {
	case s.faults.slowLoads && !reliable && len(m.steps) == 0 && strings.HasSuffix(m.from, " load") &&
		s.r.IntN(30) > 0:
	case s.faults.lose && !reliable && s.r.IntN(25) == 0:
		s.logf("%s: lost with %d steps to go", m.from, len(m.steps))
		respond(errLost)
	case len(m.steps) == 0:
		respond(nil)
	default:
		if s.faults.repeat && !reliable && s.r.IntN(25) == 0 {
			s.send(m.from+"'", nil, slices.Clone(m.steps))
		}
		step := m.steps[0]
		m.steps = m.steps[1:]
		step()
		if m.done == nil && len(m.steps) == 0 {
			remove()
		}
	}
	return true
}

func (s *sim) logf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trace = append(s.trace, fmt.Sprintf(format, args...))
}

func (s *sim) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.violation == nil {
		s.violation = err
	}
}

// simConn connects one process to the simulated Redis nodes.
type simConn struct {
	s             *sim
	name          string
	usesOldMaster []bool // indexed by node
}

func (c *simConn) serverFor(string) string { return "" }

func nodeOf(key string, n int) int {
	return int(layouttest.SlotOfKey(key)) % n
}

func (c *simConn) allowsCrossSlot() bool { return false }

func (c *simConn) do(ctx context.Context, calls []call) []reply {
	calls = slices.Clone(calls) // Calls may be delivered after the caller reuses its buffers.
	for i := range calls {
		calls[i].keys = slices.Clone(calls[i].keys)
	}
	out := make([]reply, len(calls))
	for i := range out {
		out[i].err = errLost
	}
	for n := range c.s.nodes {
		var steps []func()
		var indexes []int
		got := map[int]reply{}
		for i := range calls {
			if nodeOf(calls[i].keys[0], len(c.s.nodes)) != n {
				continue
			}
			indexes = append(indexes, i)
			entries := calls[i].keys[1:]
			if c.s.faults.entriesFirst && calls[i].script == scriptNone && len(entries) > 0 {
				var found reply
				steps = append(steps, func() { found = c.s.exec(c, n, &call{keys: entries}) }, func() {
					got[i] = reply{
						values: append(c.s.exec(c, n, &call{keys: calls[i].keys[:1]}).values, found.values...),
					}
				})
				continue
			}
			steps = append(steps, func() { got[i] = c.s.exec(c, n, &calls[i]) })
		}
		if len(steps) == 0 {
			continue
		}
		if err := c.s.call(ctx, fmt.Sprintf("%s redis%d", c.name, n), steps...); err != nil {
			continue
		}
		for _, i := range indexes {
			out[i] = got[i]
		}
	}
	return out
}

// exec executes a call on the server that c considers the master of node n.
func (s *sim) exec(c *simConn, n int, call *call) reply {
	node := s.nodes[n]
	r := node.master
	if c.usesOldMaster[n] && node.oldMaster != nil {
		r = node.oldMaster
	}
	if r == node.master && call.script != scriptNone {
		node.history = append(node.history, maps.Clone(r.keys))
		node.history = node.history[max(0, len(node.history)-10):]
	}
	rep := r.call(call)
	if call.script != scriptNone {
		s.logf("%s: %v %s %q -> %q", c.name, call.script, strings.Join(call.keys, " "), truncatedArgs(call), rep.values)
	}
	return rep
}

func truncatedArgs(c *call) []string {
	out := []string{}
	for _, a := range c.args {
		out = append(out, a[:min(len(a), 60)])
	}
	return out
}

// simStorage accesses the storage model through the simulated network.
type simStorage struct {
	s    *sim
	name string
}

func (st *simStorage) SlotOf(v graph.Vertex) graph.Slot { return st.s.m.SlotOf(v) }

func (st *simStorage) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	found := make([]cache.Entry, len(got))
	var err error
	from := fmt.Sprintf("%s slot %d load", st.name, reqs[0].Key.Slot) // The loads of a lookup start in any order.
	if e := st.s.call(ctx, from, func() { err = st.s.m.Load(ctx, reqs, found) }); e != nil {
		return e
	}
	copy(got, found)
	return err
}

func (st *simStorage) Read(
	ctx context.Context, opt cachetest.Options, qs []cachetest.Query, results []cachetest.Result,
) (graph.Token, error) {
	found := make([]cachetest.Result, len(results))
	var tok graph.Token
	var err error
	if e := st.s.call(ctx, st.name+" read", func() { tok, err = st.s.m.Read(ctx, opt, qs, found) }); e != nil {
		return tok, e
	}
	copy(results, found)
	return tok, err
}

func (st *simStorage) Poll(ctx context.Context, slots []graph.Slot, emit cache.PollFunc) error {
	at, heads := make([]graph.Position, len(slots)), make([]graph.Position, len(slots))
	err := st.s.call(ctx, st.name+" poll", func() {
		m := st.s.m
		if st.s.old != nil && st.s.faults.unconfirmed && st.s.r.IntN(2) == 0 {
			m = st.s.old
		}
		for i, slot := range slots {
			_ = m.Poll(ctx, []graph.Slot{slot}, func(_ graph.Slot, last, head graph.Position) {
				at[i], heads[i] = last, head
			})
			if st.s.faults.noPolls {
				at[i] = 0
			}
		}
	})
	if err != nil {
		return err
	}
	for i, slot := range slots {
		emit(slot, at[i], heads[i])
	}
	return nil
}

func (st *simStorage) Shards() graph.Owners {
	if st.s.faults.hidesSplits {
		return graph.Owners{{Shard: 1, Last: 2}}
	}
	return st.s.m.Shards()
}

func (st *simStorage) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	var b *changelog.Batch
	var readErr error
	err := st.s.call(ctx, fmt.Sprintf("%s log%d", st.name, req.Shard), func() {
		m := st.s.m
		if st.s.old != nil && req.After != graph.ChangesNow && st.s.r.IntN(3) == 0 {
			m = st.s.old // Any replica may serve the changes.
		}
		if st.s.old != nil && req.After == graph.ChangesNow && st.s.faults.unconfirmed && st.s.r.IntN(2) == 0 {
			m = st.s.old
		}
		b, readErr = m.ReadChanges(ctx, req)
	})
	if err != nil {
		return nil, err
	}
	if readErr != nil {
		return nil, readErr
	}

	if st.s.faults.noPolls && req.After == graph.ChangesNow {
		b.Through = 0
	}
	if st.s.faults.hidesTrims {
		b.Trimmed = 0
	}
	if st.s.faults.hidesSplits {
		b.Owners = st.Shards()
	}
	return b, nil
}

// newSim creates two gateways, a feeder, two Redis nodes and empty storage.
func newSim(t *testing.T, seed uint64, f simFaults) *sim {
	s := &sim{t: t, r: rand.New(rand.NewPCG(seed, 99)), faults: f, m: cachetest.NewModel(3)}
	s.m.RecordHistory, s.m.MaxNewestEdges, s.m.Bugs = true, 3, f.storage
	s.m.SharedPositions = seed%2 == 1
	for range 2 {
		n := &simNode{master: newModelRedis()}
		n.master.bugs = f.redis
		s.nodes = append(s.nodes, n)
	}
	for i := range 2 {
		g := &gateway{name: fmt.Sprintf("g%d", i)}
		g.conn = &simConn{s: s, name: g.name, usesOldMaster: make([]bool, len(s.nodes))}
		st := &simStorage{s, g.name}
		g.tier = newTier(TierConfig{
			Timeout: 10 * time.Second, LoadTimeout: 10 * time.Second,
			ShardOf: func(slot graph.Slot) uint32 { return uint32(slot / 2) },
		}, g.conn, cache.NewSingleFlight(st))

		// Only the second gateway has a memory tier.
		g.memory = cache.NewMemoryTier(g.tier, cache.NewTopK(16), storetest.NewCache(i<<20))
		g.follower = cache.NewLogFollower(st, simBound, i<<17)
		g.reader = cachetest.NewReader(st, s.upperTiers(g), g.follower)
		s.gateways = append(s.gateways, g)
	}
	s.tokens = make([]graph.Token, 3)
	s.addFeeder(s.m)
	return s
}

func (s *sim) upperTiers(g *gateway) cache.Source {
	if s.faults.naiveFlights {
		// Omit the memory tier, whose hits would usually hide the bug.
		return &naiveFlights{next: g.tier, inFlight: map[cache.Key]chan cache.Entry{}}
	}
	if s.faults.naiveMemory {
		return &naiveMemory{next: g.tier, copies: map[cache.Key]naiveCopy{}}
	}
	return g.memory
}

func (s *sim) addFeeder(log Log) {
	name := fmt.Sprintf("f%d", len(s.feeders))
	c := &simConn{s: s, name: name, usesOldMaster: make([]bool, len(s.nodes))}
	gens := rand.New(rand.NewPCG(s.r.Uint64(), 7)).Uint64
	if s.faults.oneGen {
		gens = func() uint64 { return 7 }
	}
	f := newFeeder(FeederConfig{
		Rand: gens, MaxListEdges: 3, MinListEdges: 1, IdleAdvanceInterval: 3 * time.Second,
	}, c, log)
	s.feeders = append(s.feeders, &simFeeder{f: f, conn: c})
}

// run executes random steps, lets the system settle and compares the cache with storage. It returns
// the first violation.
func (s *sim) run(steps int) error {
	ctx, stop := context.WithCancel(context.Background())
	defer s.procs.Wait()
	defer stop()
	for _, g := range s.gateways {
		defer g.tier.Close()
	}
	s.warm(ctx)
	for range steps {
		s.step(ctx)
		for n := s.r.IntN(12); n > 0 && s.deliver(false); n-- {
		}
		if s.r.IntN(3) == 0 {
			time.Sleep(time.Duration(s.r.IntN(200)) * time.Millisecond)
		}
		synctest.Wait()
		if s.violation != nil {
			return s.violation
		}
	}
	for range 3 { // Let the feeder and followers catch up without faults.
		synctest.Wait()
		for _, f := range s.feeders[:1] {
			s.feed(ctx, f)
		}
		for _, g := range s.gateways {
			s.poll(ctx, g)
		}
		for s.deliver(true) {
		}
		time.Sleep(2 * time.Second)
	}
	synctest.Wait()
	if s.violation != nil {
		return s.violation
	}
	return s.compare()
}

// warm creates the slot headers in Redis and makes every gateway poll every slot.
func (s *sim) warm(ctx context.Context) {
	for range 3 {
		synctest.Wait()
		for id := range uint64(3) {
			for _, g := range s.gateways {
				q := count(id)
				q.Slot = s.m.SlotOf(q.List.Vertex)
				s.spawn(func() {
					_, _ = g.reader.Read(ctx, cachetest.Options{}, []cachetest.Query{q}, make([]cachetest.Result, 1))
				})
			}
		}
		s.feed(ctx, s.feeders[0])
		for _, g := range s.gateways {
			s.poll(ctx, g)
		}
		for s.deliver(true) {
		}
	}
}

// step starts one random operation or fault.
func (s *sim) step(ctx context.Context) {
	synctest.Wait()
	switch n := s.r.IntN(20); {
	case n < 4:
		s.write(ctx)
	case n < 12:
		s.read(ctx)
	case n < 15:
		s.poll(ctx, s.gateways[s.r.IntN(len(s.gateways))])
	case n < 18:
		s.feed(ctx, s.feeders[s.r.IntN(len(s.feeders))])
	default:
		s.injectFault()
	}
}

func (s *sim) list() graph.ListKey {
	l := cachetest.Like(1)
	if s.r.IntN(3) == 0 {
		l = cachetest.Like(s.r.Uint64N(3))
	}
	if s.faults.sharedSlots && s.r.IntN(3) == 0 {
		l.Vertex.ID += 3
	}
	if s.r.IntN(5) == 0 {
		l.Dir = graph.In
	}
	return l
}

func (s *sim) write(ctx context.Context) {
	changes := s.randomChanges
	if s.faults.tiedEdges {
		changes = s.tiedChanges
	}

	l := s.list()
	cs := changes(l)
	if s.faults.feedPages {
		for i := range cs {
			cs[i] = cachetest.WithRandomAttributes(s.r, cs[i])
		}
		for range s.r.IntN(4) {
			cs = append(cs, cachetest.Set(l.Vertex, 1, cache.Field(s.r.IntN(1000))))
		}
	}

	applied := s.m.Apply(cs...)
	s.logf("write %+v", applied)
	if len(applied) == 0 {
		return
	}
	s.tokens[s.r.IntN(len(s.tokens))].Observe(applied[0].Slot, s.m.Last(applied[0].Slot))
	if s.faults.countsWriters {
		s.writeCounts(ctx, &applied[len(applied)-1])
	}
}

// randomChanges returns the changes of one commit to a list and its vertex.
func (s *sim) randomChanges(l graph.ListKey) []graph.Change {
	n := 1
	if s.faults.groupCommit {
		n += s.r.IntN(3)
	}

	var cs []graph.Change
	for range n {
		neighbor := s.r.Uint64N(6) + 1
		switch s.r.IntN(6) {
		case 0, 1, 2:
			cs = append(cs, cachetest.Add(l, neighbor, s.r.Int64N(4)))
		case 3:
			cs = append(cs, cachetest.Remove(l, neighbor))
		case 4:
			cs = append(cs, cachetest.Update(l, neighbor, s.r.Int64N(4)))
		default:
			cs = append(cs, cachetest.Set(l.Vertex, graph.Metric(s.r.IntN(2)), cache.Field(s.r.IntN(1000))))
		}
	}
	return cs
}

// tiedChanges removes one edge and adds two that share a timestamp. Lists thus outgrow their entries, and only the
// neighbor decides on which side of the cutoff an edge falls.
func (s *sim) tiedChanges(l graph.ListKey) []graph.Change {
	neighbor := func() uint64 { return s.r.Uint64N(6) + 1 }
	return []graph.Change{
		cachetest.Remove(l, neighbor()), cachetest.Add(l, neighbor(), 1), cachetest.Add(l, neighbor(), 1),
	}
}

// writeCounts injects a bug: a writer updates its field and the counts entry's position without going through
// the feeder.
func (s *sim) writeCounts(ctx context.Context, c *graph.Change) {
	if c.Kind != graph.CounterChanged {
		return
	}
	g := s.gateways[0]
	guess := layout.Nonce(g.tier.nonces[c.Slot].Load())
	key := cache.CountsKey(c.Slot, c.List.Vertex)
	s.send(g.name+" counts entry", nil, []func(){func() {
		r := s.nodes[nodeOf(layout.HeaderKey(0, c.Slot), len(s.nodes))].master
		name := layout.EntryKey(guess, &key)
		if v, ok := r.keys[name]; ok {
			if v, ok = r.apply(v, 'c', string(appendCountsOps(nil, c)), pushLimits{}); ok {
				r.keys[name] = v
			}
		}
	}})
}

func (s *sim) spawn(f func()) { s.procs.Go(f) }

func (s *sim) query() cachetest.Query {
	l := s.list()
	wantTime := s.r.IntN(2) != 0
	q := cachetest.Query{
		List: l, Slot: s.m.SlotOf(l.Vertex), Metric: graph.Metric(s.r.IntN(2)), Neighbor: s.r.Uint64N(6) + 1,
	}
	q.Kind = []cachetest.QueryKind{
		cachetest.HasEdge, cachetest.CountEdges, cachetest.ListPage, cachetest.ReadMetric,
	}[s.r.IntN(4)]
	if q.Kind == cachetest.HasEdge && wantTime && q.Neighbor%2 == 0 {
		q.Kind = cachetest.GetEdge // It reads the same entry.
	}
	q.Page = cache.PageQuery{Limit: 1 + s.r.IntN(4)}.AllTime()
	if q.Kind == cachetest.HasEdge || q.Kind == cachetest.GetEdge {
		q.List.Dir = graph.Out
	}
	return q
}

// read starts verified reads through a random gateway.
func (s *sim) read(ctx context.Context) {
	g := s.gateways[s.r.IntN(len(s.gateways))]
	g.resetLimits()
	s.startRead(ctx, g, s.query())

	// These pages share a lookup if the first read is waiting for Redis.
	if s.faults.feedPages && s.r.IntN(3) == 0 {
		for _, label := range []string{"a", "t"} {
			synctest.Wait()
			s.startRead(ctx, g, s.m.FeedPage(s.list(), label, 1, 2)...)
		}
	}
}

// startRead starts a verified read from a random session.
func (s *sim) startRead(ctx context.Context, g *gateway, qs ...cachetest.Query) {
	session := s.r.IntN(len(s.tokens) + 2)
	k := cachetest.Invocation{At: time.Now(), Bound: simBound}
	if session < len(s.tokens) {
		k.Token = s.tokens[session]
		k.Token.Seen = slices.Clone(k.Token.Seen)
	}

	s.spawn(func() {
		results := make([]cachetest.Result, len(qs))
		tok, err := g.reader.Read(ctx, cachetest.Options{Token: k.Token}, qs, results)
		if err != nil {
			return
		}
		s.logf("%s: %+v with %+v -> %+v with %+v", g.name, qs[0], k.Token, results[0], tok)

		// A page is not a snapshot, so its token may be newer than some of its rows.
		reached := &tok
		if len(qs) > 1 {
			reached = &k.Token
		}
		for i := range qs {
			k.Query = qs[i]
			if err := s.m.Check(&k, &results[i], reached); err != nil {
				s.fail(fmt.Errorf("%s: %w", g.name, err))
			}
		}

		if session < len(s.tokens) {
			s.see(session, tok)
		}
	})
}

func (s *sim) see(session int, tok graph.Token) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := &s.tokens[session]
	for _, p := range tok.Seen {
		t.Observe(p.Slot, p.Position)
	}
}

func (s *sim) poll(ctx context.Context, g *gateway) {
	s.spawn(func() { _ = g.follower.PollOnce(ctx) })
}

func (s *sim) feed(ctx context.Context, f *simFeeder) {
	if !f.busy.CompareAndSwap(false, true) {
		return
	}
	s.spawn(func() {
		if s.faults.slotCursor {
			f.keepCursor()
		}
		_ = f.f.Sync(ctx)
		f.busy.Store(false)
	})
}

// keepCursor injects a bug: the feeder assumes that Redis still has everything it pushed.
func (f *simFeeder) keepCursor() {
	for _, sh := range f.f.shards {
		for i := range sh.slots {
			if sl := &sh.slots[i]; sl.header.Nonce != 0 {
				sl.known, sl.checkedAt = true, time.Now().Add(time.Hour)
			}
		}
	}
}

func (s *sim) injectFault() {
	node := s.nodes[s.r.IntN(len(s.nodes))]
	switch n := s.r.IntN(9); {
	case n < 2 && s.faults.evict:
		if keys := slices.Sorted(maps.Keys(node.master.keys)); len(keys) > 0 {
			k := keys[s.r.IntN(len(keys))]
			s.logf("evict %s", k)
			delete(node.master.keys, k)
		}
	case n == 2 && s.faults.flush && s.r.IntN(3) == 0:
		s.logf("flush")
		clear(node.master.keys)
	case n == 3 && s.faults.failover && len(node.history) > 0:
		s.failover(node)
	case n == 4 && s.faults.split:
		at := graph.Slot(1 + s.r.IntN(2))
		s.logf("split at %d", at)
		s.m.Split(at)
	case n == 5 && s.faults.trim:
		s.logf("trim")
		s.m.Trim(s.r.Uint64N(5))
	case n == 6 && s.faults.oldLeader && len(s.feeders) < 3:
		s.logf("old leader")
		s.old = s.m.StaleLeader()
		s.addFeeder(s.old)
	}
}

// failover promotes a replica that lacks some recent writes. Some clients keep using the old
// master.
func (s *sim) failover(node *simNode) {
	n := slices.Index(s.nodes, node)
	lost := 1 + s.r.IntN(len(node.history))
	s.logf("failover of node %d loses %d writes", n, lost)
	node.oldMaster = node.master
	node.master = newModelRedis()
	node.master.bugs = s.faults.redis
	node.master.keys = maps.Clone(node.history[len(node.history)-lost])
	node.history = nil
	for _, g := range s.gateways {
		g.conn.usesOldMaster[n] = s.r.IntN(2) == 0
	}
	for _, f := range s.feeders {
		f.conn.usesOldMaster[n] = s.r.IntN(4) == 0
	}
}

// compare checks the readable entries in Redis against storage, which must be idle.
func (s *sim) compare() error {
	for _, node := range s.nodes {
		for slot := range graph.Slot(3) {
			last := s.m.Last(slot)
			v, ok := node.master.keys[layout.HeaderKey(0, slot)]
			if !ok {
				continue
			}
			p, err := layout.DecodeHeader([]byte(v))
			if err != nil {
				return err
			}
			for _, k := range s.keys(slot) {
				v, ok := node.master.keys[layout.EntryKey(p.Nonce, &k)]
				if !ok {
					continue
				}
				if err := s.compareEntry(&k, v, uint64(p.Applied), last); err != nil {
					return fmt.Errorf("final state of %v: %w", k, err)
				}
			}
		}
	}
	return nil
}

func (s *sim) keys(slot graph.Slot) (out []cache.Key) {
	for id := range uint64(6) {
		l := cachetest.Like(id)
		if s.m.SlotOf(l.Vertex) == slot {
			in := l
			in.Dir = graph.In
			out = append(out, cache.CountsKey(slot, l.Vertex), cache.NewestEdgesKey(slot, l),
				cache.NewestEdgesKey(slot, in),
				cache.BitmapKey(slot, l, 1))
		}
	}
	return out
}

func (s *sim) compareEntry(k *cache.Key, v string, h uint64, last graph.Position) error {
	e, err := layout.DecodeEntry(k.Kind, []byte(v))
	if err != nil {
		return err
	}
	if max(e.At, graph.Position(h)) < last {
		return nil // Readers would reject this entry as stale.
	}
	want := s.m.Entry(k)
	if k.Kind == cache.KindBitmap && want.IsZero() { // Storage omits bitmaps with too few edges.
		return nil
	}

	// Verify tolerates unknown fields, but this workload has none.
	if k.Kind == cache.KindCounts && !slices.Equal(cache.Counts(e.Data).Fields(), cache.Counts(want.Data).Fields()) {
		return fmt.Errorf("cached %x, storage %x", e.Data, want.Data)
	}
	return e.Verify(&want)
}

// simulate runs one seed with simulated time.
func simulate(t *testing.T, seed uint64, f simFaults, steps int) (s *sim, violation error) {
	clocktest.Run(t, func(t *testing.T) {
		s = newSim(t, seed, f)
		violation = s.run(steps)
	})
	return s, violation
}
