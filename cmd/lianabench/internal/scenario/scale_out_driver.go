package scenario

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/quota"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// A driver runs the servers and callers of one layout in a driverProcess. Its times are those of the slow clock.
type driver struct {
	config   *scaleOutConfig
	harness  *harness.Harness
	layout   *layout
	group    *quota.Group
	data     *workload.Mix // describes the whole store
	mix      *workload.Mix // generates the calls
	clusters []*target.Cluster
	pools    []*harness.Pool // one for each cluster
	members  []target.Member
	load     closedLoop
}

func (c *scaleOutConfig) runDriver(ctx context.Context, h *harness.Harness) (err error) {
	// The driver must survive the death of its parent to clean up.
	signal.Ignore(syscall.SIGPIPE)
	if _, err := awaitTurn(); err != nil {
		return err
	}
	if err := h.ConfigureLiana(c.settingsOf(c.drive)); err != nil {
		return err
	}

	d := &driver{config: c, harness: h}
	if d.layout, err = c.parseLayout(c.drive); err != nil {
		return err
	}
	for _, program := range []string{"/proc/self/exe", d.layout.options.Binary} {
		if err := quota.CheckProgram(program); err != nil {
			return err
		}
	}
	if d.group, err = quota.NewGroup(h.Dir); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		err = errors.Join(err, d.close())
	}()

	if err := d.start(ctx); err != nil {
		return fmt.Errorf("start %s: %w", c.drive, err)
	}
	if err := d.warmUp(ctx); err != nil {
		return fmt.Errorf("warm up %s: %w", c.drive, err)
	}
	if err := d.measure(ctx); err != nil {
		return fmt.Errorf("measure %s: %w", c.drive, err)
	}
	return nil
}

func (d *driver) close() error {
	err := errors.Join(d.group.Run(1), d.group.LiftCPULimits())
	d.load.stop()
	for _, cluster := range d.clusters {
		err = errors.Join(err, cluster.Stop())
	}
	return errors.Join(err, d.group.Close())
}

