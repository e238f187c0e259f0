package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink/sinktest"
)

// repairFault is what interrupts the repair after a promotion.
type repairFault string

const (
	noRepairFault   repairFault = ""
	repairCrash     repairFault = "a crash"
	secondPromotion repairFault = "a second promotion"
)

// maxRepairStall limits a stall, because some calls of the clients wait for the repair.
const maxRepairStall = 45 * time.Second

// A repairStall stops the repair partway. An undisturbed repair is too short for most faults to hit it.
type repairStall struct {
	allowed atomic.Int64 // the number of commands that may still pass
	end     time.Time
}

// activeStall affects all simulated nodes.
var activeStall atomic.Pointer[repairStall]

// stallRepair lets a repair send the given number of commands to other nodes, and makes the later ones fail.
func stallRepair(commands int64) {
	s := &repairStall{end: time.Now().Add(maxRepairStall)}
	s.allowed.Store(commands)
	activeStall.Store(s)
}

// resumeRepair ends the stall, and reports whether the repair was still waiting for that.
func resumeRepair() (wasStalled bool) {
	s := activeStall.Swap(nil)
	return s != nil && s.allowed.Load() < 0 && time.Now().Before(s.end)
}

// isStalled reports whether a command to another node must fail.
func isStalled(cmd []byte) bool {
	const repairInverse, setStage, erase, correct = 0x40, 0x44, 0x45, 0x46 // See graph/internal/codec.
	s := activeStall.Load()
	return s != nil && time.Now().Before(s.end) &&
		slices.Contains([]byte{repairInverse, setStage, erase, correct}, cmd[0]) && s.allowed.Add(-1) < 0
}

// crashDuringRepair restarts nodes while the repair is stalled, or just after it has resumed.
func (r *regionRun) crashDuringRepair() {
	resume := sync.OnceFunc(func() {
		if resumeRepair() {
			r.count("crash during a repair")
		}
	})
	defer resume()

	if r.rng.Intn(2) == 0 {
		resume()
		sleepBetween(r.rng, 0, 1000)
	}
	r.inject(drawFrom(r.rng, regionNodeFaults()...), forkRand(r.rng), r.primary)
}

// background runs checks beside a round. The first error aborts the run.
type background struct {
	r       *regionRun
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (r *regionRun) newBackground() *background {
	b := &background{r: r}
	b.ctx, b.cancel = context.WithCancel(r.ctx)
	return b
}

func (b *background) start(check func(context.Context, *rand.Rand) error) {
	rng := forkRand(b.r.rng)
	b.running.Go(func() { _ = b.r.abortOn(check(b.ctx, rng)) })
}

func (b *background) stop() {
	b.cancel()
	b.running.Wait()
}

// watchHealth waits until a node reports that the cluster is healthy, or until ctx ends. No shard may need a repair
// then. It learns that from a backup, which shares no code with the status.
func (r *regionRun) watchHealth(ctx context.Context, rng *rand.Rand) error {
	for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
		d := r.drawNode(rng)
		if d == nil {
			continue
		}

		call, cancel := context.WithTimeout(ctx, time.Second)
		resp, _ := d.admin.GetStatus(call, &pb.GetStatusRequest{})
		cancel()
		if resp.GetHealth().GetState() != "healthy" {
			continue
		}

		r.logf("  node %s reports that the cluster is healthy", d.peer)
		r.count("backup after the first healthy status")
		b, err := r.takeBackup(rng)
		if err != nil {
			return err
		}
		if b.needsRepair {
			return fmt.Errorf("node %s reported %v while a shard needed a repair", d.peer, resp.GetHealth())
		}

		_, err = b.verifyAndRepair(r.ctx)
		return err
	}
	return nil
}

