package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// town is two nodes that share the shards of one store.
type town struct {
	nodes   [2]*world
	routers [2]*router.Router
	configs [2]router.Config
	// open are the graphs of the nodes once all are: one delivers until it is closed, which the
	// other may be before.
	open [2]atomic.Pointer[Store]
	// fail, where set, is the error of the next calls between the nodes.
	fail atomic.Pointer[func() error]
}

// link is the way from a node to the other.
type link struct {
	router.Service
	town *town
	to   int
}

func (tn *town) failure() error {
	if f := tn.fail.Load(); f != nil {
		return (*f)()
	}
	return nil
}

func (l link) Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error) {
	err := l.town.failure()
	if errors.Is(err, graph.ErrUnreachable) {
		return nil, "", err
	}
	res, token, done := l.Service.Mutate(ctx, ms, wait)
	if err != nil {
		return nil, "", err // the answer is lost
	}
	return res, token, done
}

func (l link) IncrPart(ctx context.Context, ins []graph.Increment, ordinals []uint32, id string) ([]graph.IncrResult, string, error) {
	res, token, done := l.Service.IncrPart(ctx, ins, ordinals, id)
	if err := l.town.failure(); err != nil {
		return nil, "", err
	}
	return res, token, done
}

func (l link) LastChanges(ctx context.Context, shard uint32, slots []graph.Slot, at []uint64) (uint64, error) {
	if err := l.town.failure(); err != nil {
		return 0, err
	}
	return l.Service.LastChanges(ctx, shard, slots, at)
}

// Deliver implements Remote.
func (l link) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	if err := l.town.failure(); err != nil {
		return nil, err
	}
	g := l.town.open[l.to].Load()
	if g == nil {
		return nil, fmt.Errorf("it is not open yet: %w", graph.ErrUnreachable)
	}
	return g.Deliver(ctx, to, delivery)
}

func newTown(t *testing.T, change ...func(node int, c *Config)) *town {
	tn := &town{}
	for i := range tn.nodes {
		tn.nodes[i] = newWorld(t, true, func(c *Config) {
			c.Replicas = []uint32{uint32(i), uint32(i + 2)}
			c.Remote = link{town: tn, to: 1 - i}
			for _, f := range change {
				f(i, c)
			}
		})
	}
	for i := range tn.routers {
		tn.open[i].Store(tn.nodes[i].g)
		other := tn.nodes[1-i]
		tn.configs[i] = router.Config{
			Local: tn.nodes[i].g, Self: tn.nodes[i].node.ID(), Timeout: time.Minute,
			Replicas: func(id uint32) []string { return []string{tn.nodes[id%2].node.ID()} },
			Service: func(node string) (router.Service, error) {
				if node != other.node.ID() {
					return nil, fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
				}
				return link{Service: other.g, town: tn, to: 1 - i}, nil
			},
		}
		tn.routers[i] = router.New(tn.configs[i])
	}
	return tn
}

func TestRoutersAnswerLikeTheModel(t *testing.T) {
	tn := newTown(t)
	ctx := context.Background()
	rng := rand.New(rand.NewSource(5))
	like, follow := tn.nodes[0].edgeType("like"), tn.nodes[0].edgeType("follow")
	m, last := graphtest.Model{}, ""
	for step := range 80 {
		r := tn.routers[step%2]
		ms := make([]graph.Mutation, 1+rng.Intn(30))
		want := make([]graph.Outcome, len(ms))
		for i := range ms {
			ms[i] = graphtest.RandomMutation(rng, []graph.EdgeType{like, follow})
			want[i] = m.Apply(ms[i])
		}
		res, token, err := r.Mutate(ctx, ms, graph.WaitBoth)
		graphtest.Must(t, err)
		for i := range res {
			if res[i].Outcome != want[i] || res[i].Err != nil {
				t.Fatalf("step %d, %+v: %+v, want %v", step, ms[i], res[i], want[i])
			}
		}
		last = token
		// The other router reads what was written, on both ends.
		ro := graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: last}
		compareTown(t, tn.routers[1-step%2], m, ms, ro)
	}
}

// compareTown reads the ends of mutations and compares them with the model.
func compareTown(t *testing.T, r *router.Router, m graphtest.Model, ms []graph.Mutation, ro graph.ReadOptions) {
	t.Helper()
	ctx := context.Background()
	var lists []graph.ListKey
	for _, mu := range ms {
		def, _ := r.Meta().Schema().EdgeTypeByID(mu.Type)
		lists = append(lists, def.ForwardList(mu.Src), def.InverseList(mu.Dst))
		exists := make([]bool, 1)
		_, err := r.HasEdges(ctx, ro, mu.Type, []uint64{mu.Src}, []uint64{mu.Dst}, exists)
		graphtest.Must(t, err)
		if _, want := m[graphtest.EdgeKey{Type: mu.Type, Src: mu.Src, Dst: mu.Dst}]; exists[0] != want {
			t.Fatalf("%+v: has is %v", mu, exists[0])
		}
	}
	counts := make([]uint64, len(lists))
	_, err := r.CountEdges(ctx, ro, lists, graph.AllTime(), counts)
	graphtest.Must(t, err)
	for i, l := range lists {
		want := m.List(l)
		page, err := r.ListEdges(ctx, ro, graph.ListQuery{List: l, Order: graph.OldestFirst, PageSize: 1000, Window: graph.AllTime()})
		graphtest.Must(t, err)
		if !graphtest.SameEdges(page.Edges, want) || counts[i] != uint64(len(want)) {
			t.Fatalf("list %v: %d edges, counted %d, want %d", l, len(page.Edges), counts[i], len(want))
		}
	}
}

