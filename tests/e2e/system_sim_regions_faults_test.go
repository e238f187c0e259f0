package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"sync"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/simtest"
)

// regionFault injects a fault, waits and ends the fault. It strikes some of the given nodes, which are all in one
// region, or their links to the other region.
type regionFault struct {
	name   string
	inject func(r *regionRun, rng *rand.Rand, nodes []*clusterNode)
}

// regionNodeFaults returns the faults that restart nodes. They must run on the test's goroutine.
func regionNodeFaults() []regionFault {
	kill := func(_ *regionRun, _ *rand.Rand, nodes []*clusterNode) { killNodes(nodes) }
	stop := func(_ *regionRun, _ *rand.Rand, nodes []*clusterNode) { nodes[0].stop() }
	cutPower := func(r *regionRun, rng *rand.Rand, nodes []*clusterNode) {
		r.cutPowerAtWrite(rng, 1+rng.Int63n(12), nodes)
	}
	restart := func(name string, count int, end func(*regionRun, *rand.Rand, []*clusterNode)) regionFault {
		return regionFault{name, func(r *regionRun, rng *rand.Rand, nodes []*clusterNode) {
			nodes = shuffledCopy(rng, nodes)[:min(count, len(nodes))]
			end(r, rng, nodes)
			sleepBetween(rng, 0, 2000)
			r.relaunch(nodes...)
		}}
	}

	const all = 100
	return []regionFault{
		restart("restart", 1, stop),
		restart("kill", 1, kill),
		restart("power cut", 1, cutPower),
		restart("kill of a region", all, kill),
		restart("power cut of a region", all, cutPower),
	}
}

func killNodes(nodes []*clusterNode) {
	for _, n := range nodes {
		n.kill()
	}
}

// relaunch starts stopped nodes. It does not wait, because they may become ready only after another fault has ended.
func (r *regionRun) relaunch(nodes ...*clusterNode) {
	for _, n := range nodes {
		info := n.daemon().info
		d := n.launch("--peer-addr", n.peer, "--grpc-addr", info["grpc"]).connect(info)

		n.mu.Lock()
		n.d, n.up = d, true
		n.mu.Unlock()
	}
}

// regionLinkFaults returns the faults of the network. Only one of them can be active at a time.
func regionLinkFaults() []regionFault {
	blocked := simtest.Link{Blocked: true}
	fault := func(name string, draw func(rng *rand.Rand) (out, in simtest.Link)) regionFault {
		return regionFault{name, func(r *regionRun, rng *rand.Rand, nodes []*clusterNode) {
			r.forEachLink(nodes, func(near, far *clusterNode) {
				if near.region() != far.region() {
					out, in := draw(rng)
					out.Delay += regionDelay
					in.Delay += regionDelay
					simulation.Network.SetLink(near.name, far.name, out)
					simulation.Network.SetLink(far.name, near.name, in)
				}
			})
			sleepBetween(rng, 500, 4000)
			r.healLinks()
		}}
	}

	return []regionFault{
		fault("cut link", func(*rand.Rand) (out, in simtest.Link) { return blocked, blocked }),
		fault("link that only sends", func(*rand.Rand) (out, in simtest.Link) { return out, blocked }),
		fault("link that only receives", func(*rand.Rand) (out, in simtest.Link) { return blocked, in }),
		fault("partly cut link", func(rng *rand.Rand) (out, in simtest.Link) {
			return simtest.Link{Blocked: rng.Intn(3) == 0}, simtest.Link{PortBlocked: rng.Intn(3) == 0}
		}),
		fault("slow link", func(rng *rand.Rand) (out, in simtest.Link) {
			delay := time.Duration(rng.Intn(800)) * time.Millisecond
			slow := simtest.Link{Delay: delay, Rate: drawFrom(rng, 0, 2_000, 20_000)}
			return slow, slow
		}),
		fault("lossy link", func(rng *rand.Rand) (out, in simtest.Link) {
			return simtest.Link{Loss: drawFrom(rng, 0.02, 0.2)}, simtest.Link{Loss: drawFrom(rng, 0.02, 0.2)}
		}),
		{"isolated node", func(r *regionRun, rng *rand.Rand, nodes []*clusterNode) {
			r.cluster.isolate(slices.Index(r.cluster.nodes, drawFrom(rng, nodes...)))
			sleepBetween(rng, 500, 4000)
			r.healLinks()
		}},
	}
}

// forEachLink calls f for each pair of one of the given nodes and another node of the cluster.
func (r *regionRun) forEachLink(nodes []*clusterNode, f func(near, far *clusterNode)) {
	for _, near := range nodes {
		for _, far := range r.cluster.nodes {
			if near != far {
				f(near, far)
			}
		}
	}
}

func (r *regionRun) healLinks() {
	r.cluster.proxy.heal()
	r.cluster.connectRegions()
}

// oneWrongClock is the only fault of a host that the primary region must tolerate.
func oneWrongClock() regionFault {
	return regionFault{"wrong clock", func(_ *regionRun, rng *rand.Rand, nodes []*clusterNode) {
		defer setWrongClocks(rng, drawFrom(rng, nodes...))()
		sleepBetween(rng, 1000, 4000)
	}}
}

