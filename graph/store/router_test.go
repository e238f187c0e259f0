package store

import (
	"context"
	"errors"
	"fmt"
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

func TestDestroyedReplicaIsNotLeader(t *testing.T) {
	g := newWorld(t, true, nil).g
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
	w := newWorld(t, false, func(c *Config) { c.Shards, c.Retention = 1, graph.Retention{Entries: 1000} })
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