// A call that did not reach the other node is made again; one whose answer was lost
// is not, where it was a write without a request id (RULES B5).
func TestRuleB5_OnlyWhatIsSafeIsMadeAgain(t *testing.T) {
	tn := newTown(t)
	ctx := context.Background()
	like := tn.nodes[0].edgeType("like")
	src := sourceOf(tn, 1)
	var calls atomic.Int64 // deliveries go the same way
	unreachable := func() error {
		if calls.Add(1) <= 3 {
			return fmt.Errorf("refused: %w", graph.ErrUnreachable)
		}
		return nil
	}
	tn.fail.Store(&unreachable)
	res, _, err := tn.routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: 1}}, graph.WaitForward)
	graphtest.Must(t, err)
	if res[0].Outcome != graph.Changed || calls.Load() < 4 {
		t.Fatalf("%+v after %d calls", res[0], calls.Load())
	}
	lost := func() error { return graph.ErrConnectionLost }
	tn.fail.Store(&lost)
	res, _, err = tn.routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: 2}}, graph.WaitForward)
	graphtest.Must(t, err)
	if res[0].Outcome != graph.Unknown {
		t.Fatalf("%+v, want an unknown outcome", res[0])
	}
}

func TestIncrementsWithARequestIDCountOnceOverNodes(t *testing.T) {
	tn := newTown(t)
	ctx := context.Background()
	var ins []graph.Increment
	for i := range 40 {
		ins = append(ins, graph.Increment{Counter: graph.CounterRef{Key: fmt.Sprint("k", i)}, Delta: 1})
	}
	var calls atomic.Int64
	flaky := func() error {
		if calls.Add(1) <= 2 {
			return graph.ErrConnectionLost
		}
		return nil
	}
	tn.fail.Store(&flaky)
	res, _, err := tn.routers[0].IncrBy(ctx, ins, "id-1")
	graphtest.Must(t, err)
	again, _, err := tn.routers[1].IncrBy(ctx, ins, "id-1")
	graphtest.Must(t, err)
	for i := range ins {
		if res[i].Err != nil || res[i].Value != 1 || again[i].Value != 1 || again[i].Err != nil {
			t.Fatalf("%d: %+v, repeated %+v", i, res[i], again[i])
		}
	}
	if calls.Load() < 3 {
		t.Fatal("no answer was lost")
	}
	// An answer is lost, and the next attempt refused: that does not say that nothing was changed.
	refused := func() error {
		if calls.Add(1) == 1 {
			return graph.ErrConnectionLost
		}
		return shard.ErrBusy
	}
	tn.fail.Store(&refused)
	for n := range 2 { // of counters on both nodes, and on the other alone
		calls.Store(0)
		some := ins
		for n == 1 && len(some) > 1 {
			if some = some[1:]; tn.nodes[0].g.ShardOf(some[0].Counter.Slot())%2 == 1 {
				some = some[:1]
			}
		}
		res, _, err := tn.routers[0].IncrBy(ctx, some, fmt.Sprint("id-2", n))
		for i := range res {
			if e := res[i].Err; e != nil && !graph.IsOutcomeUnknown(e) {
				t.Errorf("%d of %d: %v, want an unknown outcome", i, len(some), e)
			}
		}
		if err != nil && !graph.IsOutcomeUnknown(err) || calls.Load() < 2 {
			t.Errorf("%d counters: %v after %d calls", len(some), err, calls.Load())
		}
	}
}

// A shard without a leader is waited for, but no longer than the caller waits.
func TestACallWithoutALeaderEnds(t *testing.T) {
	tn := newTown(t)
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	var calls atomic.Int64
	gone := func() error {
		if calls.Add(1) == 5 {
			cancel()
		}
		return fmt.Errorf("refused: %w", graph.ErrUnreachable)
	}
	tn.fail.Store(&gone)
	_, _, err := tn.routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: tn.nodes[0].edgeType("like"), Src: sourceOf(tn, 1), Dst: 1}}, graph.WaitForward)
	if !errors.Is(err, graph.ErrUnreachable) {
		t.Fatalf("%v", err)
	}
	g := tn.nodes[0].g
	replica, err := g.cfg.Node.ReplicaOf(0)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.DestroyReplica(0, replica); err != nil {
		t.Fatal(err)
	}
	_, err = g.member(0)
	if !errors.Is(err, kv.ErrNotLeader) {
		t.Fatalf("%v", err)
	}
}