// standbyHostFaults returns the faults of a standby's clocks and disks.
func standbyHostFaults() []regionFault {
	wrongClocks := func(_ *regionRun, rng *rand.Rand, nodes []*clusterNode) {
		defer setWrongClocks(rng, nodes...)()
		sleepBetween(rng, 1000, 4000)
	}
	fullDisks := func(r *regionRun, rng *rand.Rand, nodes []*clusterNode) {
		nodes = shuffledCopy(rng, nodes)[:1+rng.Intn(len(nodes))]
		setCapacity := func(text string) {
			for _, n := range nodes {
				_ = r.abortOn(setDiskCapacity(n, text))
			}
		}
		setCapacity("0")
		sleepBetween(rng, 2000, 5000)
		setCapacity(fmt.Sprint(1 << 40))
	}

	return []regionFault{oneWrongClock(), {"wrong clocks", wrongClocks}, {"full disks", fullDisks}}
}

// setDiskCapacity sets the size of a node's disk. It replaces the file atomically, because the node is reading it.
func setDiskCapacity(n *clusterNode, bytes string) error {
	path := n.dir + ".capacity"
	return cmp.Or(os.WriteFile(path+".new", []byte(bytes), 0o600), os.Rename(path+".new", path))
}

// setWrongClocks shifts the wall clocks of nodes by the same amount, and returns a function that corrects them.
func setWrongClocks(rng *rand.Rand, nodes ...*clusterNode) (correct func()) {
	set := func(offset time.Duration) {
		for _, n := range nodes {
			simulation.Machine(n.name).SetClockOffset(offset)
		}
	}

	set(drawFrom(rng, 10*time.Second, time.Hour, 365*24*time.Hour) * drawFrom[time.Duration](rng, -1, 1))
	return func() { set(0) }
}

// record counts a fault, and adds it to the history.
func (r *regionRun) record(name string) (end func()) {
	r.count(faultPrefix + name)
	return r.recordFault(name)
}

// inject injects a fault into a region.
func (r *regionRun) inject(f regionFault, rng *rand.Rand, region string) {
	role := "standby"
	if region == r.primary {
		role = "primary"
	}

	defer r.record(role + ": " + f.name)()
	f.inject(r, rng, r.cluster.nodesIn(region))
}

// injectFaults injects n groups of overlapping faults into the given regions. If isSettled is false, the standby
// may still have voters, and is spared the faults that only a standby must tolerate.
func (r *regionRun) injectFaults(n int, isSettled bool, regions ...string) {
	for ; n > 0 && r.ctx.Err() == nil; n-- {
		r.raiseLoad(300 * time.Millisecond)
		sleepBetween(r.rng, 0, 300)

		var others sync.WaitGroup
		start := func(region string, faults ...regionFault) {
			f, rng := drawFrom(r.rng, faults...), forkRand(r.rng)
			others.Go(func() { r.inject(f, rng, region) })
		}
		if r.rng.Intn(4) > 0 && len(r.cluster.nodesIn(r.standby)) > 0 {
			start(drawFrom(r.rng, regions...), regionLinkFaults()...)
		}
		if region := drawFrom(r.rng, regions...); region == r.standby && isSettled {
			start(region, standbyHostFaults()...)
		} else if r.rng.Intn(2) == 0 && len(r.cluster.nodesIn(region)) >= 3 {
			start(region, oneWrongClock())
		}

		for range 1 + r.rng.Intn(2) {
			r.inject(drawFrom(r.rng, regionNodeFaults()...), forkRand(r.rng), drawFrom(r.rng, regions...))
			sleepBetween(r.rng, 0, 1000)
		}
		others.Wait()
	}
}

// raiseLoad shortens the clients' pauses for a while, so that a fault finds requests in flight.
func (r *regionRun) raiseLoad(d time.Duration) {
	go func() {
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			select {
			case r.hurry <- struct{}{}:
			default:
			}
		}
	}()
}

// concurrently runs an operation in the background during f, and waits for both.
func (r *regionRun) concurrently(operation func(*rand.Rand) error, f func()) {
	var running sync.WaitGroup
	defer running.Wait()

	rng := forkRand(r.rng)
	running.Go(func() {
		sleepBetween(rng, 0, 1000)
		_ = r.abortOn(operation(rng))
	})
	f()
}

// maxRegionShards limits the splits of a seed, because each shard costs CPU time even while it is idle.
const maxRegionShards = 7

// splitOrChangeSchema repeats one of these operations until it has succeeded.
func (r *regionRun) splitOrChangeSchema(rng *rand.Rand) error {
	if r.shards < maxRegionShards && rng.Intn(3) == 0 {
		defer r.record("split")()
		r.shards++
		return r.split(rng)
	}

	defer r.record("schema change")()
	put := r.beginSchemaChange()
	return r.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
		return put(ctx, d)
	})
}

// beginSchemaChange adds an edge type to the model, and returns the call that adds it to the cluster.
func (r *regionRun) beginSchemaChange() nodeCall {
	acknowledge := r.edgeKinds.begin()
	yaml := r.edgeKinds.yaml()

	return func(ctx context.Context, d *daemon) error {
		resp, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: yaml})
		if err != nil {
			return err
		}
		if resp.GetPending() {
			return fmt.Errorf("%w: a shard has not confirmed the schema", errTransient)
		}

		acknowledge()
		return nil
	}
}