// fullRepairs returns the log lines of the repairs that the change logs were not enough for.
func (r *regionRun) fullRepairs() (lines []string) {
	for _, p := range r.cluster.launched {
		for line := range strings.Lines(p.stderr.String()) {
			if strings.Contains(line, "the repair needs a check of all data") {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// checkRepairMethod requires that a repair has checked all data only if it had to. before is the result of
// fullRepairs from before the outage.
func (r *regionRun) checkRepairMethod(o outage, before []string) error {
	lines := slices.DeleteFunc(r.fullRepairs(), func(line string) bool { return slices.Contains(before, line) })
	switch {
	case len(lines) == 0:
		r.count("repair from the change logs")
	case o.repair == secondPromotion:
		r.count("repair by a check, after a second promotion")
	case o.during == duringSplit:
		r.count("repair by a check, after a loss during a split")
	default:
		return fmt.Errorf("the change logs were not enough after a single promotion: %s", lines[0])
	}
	return nil
}

// resolveUncertainEdges removes from the model the visible, uncertain edges that are gone. The repair must have
// ended, and the clients must be stopped.
func (r *regionRun) resolveUncertainEdges(ctx context.Context, d *daemon) error {
	if err := checkIdle(ctx, d); err != nil {
		return err
	}

	byList := map[userEdge][]taggedEdge{}
	for _, e := range r.visibleEdges() {
		if r.uncertain[e.tag] {
			byList[e.userEdge] = append(byList[e.userEdge], e)
		}
	}

	for list, edges := range byList {
		linearizable := &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
		got, err := listAllEdges(ctx, d, list.dst, list.kind, pb.Direction_IN, linearizable)
		if err != nil {
			return err
		}

		for _, e := range edges {
			delete(r.uncertain, e.tag)
			if !slices.ContainsFunc(got, func(other *pb.Edge) bool { return edgeLineOf(other) == e.String() }) {
				r.forgetEdge(e)
			}
		}
	}
	return nil
}

func (r *regionRun) forgetEdge(e taggedEdge) {
	if e.dst.kind == stringVertexType {
		r.count("edge that a repair deleted with its string ID")
	}

	for _, n := range r.notes {
		n.edges = slices.DeleteFunc(n.edges, func(other taggedEdge) bool { return other == e })
	}
	for _, u := range r.users() {
		if u.vertexName == e.src {
			delete(u.state.edges, e.userEdge)
			u.reset(u.state)
		}
	}
}

// announcements tracks which edges the sink must publish as writes of the application. Its methods are safe for
// concurrent use.
type announcements struct {
	mu       sync.Mutex
	expected []string // tags
	received map[string]bool
}

// expect notes an acknowledged write.
func (a *announcements) expect(tag string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expected = append(a.expected, tag)
}

// forgive drops the expectations, because a lost region may not have published its last writes.
func (a *announcements) forgive() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expected = nil
}

func (a *announcements) receive(cause string, e sinktest.Edge) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if cause == "APPLICATION" {
		a.received[e.Properties["tag"]] = true
	}
}

func (a *announcements) check() error {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.expected = slices.DeleteFunc(a.expected, func(tag string) bool { return a.received[tag] })
	if len(a.expected) > 0 {
		return fmt.Errorf("the sink has not announced the edges %q", a.expected)
	}
	return nil
}

// checkPublished requires that the sink publishes without an operator, that it has announced each new edge, and that
// a consumer's copy equals the model.
func (r *regionRun) checkPublished(ctx context.Context, d *daemon) error {
	status, err := pb.NewSinkClient(d.conn).GetSinkStatus(ctx, &pb.GetSinkStatusRequest{})
	if err != nil {
		return err
	}
	for _, shard := range status.GetShards() {
		if health.SinkState(shard.GetState()) != health.SinkPublishing {
			return fmt.Errorf("the sink is not publishing: %v", shard)
		}
	}

	consumer := r.sink.first
	if err := r.abortOn(consumer.poll(r.ctx)); err != nil {
		return err
	}

	vertex := func(text string) *pb.Vertex {
		kind, id, _ := strings.Cut(text, ":")
		return &pb.Vertex{Type: kind, Id: id}
	}
	var edges []*pb.Edge
	for key, e := range consumer.Edges {
		edges = append(edges, &pb.Edge{
			Src:        vertex(key.Src),
			Type:       key.Type,
			Dst:        vertex(key.Dst),
			Properties: e.Properties,
			Labels:     e.Labels,
		})
	}

	want := r.visibleEdges()
	for name, value := range r.expectedCounters(want) {
		got := consumer.Counters[fmt.Sprintf("%v %s", name.vertex, name.metric)]
		err = errors.Join(err, checkOneOf(fmt.Sprint("the sink's copy of ", name), got, value))
	}
	return cmp.Or(consumer.Err(), checkEdgeLines("the sink's copy", edges, want), err, r.announced.check())
}