// sourceOf returns a user whose edges a node leads.
func sourceOf(tn *town, node int) uint64 {
	for id := uint64(1); ; id++ {
		if int(tn.nodes[0].g.ShardOf(graph.SlotOf(graph.Vertex{Type: 1, ID: id})))%2 == node {
			return id
		}
	}
}

// A replica that has not heard of its leader for longer than the bound answers nothing
// at the cheapest level, whoever asks it: routers ask whom they can reach.
func TestAReplicaThatIsTooOldRefusesCheapReads(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	graphtest.MustApply(t, m, 1, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	g := follower(t, m)
	founding := graph.InitialOwners(1)
	g.Metadata = graph.NewMetadata(77, founding, nil, time.Now)
	g.ObserveSchema(graph.DefaultSchema())
	g.cfg.Node = &shard.Node{}
	var exists [1]bool
	if _, err := g.HasEdges(t.Context(), graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, exists[:]); !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("answered %v, %v", exists, err)
	}
	if _, err := g.HasEdges(t.Context(), graph.ReadOptions{Level: graph.AtLeastAsFresh}, 1, []uint64{1}, []uint64{2}, exists[:]); err != nil || !exists[0] {
		t.Errorf("with a token: %v, %v", exists, err)
	}
}

// A read may have found its replica just before that was closed, as when it is moved away:
// another has the data.
func TestAReadOfAReplicaThatIsClosedIsMadeElsewhere(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	graphtest.MustApply(t, m, 1, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	g := follower(t, m)
	founding := graph.InitialOwners(1)
	g.Metadata = graph.NewMetadata(77, founding, nil, time.Now)
	g.ObserveSchema(graph.DefaultSchema())
	m.Close()
	var exists [1]bool
	if _, err := g.HasEdges(t.Context(), graph.ReadOptions{Level: graph.AtLeastAsFresh}, 1, []uint64{1}, []uint64{2}, exists[:]); !graph.CanRetryRead(err) {
		t.Errorf("answered %v, %v", exists, err)
	}
}

// RULES 8: a replica is sent the state of another while it is read: its rows vanish from the view.
// What was not found in it is no answer.
func TestRule8_AReadDuringAnInstallIsMadeElsewhere(t *testing.T) {
	w := newWorld(t, false, func(c *Config) { c.Shards = 1 })
	w.add(1, 1, 2, 1)
	graphtest.Must(t, w.state.Flush())
	m := w.g.members[0].Load().machine
	r, err := w.g.newReading(graph.ReadOptions{Level: graph.AtLeastAsFresh}, "")
	graphtest.Must(t, err)
	defer r.close()
	_, err = r.at(t.Context(), graph.SlotOf(graph.Vertex{Type: 1, ID: 1}))
	graphtest.Must(t, err)
	m.BeforeReplace()
	next, err := w.state.Replace(m.Parts())
	graphtest.Must(t, err)
	graphtest.Must(t, next.Commit(nil))
	def, _ := w.g.Schema().EdgeTypeByID(1)
	h := hasReader{r: r, def: def}
	is, err := h.has(t.Context(), 1, 2)
	if err == nil {
		_, err = r.end()
	}
	if !graph.CanRetryRead(err) {
		t.Errorf("answered %v, %v", is, err)
	}
	err = r.excerpts(t.Context(), []graph.FillRequest{{Kind: graph.FillNewest, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}, Edges: 10}}, make([]graph.Fill, 1))
	if !graph.CanRetryRead(err) {
		t.Errorf("a cache was answered: %v", err)
	}
}

// Nor are changes told past those that vanished: caches would take them for applied.
func TestRule8_ChangesDuringAnInstallAreReadAnew(t *testing.T) {
	w := newWorld(t, false, func(c *Config) { c.Shards, c.Retain = 1, graph.Retention{Entries: 1000} })
	w.add(1, 1, 2, 1)
	b, err := w.g.ChangeBounds(0)
	graphtest.Must(t, err)
	told := 0
	through, err := w.g.ReadChanges(t.Context(), 0, b.Floor, 100, func(*graph.Change) {
		told++
		w.g.members[0].Load().machine.BeforeReplace()
	})
	if told == 0 || through != b.Floor || !graph.CanRetryRead(err) {
		t.Errorf("%d changes, told up to %d: %v", told, through, err)
	}
}

// Edges without a time get it where their shard is led: a router whose clock is an hour
// ahead gives none that the others would refuse.
func TestAWrongClockOfTheRouterIsNobodysMistake(t *testing.T) {
	tn := newTown(t, func(node int, c *Config) {
		if node == 0 {
			c.Now = func() time.Time { return time.Now().Add(time.Hour) }
		}
	})
	like := tn.nodes[0].edgeType("like")
	for src := range uint64(16) { // over all shards
		res, _, err := tn.routers[0].Mutate(t.Context(), []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src + 1, Dst: 1}}, graph.WaitForward)
		graphtest.Must(t, err)
		if res[0].Outcome != graph.Changed {
			t.Errorf("edge of %d: %+v", src+1, res[0])
		}
	}
}
