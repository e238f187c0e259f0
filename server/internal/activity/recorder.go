package activity

import (
	"slices"
	"sync"
	"time"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// SampleInterval is the expected time between calls to Record.
const SampleInterval = 10 * time.Second

const (
	maxPoints = int(time.Hour / SampleInterval)
	// samplesPerMinute is the number of sample intervals in one minute, the period that
	// Recorder.Methods reports on.
	samplesPerMinute = int(time.Minute / SampleInterval)
)

// Kind classifies an RPC method as a read, a write or neither for the console's charts.
type Kind uint8

// Read and Write methods are charted. Administrative methods have the kind Other and are not
// charted, so that the console's own requests do not appear in its charts.
const (
	Other Kind = iota
	Read
	Write
)

// Method holds the cumulative stats of one RPC method.
type Method struct {
	Name  string
	Kind  Kind
	Calls CallStats
}

// Sample holds a node's cumulative totals at one time. Every sample must list the same methods in
// the same order.
type Sample struct {
	At      time.Time
	Methods []Method
	RESP    CallStats
	CPU     time.Duration
	// ExtraWrites counts the writes of each batch after its first. Methods counts a batch as one call.
	ExtraWrites uint64
}

// Recorder stores the history of one node. It is safe for concurrent use.
type Recorder struct {
	mu      sync.Mutex
	samples []Sample // the latest samplesPerMinute+1 samples at most
	points  []*toolsv1.ActivityPoint
	hot     hotHistory
}

// New returns a Recorder that starts from the given sample.
func New(initial Sample) *Recorder { return &Recorder{samples: []Sample{initial}, hot: hotHistory{}} }

// Record computes the rates between the previous sample and s, and adds them to the history as one
// data point.
func (r *Recorder) Record(s Sample) {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := &r.samples[len(r.samples)-1]
	elapsed := s.At.Sub(last.At)
	if elapsed <= 0 {
		return // the clock moved backward
	}

	var reads, writes CallStats
	for i := range s.Methods {
		delta := s.Methods[i].Calls.sub(&last.Methods[i].Calls)
		switch s.Methods[i].Kind {
		case Read:
			reads.Add(&delta)
		case Write:
			writes.Add(&delta)
		}
	}

	resp := s.RESP.sub(&last.RESP)
	point := &toolsv1.ActivityPoint{
		Time:   s.At.Unix(),
		Reads:  toProto(&reads, elapsed),
		Writes: toProto(&writes, elapsed),
		Resp:   toProto(&resp, elapsed),
		Cpu:    (s.CPU - last.CPU).Seconds() / elapsed.Seconds(),
	}
	point.Writes.Rate += perSecond(s.ExtraWrites-last.ExtraWrites, elapsed)

	r.points = append(r.points, point)
	r.points = slices.Delete(r.points, 0, max(0, len(r.points)-maxPoints))

	r.samples = append(r.samples, s)
	r.samples = slices.Delete(r.samples, 0, max(0, len(r.samples)-samplesPerMinute-1))
}

func toProto(c *CallStats, elapsed time.Duration) *toolsv1.CallActivity {
	return &toolsv1.CallActivity{
		Rate:     perSecond(c.Count, elapsed),
		Failures: perSecond(c.Failed, elapsed),
		P50:      c.quantile(0.5),
		P99:      c.quantile(0.99),
	}
}

// Points returns up to n of the latest points, oldest first.
func (r *Recorder) Points(n int) []*toolsv1.ActivityPoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.points[max(0, len(r.points)-n):])
}

// minReadRate is the number of reads per second below which a few costly queries could determine the median.
const minReadRate = 10

// MedianReadLatency returns the median latency of the reads in the last sample interval. It returns 0 if there were
// too few of them.
func (r *Recorder) MedianReadLatency() time.Duration {
	points := r.Points(1)
	if len(points) == 0 || points[0].Reads.Rate < minReadRate {
		return 0
	}
	return time.Duration(points[0].Reads.P50 * float64(time.Second))
}

// Methods returns the stats of the methods that were called in the last minute.
func (r *Recorder) Methods() []*toolsv1.MethodActivity {
	r.mu.Lock()
	defer r.mu.Unlock()
	first, last := &r.samples[0], &r.samples[len(r.samples)-1]
	var out []*toolsv1.MethodActivity
	for i := range last.Methods {
		if delta := last.Methods[i].Calls.sub(&first.Methods[i].Calls); delta.Count > 0 {
			out = append(out, &toolsv1.MethodActivity{
				Method: last.Methods[i].Name,
				Calls:  toProto(&delta, last.At.Sub(first.At)),
			})
		}
	}
	return out
}
