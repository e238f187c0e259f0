package server

import (
	"math"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
)

// The reference is the histogram of the Prometheus library.
func TestCallSeriesMatchesAHistogram(t *testing.T) {
	reference := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "reference", Buckets: latencyBounds})
	var series callSeries

	const callers = 8
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			// These include each bound, and latencies above the last one.
			for bound := 25 * time.Microsecond; bound < time.Minute; bound *= 2 {
				for code, elapsed := range map[codes.Code]time.Duration{codes.OK: bound, codes.Internal: bound + 1} {
					series.observe(code, elapsed)
					reference.Observe(elapsed.Seconds())
				}
			}
		})
	}
	wg.Wait()

	totals := series.totals()
	registry := prometheus.NewRegistry()
	registry.MustRegister(reference, prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		ch <- totals.histogram("series", "", nil)
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	want, got := families[0].Metric[0].Histogram, families[1].Metric[0].Histogram
	if got.GetSampleCount() != want.GetSampleCount() || math.Abs(got.GetSampleSum()-want.GetSampleSum()) > 1e-6 {
		t.Errorf("got %v, want %v", got, want)
	}
	for i, b := range want.Bucket {
		if n := got.Bucket[i].GetCumulativeCount(); n != b.GetCumulativeCount() {
			t.Errorf("got %d calls of up to %v s, want %d", n, b.GetUpperBound(), b.GetCumulativeCount())
		}
	}

	if half := want.GetSampleCount() / 2; totals.byCode[codes.OK] != half || totals.Failed != half {
		t.Errorf("got %d successes and %d failures, want %d of each", totals.byCode[codes.OK], totals.Failed, half)
	}
}
