package soak

import (
	"context"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// sampleTimeout limits the requests for one sample.
const sampleTimeout = 20 * time.Second

// callStats collects the results of calls. It is safe for concurrent use.
type callStats struct {
	mu         sync.Mutex
	latencies  *hdrhistogram.Histogram
	errors     int64
	firstError string
}

func (c *callStats) observe(latency time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	measure.RecordLatency(c.latencies, latency)
	if err == nil {
		return
	}
	if c.errors == 0 {
		c.firstError = err.Error()
	}
	c.errors++
}

// take returns the results since the last call.
func (c *callStats) take() (s report.SoakSample, succeeded int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s = report.SoakSample{
		Errors:     c.errors,
		FirstError: c.firstError,
		P50:        measure.Micros(c.latencies, 50),
		P99:        measure.Micros(c.latencies, 99),
		Max:        measure.Micros(c.latencies, 100),
	}
	succeeded = c.latencies.TotalCount() - c.errors
	c.latencies.Reset()
	c.errors = 0
	c.firstError = ""
	return s, succeeded
}

// counters holds the totals of a process since it started.
type counters struct {
	cpu           time.Duration
	hits, lookups float64 // in the cache
	faults        float64 // see nodeMetrics
	repaired      float64 // faults that scrubs have repaired
}

// A monitor takes the samples of a run. It logs and omits a value that it cannot read, because nodes are
// expected to be down at times.
type monitor struct {
	deployment  *target.Deployment
	logf        func(format string, args ...any)
	calls       callStats
	succeeded   int64 // calls in all samples
	start, last time.Time
	counters    map[int]counters // by PID, including killed processes
	otherCPU    time.Duration    // at the last sample; see otherLoad
	scrubs      []scrub          // the last one that had ended at each sample, without repetitions
}

func newMonitor(ctx context.Context, d *target.Deployment, logf func(string, ...any)) *monitor {
	m := &monitor{deployment: d, logf: logf, counters: map[int]counters{}}
	m.calls.latencies = measure.NewHistogram()
	m.sampleProcesses(ctx, time.Second) // This keeps the work of the setup out of the first sample.
	m.otherLoad(time.Second)
	m.start = time.Now()
	m.last = m.start
	return m
}

// sample ends the current interval.
func (m *monitor) sample(ctx context.Context) report.SoakSample {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	now := time.Now()
	elapsed := now.Sub(m.last)
	m.last = now
	s, succeeded := m.calls.take()
	m.succeeded += succeeded
	s.End = now.Sub(m.start).Seconds()
	s.Rate = float64(succeeded) / elapsed.Seconds()

	before := m.total()
	s.Processes = m.sampleProcesses(ctx, elapsed)
	s.OtherLoad = m.otherLoad(elapsed)
	after := m.total()
	if lookups := after.lookups - before.lookups; lookups > 0 {
		s.CacheHitRate = new((after.hits - before.hits) / lookups)
	}
	s.SinkLag = m.sinkLag(ctx)
	m.sampleScrub(ctx)

	health, err := readHealth(ctx, m.deployment.Client())
	if err != nil {
		m.logf("cannot read the cluster's health: %v", err)
		s.Health = "unknown"
		return s
	}
	s.Health = health.GetState()
	for _, p := range health.GetProblems() {
		m.logf("health problem %s: %s", p.GetCondition(), p.GetMessage())
	}
	if end := health.GetRecoverable().GetEndTime(); end != 0 {
		s.ArchiveLag = new(time.Since(time.Unix(end, 0)).Seconds())
	}
	s.StandbyLag = standbyLag(health)
	return s
}

// standbyLag returns the lag of the standby region in seconds, or nil if that region is not ready.
func standbyLag(health *lianav1.Health) *float64 {
	standbys := health.GetStandbys()
	if len(standbys) != 1 || !standbys[0].GetReady() {
		return nil
	}
	return standbys[0].LagSeconds
}

// otherLoad returns the share of the machine's CPU time that other programs have used since the last call.
func (m *monitor) otherLoad(elapsed time.Duration) float64 {
	used, cores, err := measure.MachineCPU()
	if err != nil {
		m.logf("cannot read the machine's CPU time: %v", err)
		return 0
	}

	before := m.otherCPU
	m.otherCPU = used - m.total().cpu - measure.SelfCPU()
	return max((m.otherCPU-before).Seconds()/elapsed.Seconds()/float64(cores), 0)
}

// total adds up the counters of all processes that have been sampled.
func (m *monitor) total() (sum counters) {
	for _, c := range m.counters {
		sum.cpu += c.cpu
		sum.hits += c.hits
		sum.lookups += c.lookups
		sum.faults += c.faults
		sum.repaired += c.repaired
	}
	return sum
}

func (m *monitor) sampleProcesses(ctx context.Context, elapsed time.Duration) (samples []report.ProcessSample) {
	for _, c := range m.deployment.Components() {
		usage := measure.UsageOf(c.PID)
		files, tables, err := measure.OpenFiles(c.PID)
		if err != nil || usage.Resident == 0 {
			continue // The process is down.
		}

		totals := m.counters[c.PID]
		p := report.ProcessSample{
			Name:       c.Name,
			Resident:   usage.Resident,
			OpenFiles:  files,
			OpenTables: tables,
			Cores:      (usage.CPU - totals.cpu).Seconds() / elapsed.Seconds(),
		}
		totals.cpu = usage.CPU

		if c.Dir != "" {
			if p.Disk, err = target.DirBytes(c.Dir); err != nil {
				m.logf("%v", err)
			}
		}
		if c.Node != nil {
			if err := nodeMetrics(ctx, c, &p, &totals); err != nil {
				m.logf("cannot read the metrics of %s: %v", c.Name, err)
			}
		}

		m.counters[c.PID] = totals
		samples = append(samples, p)
	}
	return samples
}

// nodeMetrics fills in the values that only a node reports. Its faults are those that it has handled by
// itself, which the final checks would therefore miss.
func nodeMetrics(ctx context.Context, node target.Component, p *report.ProcessSample, c *counters) error {
	metrics, err := target.ReadMetrics(ctx, node.Node)
	if err != nil {
		return err
	}
	v, err := metrics.Sums([]string{"go_memstats_heap_alloc_bytes ", "go_goroutines "})
	if err != nil {
		return err
	}
	p.Heap = uint64(v[0])
	p.Goroutines = int(v[1])

	names := []string{"liana_grpc_panics_total"}
	if !node.IsGateway {
		v, err := metrics.Sums([]string{"liana_scrub_repaired_total"})
		if err != nil {
			return err
		}
		c.repaired = v[0]
		names = append(names, "liana_shard_inverse_mismatches_total")
	}

	if node.Name != target.Standby { // The standby has no cache.
		v, err := metrics.Sums([]string{
			`liana_cache_hits_total{tier="copies"}`,
			`liana_cache_hits_total{tier="reader"}`,
			"liana_cache_storage_reads_total",
		})
		if err != nil {
			return err
		}
		c.hits = v[0] + v[1]
		c.lookups = c.hits + v[2]
		names = append(names, "liana_cache_audit_mismatches_total")
	}

	faults, err := metrics.Sums(names)
	if err != nil {
		return err
	}
	c.faults = 0
	for _, n := range faults {
		c.faults += n
	}
	return nil
}

// sinkLag returns the largest lag of any shard in seconds, or nil if it is unknown.
func (m *monitor) sinkLag(ctx context.Context) *float64 {
	shards, err := m.deployment.SinkStatus(ctx)
	if err != nil {
		m.logf("cannot read the sink's status: %v", err)
		return nil
	}
	var lag float64
	for _, s := range shards {
		if s.GetState() == "unknown" {
			return nil
		}
		lag = max(lag, s.GetLagSeconds())
	}
	return &lag
}

func readHealth(ctx context.Context, c *client.Client) (*lianav1.Health, error) {
	cluster, err := lianav1.NewClusterClient(c.Conn()).GetCluster(ctx, &lianav1.GetClusterRequest{})
	return cluster.GetHealth(), err
}
