package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/procfs"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// maxLoadPeriod limits the time over which load is averaged.
const maxLoadPeriod = 30 * time.Second

// nodeLoad describes a node during one measurement period.
type nodeLoad struct {
	cpu        catalog.CPU
	spareCores float64
	shards     map[uint32]*peerv1.ShardLoad
}

// loadMeter measures the load of this node and its replicas in the background.
type loadMeter struct{ latest atomic.Pointer[nodeLoad] }

// load returns the latest measurement, or the zero value if there is none yet.
func (m *loadMeter) load() nodeLoad {
	if l := m.latest.Load(); l != nil {
		return *l
	}
	return nodeLoad{}
}

func (m *loadMeter) run(ctx context.Context, shards Shards, period time.Duration) {
	before := readUsage(shards)
	// The first periods are short, because read replicas are not placed until the shards are measured.
	for d := min(time.Second, period); wait.Sleep(ctx, d) == nil; d = min(2*d, period) {
		after := readUsage(shards)
		m.latest.Store(new(loadBetween(before, after, usableCores())))
		before = after
	}
}

// nodeUsage holds the cumulative counters of a node at one time.
type nodeUsage struct {
	time   time.Time
	shards map[uint32]replica.Usage
	// These are CPU seconds. Both are 0 if they are unknown, as on a system without /proc.
	processCPU, machineIdle float64
}

func readUsage(shards Shards) nodeUsage {
	u := nodeUsage{shards: shards.Usage(), time: time.Now()}

	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return u
	}
	self, err := fs.Self()
	if err != nil {
		return u
	}

	process, processErr := self.Stat()
	if machine, err := fs.Stat(); err == nil && processErr == nil {
		u.processCPU = process.CPUTime()
		u.machineIdle = machine.CPUTotal.Idle + machine.CPUTotal.Iowait
	}
	return u
}

// loadBetween returns the load between two readings of a process that may use the given number of cores.
func loadBetween(before, after nodeUsage, cores float64) nodeLoad {
	load := nodeLoad{shards: map[uint32]*peerv1.ShardLoad{}}
	seconds := after.time.Sub(before.time).Seconds()
	if before.machineIdle > 0 {
		// The machine's idle time accounts for other processes. Each apply thread counts as a whole core
		// even while it waits for the disk.
		used := (after.processCPU - before.processCPU) / seconds
		idle := max(0, min(cores-used, (after.machineIdle-before.machineIdle)/seconds))
		load.cpu = catalog.CPU{Used: used, Idle: idle}
		load.spareCores = max(0, min(idle, cores-float64(len(after.shards))))
	}
	for id, u := range after.shards { // any order: fills a map
		if old, ok := before.shards[id]; ok && old.Descriptor == u.Descriptor {
			load.shards[id] = &peerv1.ShardLoad{
				Version:    u.Descriptor.Version,
				DiskBytes:  u.DiskBytes,
				LocalBytes: u.LocalBytes,
				Busy:       (u.ApplyTime - old.ApplyTime).Seconds() / seconds,
			}
		}
	}
	return load
}
