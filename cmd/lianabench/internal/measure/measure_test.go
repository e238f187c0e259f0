package measure

import (
	"context"
	"errors"
	"math"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeWorker is a Worker whose nth call lasts for delay(n) and returns err(n).
type fakeWorker struct {
	prepared, ran int
	delay         func(n int) time.Duration
	err           func(n int) error
}

func (w *fakeWorker) Prepare() { w.prepared++ }

func (w *fakeWorker) Run(ctx context.Context) (Outcome, error) {
	w.ran++
	if w.delay != nil {
		time.Sleep(w.delay(w.ran))
	}
	if w.err != nil {
		if err := w.err(w.ran); err != nil {
			return Outcome{}, err
		}
	}
	return Outcome{Kind: w.ran % 2, Units: 3}, ctx.Err()
}

func constant(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }

func TestClosedLoopMeasuresAfterWarmup(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		w := &fakeWorker{delay: constant(2 * time.Millisecond)}
		var live atomic.Int64
		r, err := Run(t.Context(), Load{
			Warmup: 100 * time.Millisecond, Duration: 200 * time.Millisecond, Progress: &live,
		},
			[]Worker{w})
		if err != nil {
			t.Fatal(err)
		}
		if r.Calls < 5 || r.Calls > 100 || int64(w.ran) < r.Calls+3 {
			t.Errorf("measured %d of %d calls, want the warm-up excluded", r.Calls, w.ran)
		}
		if r.Units != 3*r.Calls || live.Load() != r.Units || len(r.Kinds) != 2 || r.All().TotalCount() != r.Calls {
			t.Errorf("units %d, live %d, kinds %d, latencies %d of %d calls", r.Units, live.Load(), len(r.Kinds),
				r.All().TotalCount(), r.Calls)
		}
		if p50 := Micros(r.All(), 50); p50 < 2000 || p50 > 50_000 {
			t.Errorf("p50 = %v µs, want about 2 ms", p50)
		}
		if want := float64(r.Units) / 0.2; math.Abs(r.Rate()-want) > 1 {
			t.Errorf("rate %v, want %v", r.Rate(), want)
		}
	})
}

func TestCountEndsTheLoad(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		workers := []Worker{
			&fakeWorker{delay: constant(time.Millisecond)}, &fakeWorker{delay: constant(time.Millisecond)},
		}
		r, err := Run(t.Context(), Load{Duration: time.Minute, Count: 40}, workers)
		if err != nil || r.Calls != 40 || r.Elapsed > 5*time.Second || r.Elapsed < 20*time.Millisecond {
			t.Errorf("got %d calls in %v (error %v), want 40 in about 20ms", r.Calls, r.Elapsed, err)
		}
	})
}

// A 300 ms stall delays all operations that are due during it. A closed loop would record only one
// slow call per worker.
func TestOpenLoopIncludesQueueingDelay(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		start := time.Now()
		stall := func(int) time.Duration {
			if at := time.Since(start); at > 100*time.Millisecond && at < 400*time.Millisecond {
				return 400*time.Millisecond - at
			}
			return 0
		}
		workers := make([]Worker, 4)
		for i := range workers {
			workers[i] = &fakeWorker{delay: stall}
		}
		r, err := Run(t.Context(), Load{Duration: time.Second, Rate: 1000}, workers)
		if err != nil {
			t.Fatal(err)
		}
		if r.Calls < 990 || r.Calls > 1001 || r.Missed != 0 {
			t.Errorf("got %d calls and %d missed, want about 1000 and 0", r.Calls, r.Missed)
		}
		// 300 of 1000 operations are due during the stall, so the slowest 20% wait over 100 ms.
		if p80 := Micros(r.All(), 80); p80 < 80_000 {
			t.Errorf("p80 = %.0f µs, want at least 80 ms of queueing delay", p80)
		}
		if p50 := Micros(r.All(), 50); p50 > 60_000 {
			t.Errorf("p50 = %.0f µs, want at most 60 ms", p50)
		}
	})
}

func TestPoissonArrivalsKeepTheRateAndQueueUp(t *testing.T) {
	for _, poisson := range []bool{false, true} {
		clocktest.Run(t, func(t *testing.T) {
			load := Load{
				Duration: 10 * time.Second,
				Rate:     1000,
				Poisson:  poisson,
			}
			r, err := Run(t.Context(), load, []Worker{&fakeWorker{delay: constant(500 * time.Microsecond)}})
			if err != nil {
				t.Fatal(err)
			}

			// The standard deviation of the number of random arrivals is 100.
			if r.Calls < 9300 || r.Calls > 10_700 {
				t.Errorf("Poisson %v: got %d calls, want about 10,000", poisson, r.Calls)
			}

			// The worker is busy half of the time, so half of the random arrivals must wait for it.
			if p90 := Micros(r.All(), 90); (p90 > 600) != poisson {
				t.Errorf("Poisson %v: p90 = %.0f µs, for calls that take 500 µs", poisson, p90)
			}
		})
	}
}

func TestOpenLoopReportsMissedCalls(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		w := &fakeWorker{delay: constant(20 * time.Millisecond)}
		r, err := Run(t.Context(), Load{Duration: 200 * time.Millisecond, Rate: 1000}, []Worker{w})
		if err != nil {
			t.Fatal(err)
		}
		if r.Missed < 150 || r.Calls+r.Missed < 190 || r.Calls+r.Missed > 201 {
			t.Errorf("got %d calls and %d missed, want about 200 in total and at least 150 missed", r.Calls, r.Missed)
		}
		if slowest := Micros(r.All(), 100); slowest < 150_000 {
			t.Errorf("max latency = %.0f µs, want at least 150 ms", slowest)
		}
	})
}

