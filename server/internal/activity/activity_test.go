package activity

import (
	"math"
	"math/rand"
	"slices"
	"testing"
	"time"
)

func TestQuantilesAreWithinTheirBucket(t *testing.T) {
	r := rand.New(rand.NewSource(3))
	for range 200 {
		var c CallStats
		latencies := make([]float64, 1+r.Intn(500))
		for i := range latencies {
			latencies[i] = math.Exp(r.Float64()*9 - 10) // 45 µs to 0.4 s
			c.Latencies[slices.IndexFunc(append(LatencyBounds(), math.Inf(1)),
				func(b float64) bool { return latencies[i] <= b })]++
		}
		slices.Sort(latencies)
		for _, q := range []float64{0.5, 0.99} {
			exact := latencies[int(math.Ceil(q*float64(len(latencies))))-1]
			got := c.quantile(q)
			tooHigh := got > 2*max(exact, firstBound)
			tooLow := got < exact/2 && got < firstBound/2 && exact > firstBound
			if tooHigh || tooLow {
				t.Fatalf("quantile %g of %d latencies = %g, want about %g", q, len(latencies), got, exact)
			}
		}
	}
	if got := new(CallStats).quantile(0.5); got != 0 {
		t.Errorf("quantile of an empty histogram = %g, want 0", got)
	}
}

// sampleAt returns a sample with the given totals, taken the given number of intervals after the
// start.
func sampleAt(intervals int, reads, writes, failed uint64) Sample {
	m := Sample{
		At:  time.Unix(1_700_000_000, 0).Add(time.Duration(intervals) * SampleInterval),
		CPU: time.Duration(intervals) * SampleInterval / 2,
	}
	m.Methods = []Method{{Name: "Read", Kind: Read}, {Name: "Write", Kind: Write}, {Name: "Look", Kind: Other}}
	m.Methods[0].Calls.Count, m.Methods[0].Calls.Latencies[3] = reads, reads
	m.Methods[1].Calls.Count, m.Methods[1].Calls.Failed = writes, failed
	m.Methods[2].Calls.Count = uint64(intervals)
	return m
}

func TestWriteRateCountsEveryWriteOfBatch(t *testing.T) {
	before, after := sampleAt(0, 0, 1, 0), sampleAt(1, 0, 11, 0)
	before.ExtraWrites, after.ExtraWrites = 5, 5+10*99
	r := New(before)
	r.Record(after)
	if writes, calls := r.Points(1)[0].GetWrites(), r.Methods()[0].GetCalls(); writes.Rate != 100 || calls.Rate != 1 {
		t.Errorf("got the writes %v and the calls %v, want the rates 100 and 1", writes, calls)
	}
}

func TestRecorderComputesRates(t *testing.T) {
	r := New(sampleAt(0, 0, 0, 0))
	r.Record(sampleAt(1, 1000, 0, 0))
	r.Record(sampleAt(2, 1500, 200, 20))
	r.Record(sampleAt(1, 1500, 200, 20)) // the clock moved backward
	points := r.Points(10)
	if len(points) != 2 {
		t.Fatalf("got %d points, want 2", len(points))
	}
	p := points[1]
	if p.GetReads().GetRate() != 50 || p.GetWrites().GetRate() != 20 || p.GetWrites().GetFailures() != 2 ||
		p.GetCpu() != 0.5 {
		t.Errorf("unexpected point: %v", p)
	}
	if p99 := p.GetReads().GetP99(); p99 < 200e-6 || p99 > 400e-6 {
		t.Errorf("p99 %g", p99)
	}
	methods := r.Methods()
	if len(methods) != 3 || methods[0].GetCalls().GetRate() != 75 {
		t.Errorf("unexpected methods: %v", methods)
	}
	for i := range 1000 {
		r.Record(sampleAt(3+i, 1500, 200, 20))
	}
	if len(r.Points(10_000)) != maxPoints || len(r.samples) != samplesPerMinute+1 || len(r.Methods()) != 1 {
		t.Errorf("history is not bounded: %d points, %d samples, methods %v",
			len(r.Points(10_000)), len(r.samples), r.Methods())
	}
}
