package harness

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Caller is a measure.Worker that takes operations from a generated workload and sends them to the
// system under test.
type Caller struct {
	session target.Session
	stream  *workload.Stream
	op      workload.Op
	Batch   []workload.Edge // edges to add in the next call; nil if calls are not batched

	exists   []bool
	counts   []uint64
	page     []target.Peer
	Positive int64 // lookups that found an edge, plus writes that changed one
	total    int64 // all lookups and writes
}

// Prepare implements measure.Worker.
func (c *Caller) Prepare() {
	c.stream.Next(&c.op)
	for i := range c.Batch {
		c.Batch[i] = c.op.Edge
		if i < len(c.Batch)-1 {
			c.stream.Next(&c.op)
		}
	}
}

// Run implements measure.Worker.
func (c *Caller) Run(ctx context.Context) (measure.Outcome, error) {
	if c.Batch != nil {
		n, err := c.session.AddEdges(ctx, c.Batch)
		c.recordResults(n, len(c.Batch))
		return measure.Outcome{Kind: int(workload.Add), Units: len(c.Batch)}, err
	}
	return measure.Outcome{Kind: int(c.op.Kind), Units: c.op.Units()}, c.execute(ctx)
}

func (c *Caller) recordResults(positive, total int) {
	c.Positive += int64(positive)
	c.total += int64(total)
}

func (c *Caller) execute(ctx context.Context) error {
	op := &c.op
	switch op.Kind {
	case workload.Add:
		return c.recordWrite(c.session.AddEdge(ctx, op.Edge))
	case workload.Delete:
		return c.recordWrite(c.session.DeleteEdge(ctx, op.Edge))
	case workload.Update:
		return c.recordWrite(c.session.UpdateEdge(ctx, op.Edge))
	case workload.Has:
		c.exists = resize(c.exists, len(op.IDs))
		if err := c.session.HasEdges(ctx, op.Vertex, op.IDs, c.exists); err != nil {
			return err
		}
		found := 0
		for _, e := range c.exists {
			if e {
				found++
			}
		}
		c.recordResults(found, len(op.IDs))
		return nil
	case workload.Count:
		c.counts = resize(c.counts, len(op.IDs))
		return c.session.CountEdges(ctx, op.In, op.IDs, c.counts)
	default:
		var err error
		c.page, err = c.session.ListNewest(ctx, target.List{Vertex: op.Vertex, In: op.In}, op.Skip, op.Limit, c.page[:0])
		return err
	}
}

func (c *Caller) recordWrite(changed bool, err error) error {
	n := 0
	if changed {
		n = 1
	}
	c.recordResults(n, 1)
	return err
}

// resize returns a slice of length n, reusing s if it has enough capacity.
func resize[T any](s []T, n int) []T {
	if cap(s) < n {
		return make([]T, n)
	}
	return s[:n]
}

// Pool is a set of workers that send requests to one system. In each benchmark round, a worker
// continues its sequence of operations, so that it does not repeat the writes of earlier rounds.
type Pool struct {
	Callers     []*Caller
	Workers     []measure.Worker
	RESPClients []*target.RESPClient // connections of custom workers; closed with the pool
}

// NewPool opens one session per caller. If batch is greater than 1, each call adds that many edges.
// The pool must be closed.
func NewPool(ctx context.Context, s target.Server, mix *workload.Mix, callers, batch int, salt uint64) (*Pool, error) {
	c := &Pool{}
	for i := range callers {
		session, err := s.Session(ctx)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("%s: session %d: %w", s.Name(), i, err), c.Close())
		}
		caller := &Caller{session: session, stream: mix.Stream(i, callers, salt)}
		if batch > 1 {
			caller.Batch = make([]workload.Edge, batch)
		}
		c.Callers = append(c.Callers, caller)
		c.Workers = append(c.Workers, caller)
	}
	return c, nil
}

// Close closes all sessions and connections.
func (c *Pool) Close() error {
	var errs []error
	for _, caller := range c.Callers {
		errs = append(errs, caller.session.Close())
	}
	for _, p := range c.RESPClients {
		errs = append(errs, p.Close())
	}
	return errors.Join(errs...)
}

// positiveShare returns the fraction of lookups and writes that found or changed an edge.
func (c *Pool) positiveShare() float64 {
	positive, total := int64(0), int64(0)
	for _, caller := range c.Callers {
		positive += caller.Positive
		total += caller.total
	}
	return float64(positive) / float64(max(total, 1))
}
