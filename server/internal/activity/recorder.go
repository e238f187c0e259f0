package activity

import (
	"slices"
	"sync"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// SampleInterval is the time between two moments.
const SampleInterval = 10 * time.Second

const (
	maxPoints = int(time.Hour / SampleInterval)
	// recent is how many moments the figures of methods reach back: a minute.
	recent = int(time.Minute / SampleInterval)
)

// Kind says in which line of a chart the calls of a method count.
type Kind uint8

// The kinds. Calls of operators are in no line: looking at the figures is not to show in them.
const (
	Other Kind = iota
	Read
	Write
)

// Method is a method of the API with its calls since the process began.
type Method struct {
	Name  string
	Kind  Kind
	Calls CallStats
}

// Sample is what a node had done up to a time. Methods are always the same ones in the
// same order.
type Sample struct {
	At      time.Time
	Methods []Method
	RESP    CallStats
	CPU     time.Duration
}

// Recorder keeps the last hour. Its methods may be called concurrently.
type Recorder struct {
	mu      sync.Mutex
	moments []Sample // the last ones, at most recent + 1
	points  []*pb.ActivityPoint
	heat    heat
}

// New returns a recorder for a process that has just begun.
func New(at Sample) *Recorder { return &Recorder{moments: []Sample{at}} }

// Record adds a moment.
func (r *Recorder) Record(m Sample) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := &r.moments[len(r.moments)-1]
	over := m.At.Sub(last.At)
	if over <= 0 {
		return // the clock was set back
	}
	var reads, writes CallStats
	for i := range m.Methods {
		done := m.Methods[i].Calls.since(&last.Methods[i].Calls)
		switch m.Methods[i].Kind {
		case Read:
			reads.Add(&done)
		case Write:
			writes.Add(&done)
		}
	}
	resp := m.RESP.since(&last.RESP)
	r.points = append(r.points, &pb.ActivityPoint{
		Time: m.At.Unix(), Reads: describe(&reads, over), Writes: describe(&writes, over), Resp: describe(&resp, over),
		Cpu: (m.CPU - last.CPU).Seconds() / over.Seconds(),
	})
	r.points = slices.Delete(r.points, 0, max(0, len(r.points)-maxPoints))
	r.moments = append(r.moments, m)
	r.moments = slices.Delete(r.moments, 0, max(0, len(r.moments)-recent-1))
}

func describe(c *CallStats, over time.Duration) *pb.CallActivity {
	return &pb.CallActivity{Rate: rate(c.Count, over), Failures: rate(c.Failed, over), P50: c.quantile(0.5), P99: c.quantile(0.99)}
}

// Points are the last n.
func (r *Recorder) Points(n int) []*pb.ActivityPoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.points[max(0, len(r.points)-n):])
}

// Methods tells of the last minute.
func (r *Recorder) Methods() []*pb.MethodActivity {
	r.mu.Lock()
	defer r.mu.Unlock()
	first, last := &r.moments[0], &r.moments[len(r.moments)-1]
	var out []*pb.MethodActivity
	for i := range last.Methods {
		if done := last.Methods[i].Calls.since(&first.Methods[i].Calls); done.Count > 0 {
			out = append(out, &pb.MethodActivity{Method: last.Methods[i].Name, Calls: describe(&done, last.At.Sub(first.At))})
		}
	}
	return out
}
