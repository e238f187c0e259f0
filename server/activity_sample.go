package server

import (
	"runtime/metrics"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/activity"
)

// copyDelay is how long a node waits after its own sample before it copies those of the other nodes.
const copyDelay = time.Second

// recordActivity samples the metrics at multiples of activity.SampleInterval, so that the samples
// of all nodes have the same timestamps. After each sample, it copies the other nodes' samples.
func (s *Server) recordActivity() {
	ctx := s.interceptor.stopping
	sleepUntil := func(t time.Time) bool { return wait.Sleep(ctx, time.Until(t)) == nil }
	for sleepUntil(time.Now().Truncate(activity.SampleInterval).Add(activity.SampleInterval)) {
		now := time.Now()
		s.recorder.Record(s.interceptor.sample(now))
		if s.attached.Load() == nil {
			continue
		}
		s.services.RecordHotVertices(ctx, now)
		if sleepUntil(now.Add(copyDelay)) {
			s.services.CopyPeerActivity(ctx)
		}
	}
}

func (s *Server) resourceUsage(a *Attachment) *toolsv1.NodeActivity {
	node := &toolsv1.NodeActivity{
		Node:        a.Node.NodeID,
		Version:     a.Node.Version,
		Started:     s.started.Unix(),
		Time:        time.Now().Unix(),
		Ready:       s.Readiness() == nil,
		MemoryBytes: memoryBytes(),
	}

	if a.Sink != nil {
		node.HasSink, node.SinkLagSeconds = true, sinkLag(a.Sink.Health())
	}
	if a.Disk != nil {
		node.DiskFreeBytes, _ = a.Disk.State()
	}
	for _, st := range a.Stores {
		node.DiskUsedBytes += uint64(st.Stats().DiskBytes)
	}
	return node
}

// sinkLag returns the lag in seconds of each shard that this node publishes.
func sinkLag(shards []health.Sink) map[uint32]float64 {
	lag := map[uint32]float64{}
	for _, s := range shards {
		lag[s.Shard] = s.Lag.Seconds()
	}
	return lag
}

// serverErrorCodes are the status codes that indicate a server failure or overload.
var serverErrorCodes = []codes.Code{
	codes.Unknown, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Internal, codes.Unavailable, codes.DataLoss,
}

// sample returns the current values of the cumulative call metrics.
func (c *interceptor) sample(now time.Time) activity.Sample {
	m := c.metrics
	out := activity.Sample{At: now, CPU: processCPUTime(), ExtraWrites: m.extraWrites.Load()}
	for _, name := range m.names {
		method := activity.Method{Name: strings.TrimPrefix(name, "/"), Calls: m.methods[name].totals().CallStats}
		switch c.methods[name].class {
		case pb.MethodPolicy_QUERY:
			method.Kind = activity.Read
		case pb.MethodPolicy_MUTATION:
			method.Kind = activity.Write
		default:
			method.Kind = activity.Other
		}

		out.Methods = append(out.Methods, method)
	}

	out.RESP = m.respBatches.totals().CallStats
	return out
}

// processCPUTime returns the user and system CPU time of the process.
func processCPUTime() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// memoryBytes returns the memory that the Go runtime has mapped and not released.
func memoryBytes() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64()
}