func TestErrorsAreCountedAndEndTheLoad(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		boom := errors.New("boom")
		some := &fakeWorker{delay: constant(time.Millisecond), err: func(n int) error {
			if n == 5 {
				return boom
			}
			return nil
		}}
		r, err := Run(t.Context(), Load{Duration: 50 * time.Millisecond}, []Worker{some})
		if err != nil || r.Errors != 1 || !errors.Is(r.FirstError, boom) || r.Calls == 0 {
			t.Errorf("one failure: %+v, error %v", r, err)
		}
		all := &fakeWorker{err: func(int) error { return boom }}
		start := time.Now()
		_, err = Run(t.Context(), Load{Duration: time.Minute}, []Worker{all})
		if !errors.Is(err, ErrTooManyErrors) || !errors.Is(err, boom) || time.Since(start) > 10*time.Second {
			t.Errorf("all failures: error %v after %v", err, time.Since(start))
		}
	})
}

func TestCanceledLoadReturnsContextError(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		_, err := Run(ctx, Load{Duration: time.Minute}, []Worker{&fakeWorker{delay: constant(time.Millisecond)}})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got unexpected error value %v", err)
		}
	})
}

func TestSpreadAndRatio(t *testing.T) {
	if s := SpreadOf([]float64{3, 1, 2}); s != (Spread{2, 1, 3}) {
		t.Errorf("odd: %+v", s)
	}
	if s := SpreadOf([]float64{4, 1, 2, 3}); s != (Spread{2.5, 1, 4}) {
		t.Errorf("even: %+v", s)
	}
	if s := SpreadOf(nil); s != (Spread{}) {
		t.Errorf("none: %+v", s)
	}
	// The second round is slow for both systems, which must not affect the ratio.
	if s := RatioOf([]float64{200, 20, 300}, []float64{100, 10, 100}); s != (Spread{2, 2, 3}) {
		t.Errorf("ratio: %+v", s)
	}
	if s := RatioOf([]float64{1}, []float64{0}); s != (Spread{}) {
		t.Errorf("ratio with a zero denominator = %+v, want the zero Spread", s)
	}
}

func TestQuantiles(t *testing.T) {
	h := NewHistogram()
	if Quantiles(h) != nil {
		t.Error("got quantiles for an empty histogram, want nil")
	}
	for i := 1; i <= 1000; i++ {
		RecordLatency(h, time.Duration(i)*time.Millisecond)
	}
	for _, q := range Quantiles(h) {
		if want := max(q.Percent*10_000, 1000); math.Abs(q.Micros-want) > want/100+1500 {
			t.Errorf("p%v = %v µs, want about %v", q.Percent, q.Micros, want)
		}
	}
	RecordLatency(h, time.Hour)
	if slowest, want := Micros(h, 100), float64(latencyMax)/1000; math.Abs(slowest-want) > want/100 {
		t.Errorf("a latency beyond the range counts as %v µs, want %v", slowest, want)
	}
}

func TestUsageIncludesChildProcesses(t *testing.T) {
	// The shell's children use a bounded amount of CPU time.
	cmd := exec.Command("/bin/sh", "-c", "head -c 1000000000 /dev/zero | cksum >/dev/null; sleep 60 & wait")
	self := SelfCPU()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	sampler := StartSampler(cmd.Process.Pid)
	defer func() {
		for _, pid := range ProcessTree([]int{cmd.Process.Pid})[1:] {
			if p, err := os.FindProcess(pid); err == nil {
				_ = p.Kill()
			}
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if peak := sampler.Stop(); peak < 100<<10 || peak > 1<<30 {
			t.Errorf("peak resident %d bytes", peak)
		}
		if u := UsageOf(cmd.Process.Pid); u != (Usage{}) {
			t.Errorf("usage of an exited process = %+v, want zero", u)
		}
	}()
	deadline := time.Now().Add(time.Minute)
	for UsageOf(cmd.Process.Pid).CPU < 50*time.Millisecond {
		if time.Now().After(deadline) {
			t.Fatalf("usage %+v", UsageOf(cmd.Process.Pid))
		}
		time.Sleep(10 * time.Millisecond)
	}
	for sampler.Peak() < 100<<10 { // The first sample may precede the start of the shell.
		if time.Now().After(deadline) {
			t.Fatalf("peak resident %d bytes", sampler.Peak())
		}
		time.Sleep(10 * time.Millisecond)
	}
	WaitIdle([]int{cmd.Process.Pid}, 5*time.Second)
	child, own := UsageOf(cmd.Process.Pid).CPU, SelfCPU()-self
	if all := UsageOf(os.Getpid()).CPU; own <= 0 || all < child+own/2 {
		t.Errorf("CPU time: self %v, child %v, total %v; want the total to include both", own, child, all)
	}
	if UsageOf(os.Getpid()).Resident < 1<<20 {
		t.Error("resident memory of the test is below 1 MiB")
	}
}

func TestInspect(t *testing.T) {
	m, err := Inspect(t.TempDir())
	if err != nil || m.Cores < 1 || m.MemoryMiB == 0 || m.Kernel == "" || m.FsyncP50us <= 0 || m.FileSystem == "" {
		t.Errorf("%+v (error %v)", m, err)
	}
}
