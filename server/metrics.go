package server

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"google.golang.org/grpc/codes"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/activity"
)

// callMetrics holds the request metrics. The series of each method are created in advance, so
// recording a call needs only one map lookup.
type callMetrics struct {
	total    *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	outcomes [outcomeCount]prometheus.Counter
	panics   prometheus.Counter
	frames   prometheus.Counter
	// extraWrites is activity.Sample.ExtraWrites.
	extraWrites atomic.Uint64
	// respSeconds measures command batches on the Redis-protocol port.
	respSeconds prometheus.Histogram
	methods     map[string]*methodMetrics
	names       []string // keys of methods, in insertion order
}

type methodMetrics struct {
	byCode  [codes.Unauthenticated + 1]prometheus.Counter
	seconds prometheus.Observer
}

// outcomeCount is the number of values of pb.Outcome.
const outcomeCount = 6

// otherMethods is the label value for calls of unknown methods.
const otherMethods = "other"

func newCallMetrics(reg prometheus.Registerer) *callMetrics {
	m := &callMetrics{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "liana_grpc_calls_total",
			Help: "Completed gRPC and JSON calls. Codes such as NotFound do not indicate a server problem.",
		}, []string{"method", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "liana_grpc_call_seconds",
			Help:    "Latency of gRPC and JSON calls. For a stream, its lifetime.",
			Buckets: activity.LatencyBounds(), // 50 µs to 6.6 s
		}, []string{"method"}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "liana_grpc_panics_total",
			Help: "Calls whose handler panicked. The log contains the stack trace.",
		}),
		frames: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "liana_grpc_frames_total",
			Help: "Messages of multiplexed calls received from clients. " +
				"The more calls share a message, the less CPU time a call takes.",
		}),
		respSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "liana_resp_batch_seconds",
			Help:    "Latency of Redis command batches.",
			Buckets: activity.LatencyBounds(),
		}),
		methods: map[string]*methodMetrics{},
	}

	outcomes := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "liana_mutations_total",
		Help: "Edge mutations by outcome.",
	}, []string{"outcome"})
	for n, name := range pb.Outcome_name {
		if n != 0 {
			m.outcomes[n] = outcomes.WithLabelValues(strings.ToLower(name))
		}
	}

	reg.MustRegister(m.total, m.seconds, m.panics, m.frames, m.respSeconds, outcomes)
	m.addMethod(otherMethods)
	return m
}

// addMethod creates the series for a method of the form "/package.Service/Method".
func (m *callMetrics) addMethod(fullMethod string) {
	name := strings.TrimPrefix(fullMethod, "/")
	mm := &methodMetrics{seconds: m.seconds.WithLabelValues(name)}
	for c := range mm.byCode {
		mm.byCode[c] = m.total.WithLabelValues(name, codes.Code(c).String())
	}
	m.methods[fullMethod] = mm
	m.names = append(m.names, fullMethod)
}

func (m *callMetrics) observe(fullMethod string, code codes.Code, elapsed time.Duration) {
	mm, ok := m.methods[fullMethod]
	if !ok {
		mm = m.methods[otherMethods]
	}
	if int(code) < len(mm.byCode) {
		mm.byCode[code].Inc()
	}
	mm.seconds.Observe(elapsed.Seconds())
}

// observeBatch counts the writes of a batch, given its response. It ignores all other responses.
func (m *callMetrics) observeBatch(resp any) {
	var writes int
	switch resp := resp.(type) {
	case *pb.MutateEdgesResponse:
		writes = len(resp.GetOutcomes())
	case *pb.BatchIncrByResponse:
		writes = len(resp.GetResults())
	}
	if writes > 1 {
		m.extraWrites.Add(uint64(writes - 1))
	}
}

// CountOutcomes implements api.Metrics. It updates each shared counter once per batch.
func (m *callMetrics) CountOutcomes(outcomes []pb.Outcome) {
	var n [outcomeCount]int
	for _, o := range outcomes {
		n[o]++
	}
	for o, k := range n {
		if k > 0 && m.outcomes[o] != nil {
			m.outcomes[o].Add(float64(k))
		}
	}
}

// nodeCollector reads the statistics of shards, storage engines and the disk at scrape time.
type nodeCollector struct {
	server *Server
}

func newRegistry() *prometheus.Registry {
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return reg
}

// Describe sends nothing, which makes this an unchecked collector. The set of metrics is not known
// at registration.
func (nodeCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (n nodeCollector) Collect(ch chan<- prometheus.Metric) {
	s := n.server
	emit := emitter{ch: ch}
	emit.health(s.recentHealth())

	emit.gauge("liana_grpc_calls_in_flight", "Unary calls in flight. The setting limits.max_calls limits them.",
		float64(s.interceptor.shared.calls.Used()))
	emit.gauge("liana_grpc_request_bytes_in_flight",
		"Encoded size of the requests in flight, except unary calls of up to 1 KiB. "+
			"The setting limits.max_call_bytes limits it.",
		float64(s.interceptor.shared.requestBytes.Used()))
	emit.gauge("liana_grpc_streams_open",
		"Open streams, excluding health, reflection and multiplexing. The setting limits.max_streams limits them.",
		float64(s.interceptor.shared.streams.Used()))
	for _, l := range s.allLimits() {
		emit.limit(l.Usage())
	}

	emit.resp(s.resp.Stats())
	emit.callers(s.interceptor.authenticator.Usage())

	a := s.attached.Load()
	if a == nil {
		return
	}

	emit.gauge("liana_build_info", "Always 1. The label holds the version of the binary.", 1, "version", a.Node.Version)
	emit.certificates(s.certificateExpiries(a))

	if a.Clock != nil && a.Clock.Check() == nil {
		emit.gauge("liana_clock_offset_seconds", "How far the node's wall clock is ahead of the cluster time.",
			a.Clock.Reading().Offset().Round(time.Millisecond).Seconds())
	}
	if a.Disk != nil {
		free, level := a.Disk.State()
		emit.gauge("liana_disk_free_bytes", "Free space on the file system of the data directory.", float64(free))
		emit.gauge("liana_disk_writes_rejected",
			"1 if writes are rejected for lack of disk space, 2 if deletes are also rejected.", float64(level))
	}

	for _, st := range a.Backend.Status() {
		emit.shard(st)
	}

	emit.gauge("liana_backup_last_success_timestamp_seconds",
		"Unix time at which the last backup of the cluster was completed, or 0 if there is none.",
		float64(a.Cluster.LastBackup()))

	if a.Cache != nil {
		for _, f := range a.Cache.LocalStats() {
			emit.cache(f)
		}
	}
	for _, m := range a.Metrics {
		m.Collect(ch)
	}
	for _, st := range a.Stores {
		emit.store(st.Name, st.Stats())
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
