package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// overloadVertices is both the number of users and the number of notes. Writers pick a user and a
	// note uniformly at random.
	overloadVertices = 1_000_000

	pointReadInterval = 10 * time.Millisecond
	pointReadDeadline = time.Second
	traversalDeadline = 30 * time.Second
)

// overloadPhase runs one workload, either writes or traversals, against a new cluster.
type overloadPhase struct {
	name                string
	writers, traversers int
	retry               string

	plan    *overloadPlan
	h       *harness.Harness
	ids     workload.Space
	cluster *target.Cluster
	// readers has its own connections, so point reads do not queue behind the load in the client.
	readers *target.Cluster
	turn    sync.Mutex // see waitTurn
}

func (p *overloadPhase) run(ctx context.Context) (err error) {
	p.h.Config.Liana.DisableRetries = true // The phase counts rejections and compares retry policies.
	if p.cluster, err = p.h.StartCluster(ctx, p.h.Config.Liana.Shards); err != nil {
		return err
	}

	if err := p.seed(ctx); err != nil {
		return fmt.Errorf("store the initial likes: %w", err)
	}

	if p.readers, err = p.cluster.Connect(); err != nil {
		return err
	}
	defer func() { _ = p.readers.Stop() }()

	before, beforeErr := p.cluster.Terms(ctx)
	result, err := p.measure(ctx)
	if err != nil {
		return err
	}

	if after, err := p.cluster.Terms(ctx); err != nil || beforeErr != nil {
		p.h.Notef("%s: could not count the Raft leader changes: %v", p.name, cmp.Or(beforeErr, err))
	} else {
		result.LeaderChanges = new(after - before)
	}

	if first := strings.TrimSpace(result.Calls.FirstError + " " + result.Reads.FirstError); first != "" {
		p.h.Notef("%s: first failure: %s", p.name, first)
	}

	p.h.Progress.Logf("%s: %s %s/s", p.name, report.Number(result.Goodput), result.Unit)
	p.h.Report.Overload = append(p.h.Report.Overload, result)
	return nil
}

