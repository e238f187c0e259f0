package harness

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Concurrency and batch size of Fill.
const (
	fillWorkers   = 8
	fillBatchSize = 1000
)

// Fill writes likes to s. It returns the number of new edges and the elapsed time. total is used only
// to display progress.
func (h *Harness) Fill(ctx context.Context, s *System, total int, likes workload.Source) (int, time.Duration, error) {
	var live, created atomic.Int64
	defer h.Progress.Track("filling "+s.Name(), &live, int64(total))()

	batches := make(chan []workload.Edge, fillWorkers)
	start := time.Now()
	workers, ctx := errgroup.WithContext(ctx)
	for range fillWorkers {
		workers.Go(func() error { return writeBatches(ctx, s, batches, &live, &created) })
	}

	sendErr := sendBatches(ctx, batches, likes)
	if err := workers.Wait(); err != nil {
		return 0, 0, fmt.Errorf("load edges into %s: %w", s.Name(), err)
	}
	return int(created.Load()), time.Since(start), sendErr
}

// sendBatches groups likes into batches, sends them on the channel and then closes the channel.
func sendBatches(ctx context.Context, batches chan<- []workload.Edge, likes workload.Source) error {
	defer close(batches)
	batch := make([]workload.Edge, 0, fillBatchSize)
	send := func() error {
		select {
		case batches <- batch:
			batch = make([]workload.Edge, 0, fillBatchSize)
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	err := likes(func(e workload.Edge) error {
		if batch = append(batch, e); len(batch) == fillBatchSize {
			return send()
		}
		return nil
	})
	if err == nil && len(batch) > 0 {
		err = send()
	}
	return err
}

// writeBatches writes batches on one session until the channel is closed.
func writeBatches(ctx context.Context, s *System, batches <-chan []workload.Edge, live, created *atomic.Int64) error {
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	for batch := range batches {
		n, err := session.AddEdges(ctx, batch)
		if err != nil {
			return err
		}
		created.Add(int64(n))
		live.Add(int64(len(batch)))
	}
	return nil
}

// Preload writes the workload's initial graph, if any, to s and verifies the edge count. For the
// "counters" workload, it creates the keys instead.
func (h *Harness) Preload(ctx context.Context, s *System, m *workload.Mix) error {
	if m.Name == "counters" {
		return createCounters(ctx, s, m)
	}
	if m.Graph == nil {
		return nil
	}

	n, elapsed, err := h.Fill(ctx, s, m.Graph.Edges(), m.Likes)
	if err != nil {
		return err
	}
	if n != m.Graph.Edges() {
		return fmt.Errorf("%s reported %d new edges while loading the initial graph, want %d",
			s.Name(), n, m.Graph.Edges())
	}
	h.Progress.Logf("preloaded %s with %s likes at %s/s", s.Name(), report.Number(float64(n)),
		report.Number(float64(n)/elapsed.Seconds()))
	measure.WaitIdle(s.PIDs(), idleTimeout)
	return nil
}