// start creates the workload, and starts the clusters on copies of a prepared store.
func (d *driver) start(ctx context.Context) error {
	shape := storeShapes()[d.layout.store]
	dataMix := d.config.mix
	if dataMix == "write" {
		dataMix = "app"
	}
	data, err := d.config.NewMix(dataMix, shape.users, shape.users*notesPerUser)
	if err != nil {
		return err
	}

	d.data = data
	d.mix = data.Active(shape.activeUsers, shape.activeUsers*notesPerUser)
	if d.config.mix == "write" {
		const writers = 10_000_000 // With so many users, almost every like is new.
		if d.mix, err = d.config.NewMix("write", writers, d.mix.Notes); err != nil {
			return err
		}
	}

	// At the real speed, the heartbeats of many more than twelve nodes would occupy the whole machine.
	if err := d.group.Run(max(1, d.layout.nodes/12)); err != nil {
		return err
	}

	// Each build writes its own store, because the baseline may be unable to open a newer one.
	dataset := datasetOf(data)
	if target.HasOption(d.config.drive, "baseline") {
		dataset.Name += "+baseline"
	}

	o := d.layout.options
	store, err := d.harness.PrepareCluster(ctx, d.layout.nodes, o, dataset)
	if err != nil {
		return err
	}

	// The nodes inherit this variable.
	if err := os.Setenv("GOMAXPROCS", "1"); err != nil {
		return err
	}
	if shape.limitMemory {
		o.OnStart = func(pid int) error { return d.group.LimitMemory(pid, o.MemoryMiB<<20*3/2) }
	}

	for range d.layout.clusters {
		dir, err := d.harness.CloneCluster(store, shape.limitMemory)
		if err != nil {
			return err
		}
		if err := d.startCluster(ctx, dir, o); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) startCluster(ctx context.Context, dir string, o target.LianaOptions) error {
	cluster, err := target.ResumeCluster(ctx, d.config.drive, dir, d.layout.nodes, o)
	if err != nil {
		return err
	}
	d.clusters = append(d.clusters, cluster)

	for range d.layout.gateways {
		if err := cluster.AddGateway(ctx); err != nil {
			return err
		}
	}

	// A client for about every three nodes keeps the frames of all layouts equally full.
	serving := d.layout.servingNodes()
	if err := cluster.SetClients(max(1, (serving+1)/3)); err != nil {
		return err
	}
	pool, err := harness.NewPool(ctx, cluster, d.mix, d.config.callers*serving, 0, 0)
	d.pools = append(d.pools, pool)
	return err
}

// warmUp fills the caches without quotas, and starts the load, which then runs until the last turn.
func (d *driver) warmUp(ctx context.Context) error {
	// These settings lower the CPU time that the load generator takes from the machine.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)

	// The servers already share the cores, so a clock at the real speed would expire entries and calls too early.
	if err := d.group.Run(d.config.slowdown); err != nil {
		return err
	}
	if err := d.fillCaches(ctx); err != nil {
		return err
	}

	// More calls than users would add little, and would make a small control as slow to warm as a large store.
	calls := min(d.config.warmupCalls, storeShapes()[d.layout.store].activeUsers)
	goal := d.load.calls.Load() + int64(calls*d.layout.servingNodes()*d.layout.clusters)
	for _, pool := range d.pools {
		d.load.start(ctx, pool.Workers, math.MaxInt)
	}
	for d.load.calls.Load()+d.load.errors.Load() < goal {
		if err := wait.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// fillCaches reads every active note and user once into Redis or, without Redis, into each storage node.
func (d *driver) fillCaches(ctx context.Context) error {
	if !isService(d.config.mix) {
		return nil
	}

	const callers = 32
	sweep, calls := d.mix.Sweep()
	for _, cluster := range d.clusters {
		servers := target.StorageNodes(cluster)
		if d.layout.options.Cached {
			servers = []target.Server{cluster}
		}

		// The client of a single node cannot route a page to another one.
		for _, s := range servers {
			pool, err := harness.NewPool(ctx, s, sweep, callers, 0, 0)
			if err != nil {
				return err
			}
			d.load.start(ctx, pool.Workers, calls/callers+1)
		}
	}

	d.load.running.Wait()
	return ctx.Err()
}

// endTurn freezes the layout, sends a rate to the parent, and waits for the next turn.
func (d *driver) endTurn(rate float64) error {
	if err := d.group.Freeze(); err != nil {
		return err
	}
	if _, err := endTurn(rate); err != nil {
		return err
	}
	return d.group.Run(d.config.slowdown)
}

// profile profiles every node if the flags ask for that. It follows the rounds, because the profiler's own CPU time
// would distort them.
func (d *driver) profile(ctx context.Context) (err error) {
	var pending []func() error
	for i, m := range d.members {
		if d.config.ProfileDir != "" && m.Role != target.RoleRedis {
			name := fmt.Sprintf("%s-%s-%s-%s-%d", d.config.mix, d.layout.store, d.config.drive, m.Role, i+1)
			load := measure.Load{Duration: d.config.profileTime}
			pending = append(pending, d.harness.StartProfile(ctx, name, m.Server, load))
		}
	}

	for _, finish := range pending {
		err = errors.Join(err, finish())
	}
	return err
}

// verify ends the load, and compares a sample of pages with the acknowledged writes.
func (d *driver) verify(ctx context.Context) error {
	if err := errors.Join(d.group.LiftCPULimits(), d.group.Run(2)); err != nil {
		return err
	}
	d.load.stop()

	// A failed write has an unknown outcome, and makes the run fail anyway.
	if !isService(d.config.mix) || d.load.errors.Load() > 0 {
		return nil
	}
	e := harness.Entry{Label: d.config.drive, Mix: d.data, Pool: d.pools[0]}
	return e.Verify(ctx)
}

// A closedLoop runs workers in the background. Unlike measure.Run, it needs no duration in advance, and keeps no
// histograms for its thousands of workers.
type closedLoop struct {
	calls      atomic.Int64 // those that have succeeded
	errors     atomic.Int64
	firstError string // may be read after stop
	stopping   atomic.Bool
	running    sync.WaitGroup
}

// start lets each worker make up to the given number of calls.
func (l *closedLoop) start(ctx context.Context, workers []measure.Worker, calls int) {
	for _, w := range workers {
		l.running.Go(func() {
			for i := 0; i < calls && !l.stopping.Load() && ctx.Err() == nil; i++ {
				w.Prepare()
				if _, err := w.Run(ctx); err == nil {
					l.calls.Add(1)
				} else if l.errors.Add(1) == 1 {
					l.firstError = err.Error()
				}
			}
		})
	}
}

// stop waits for the calls in progress, so that the outcome of every write is known.
func (l *closedLoop) stop() {
	l.stopping.Store(true)
	l.running.Wait()
}