// seed loads the initial likes. User i likes note i, and point reads look up those likes. In a traversal
// phase, each user also likes random notes.
func (p *overloadPhase) seed(ctx context.Context) error {
	session, err := p.cluster.NodeSession(ctx)
	if err != nil {
		return err
	}

	rng := rand.New(rand.NewPCG(p.h.Config.Seed, 0))
	var edges []workload.Edge
	for user := range p.plan.users {
		edges = append(edges, workload.Edge{Src: p.ids.ID(user), Dst: p.ids.ID(user)})
		for i := 1; p.traversers > 0 && i < p.plan.degree; i++ {
			edges = append(edges, workload.Edge{Src: p.ids.ID(user), Dst: p.ids.ID(rng.IntN(p.plan.users))})
		}
	}

	for batch := range slices.Chunk(edges, 5000) {
		if _, err := session.AddEdges(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

func (p *overloadPhase) measure(parent context.Context) (report.OverloadPhase, error) {
	start := time.Now().Add(p.plan.warmup)
	end := start.Add(p.plan.duration)
	calls := newCallRecorder(start, end)
	reads := newCallRecorder(start, end)

	// Cancel with a timer, because a context deadline would shorten the deadlines of the last calls.
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer time.AfterFunc(time.Until(end), cancel).Stop()

	var group errgroup.Group
	for i := range p.writers + p.traversers {
		rng := rand.New(rand.NewPCG(p.h.Config.Seed, uint64(i+1)))
		if p.writers > 0 {
			group.Go(func() error { return p.write(ctx, rng, calls) })
		} else {
			group.Go(func() error { p.traverse(ctx, rng, calls); return nil })
		}
	}

	p.readPoints(ctx, reads)
	err := errors.Join(group.Wait(), parent.Err())

	result := report.OverloadPhase{Name: p.name, Unit: unitTraversals, Calls: calls.summary(), Reads: reads.summary()}
	result.Goodput = float64(result.Calls.Succeeded) / p.plan.duration.Seconds()
	if p.writers > 0 {
		result.Unit = unitLikes
		result.Goodput = result.Goodput * float64(p.plan.batch)
	}
	return result, err
}

// write sends batches until ctx ends. It retries rejected batches, but not batches that timed out. Those
// may already have been applied, and retrying them would inflate goodput with cheap no-op writes.
func (p *overloadPhase) write(ctx context.Context, rng *rand.Rand, rec *callRecorder) error {
	session, err := p.cluster.NodeSession(ctx)
	if err != nil {
		return err
	}

	batch := make([]workload.Edge, p.plan.batch)
	for ctx.Err() == nil {
		for i := range batch {
			batch[i] = workload.Edge{
				Src: p.ids.ID(rng.IntN(overloadVertices)),
				Dst: p.ids.ID(rng.IntN(overloadVertices)),
			}
		}

		p.callWithRetries(ctx, rec, p.plan.deadline, func(ctx context.Context) error {
			_, err := session.AddEdges(ctx, batch)
			return err
		})
	}
	return session.Close()
}

func (p *overloadPhase) traverse(ctx context.Context, rng *rand.Rand, rec *callRecorder) {
	for ctx.Err() == nil {
		user := p.ids.ID(rng.IntN(p.plan.users))
		p.callWithRetries(ctx, rec, traversalDeadline,
			func(ctx context.Context) error { return p.cluster.Traverse(ctx, user) })
	}
}

// callWithRetries retries call for as long as the server rejects it.
func (p *overloadPhase) callWithRetries(
	ctx context.Context, rec *callRecorder, timeout time.Duration, call func(context.Context) error,
) {
	for ctx.Err() == nil {
		p.waitTurn()
		delay, rejected := rec.do(ctx, time.Now(), timeout, call)
		if !rejected {
			return
		}
		if p.retry == retryBackoff {
			_ = wait.Sleep(ctx, delay+rand.N(delay+1)) // The loop detects a canceled ctx.
		}
	}
}

// waitTurn makes callers start their calls one at a time, each after yielding the CPU. The server often
// responds to hundreds of writers at once. Without waitTurn, they would all become runnable together
// and delay the point reads in this process, so the read latency would measure the benchmark itself.
func (p *overloadPhase) waitTurn() {
	p.turn.Lock()
	defer p.turn.Unlock()
	runtime.Gosched()
}

// readPoints looks up existing likes in an open loop until ctx ends.
func (p *overloadPhase) readPoints(ctx context.Context, rec *callRecorder) {
	var wg sync.WaitGroup
	defer wg.Wait()
	start := time.Now()
	for i := 0; ; i++ {
		due := start.Add(time.Duration(i) * pointReadInterval)
		if wait.Sleep(ctx, time.Until(due)) != nil {
			return
		}
		wg.Go(func() {
			rec.do(ctx, due, pointReadDeadline, func(ctx context.Context) error { return p.readPoint(ctx, i) })
		})
	}
}

func (p *overloadPhase) readPoint(ctx context.Context, i int) error {
	session, err := p.readers.SessionAt(ctx, i%3)
	if err != nil {
		return err
	}
	id := p.ids.ID(i % p.plan.users)
	exists := []bool{false}
	if err := session.HasEdges(ctx, id, []uint64{id}, exists); err != nil {
		return fmt.Errorf("point read: %w", err)
	}
	if !exists[0] {
		return fmt.Errorf("point read: the preloaded like from user %d is missing", id)
	}
	return nil
}

// callRecorder counts the calls that finish between start and end.
type callRecorder struct {
	start, end time.Time

	mu      sync.Mutex
	calls   report.Calls
	latency *hdrhistogram.Histogram
}

func newCallRecorder(start, end time.Time) *callRecorder {
	return &callRecorder{start: start, end: end, latency: measure.NewHistogram()}
}

// do makes a call and records its result. The timeout and latency are measured from the call's
// scheduled start (due) instead of its actual start.
func (r *callRecorder) do(
	ctx context.Context, due time.Time, timeout time.Duration, call func(context.Context) error,
) (retryDelay time.Duration, rejected bool) {
	ctx, cancel := context.WithDeadline(ctx, due.Add(timeout))
	defer cancel()

	err := call(ctx)
	now := time.Now()
	retryDelay, rejected = target.RetryDelay(err)

	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case now.Before(r.start) || !now.Before(r.end):
	case err == nil:
		r.calls.Succeeded++
		measure.RecordLatency(r.latency, now.Sub(due))
	case rejected:
		r.calls.Rejected++
	default:
		r.calls.Failed++
		r.calls.FirstError = cmp.Or(r.calls.FirstError, err.Error())
	}
	return retryDelay, rejected
}

func (r *callRecorder) summary() report.Calls {
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := r.calls
	calls.P50, calls.P99 = measure.Micros(r.latency, 50), measure.Micros(r.latency, 99)
	return calls
}
