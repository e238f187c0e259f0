package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// caller is a measure.Worker that takes operations from a generated workload and sends them to the
// system under test.
type caller struct {
	session target.Session
	stream  *workload.Stream
	op      workload.Op
	batch   []workload.Edge // edges to add in the next call; nil if calls are not batched

	exists   []bool
	counts   []uint64
	page     []target.Neighbor
	notes    []workload.Note
	changes  []workload.Change // for Entry.Verify
	positive int64             // lookups that found an edge, plus writes that changed one
	total    int64             // all lookups and writes

	keys        []uint64 // counters of the current call
	incremented []uint64 // a key for each increment of a verified counter
}

// Prepare implements measure.Worker.
func (c *caller) Prepare() {
	c.stream.Next(&c.op)
	for i := range c.batch {
		c.batch[i] = c.op.Edge
		if i < len(c.batch)-1 {
			c.stream.Next(&c.op)
		}
	}
}

// Run implements measure.Worker.
func (c *caller) Run(ctx context.Context) (measure.Outcome, error) {
	if c.op.Kind == workload.Increment {
		return c.increment(ctx)
	}
	if c.batch != nil {
		n, err := c.session.AddEdges(ctx, c.batch)
		c.recordResults(n, len(c.batch))
		return measure.Outcome{Kind: int(workload.Add), Units: len(c.batch)}, err
	}
	return measure.Outcome{Kind: int(c.op.Kind), Units: c.op.Units()}, c.execute(ctx)
}

func (c *caller) recordResults(positive, total int) {
	c.positive += int64(positive)
	c.total += int64(total)
}

func (c *caller) execute(ctx context.Context) error {
	op := &c.op
	switch op.Kind {
	case workload.Add:
		return c.recordWrite(c.session.AddEdge(ctx, op.Edge))

	case workload.Delete:
		return c.recordWrite(c.session.DeleteEdge(ctx, op.Edge))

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

	case workload.Feed:
		c.notes = resize(c.notes, len(op.IDs))
		return c.session.Feed(ctx, op.Vertex, op.IDs, c.notes)

	case workload.OwnLikes:
		var err error
		c.page, err = c.session.OwnLikes(ctx, op.Vertex, op.Limit, c.page[:0])
		return err

	case workload.Like, workload.Unlike:
		changed, count, err := c.session.SetLike(ctx, op.Edge, op.Kind == workload.Like)
		if changed {
			c.recordChange(op.Edge)
		}
		if err == nil && count < 0 {
			err = errors.New("the write did not return the note's count")
		}
		return c.recordWrite(changed, err)

	case workload.FeedAndView, workload.React, workload.AuthorTotal, workload.Ranking:
		return c.executeExample(ctx, c.session.(target.ExampleSession))

	default:
		var err error
		c.page, err = c.session.ListNewest(ctx, target.List{Vertex: op.Vertex, In: op.In}, op.Skip,
			op.Limit, c.page[:0])
		return err
	}
}

// executeExample executes the operations that only the "example" workload has.
func (c *caller) executeExample(ctx context.Context, s target.ExampleSession) error {
	op := &c.op
	switch op.Kind {
	case workload.FeedAndView:
		c.notes = resize(c.notes, len(op.IDs))
		if err := s.Feed(ctx, op.Vertex, op.IDs, c.notes); err != nil {
			return err
		}
		if _, err := s.CountView(ctx, op.IDs[0]); err != nil {
			return err
		}
		c.recordChange(workload.Edge{Src: op.Vertex, Dst: op.IDs[0]})
		return nil

	case workload.React:
		if _, err := s.ToggleReaction(ctx, op.Edge, op.Label); err != nil {
			return err
		}
		c.recordChange(op.Edge)
		return nil

	default:
		return readStatistics(ctx, s, op)
	}
}

// readStatistics executes an AuthorTotal or a Ranking. With periods, the former includes the author's views, and
// half of the users read the ranking by views.
func readStatistics(ctx context.Context, s target.ExampleSession, op *workload.Op) (err error) {
	periods, hasPeriods := s.(target.PeriodsSession)
	switch {
	case op.Kind == workload.AuthorTotal && hasPeriods:
		_, _, err = periods.AuthorSums(ctx, op.Edge.Src)
	case op.Kind == workload.AuthorTotal:
		_, err = s.AuthorTotal(ctx, op.Edge.Src)
	case hasPeriods && op.User%2 == 0:
		_, err = periods.MostViewed(ctx)
	default:
		_, err = s.Ranking(ctx)
	}
	return err
}

// recordChange records that the current operation has changed e.
func (c *caller) recordChange(e workload.Edge) {
	c.changes = append(c.changes, workload.Change{Edge: e, User: c.op.User, Kind: c.op.Kind, Label: c.op.Label})
}

func (c *caller) recordWrite(changed bool, err error) error {
	n := 0
	if changed {
		n = 1
	}
	c.recordResults(n, 1)
	return err
}

// resize returns a slice of length n, reusing s if it has enough capacity.
func resize[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }

// Pool is a set of workers that send requests to one system. In each benchmark round, a worker
// continues its sequence of operations, so that it does not repeat the writes of earlier rounds.
type Pool struct {
	callers []*caller
	Workers []measure.Worker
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
		worker := &caller{session: session, stream: mix.Stream(i, callers, salt)}
		if batch > 1 {
			worker.batch = make([]workload.Edge, batch)
		}
		c.callers = append(c.callers, worker)
		c.Workers = append(c.Workers, worker)
	}
	return c, nil
}

// Close closes all sessions.
func (p *Pool) Close() error {
	var errs []error
	for _, caller := range p.callers {
		errs = append(errs, caller.session.Close())
	}
	return errors.Join(errs...)
}

// positiveShare returns the fraction of lookups and writes that found or changed an edge. It
// returns 0 if p is nil.
func (p *Pool) positiveShare() float64 {
	positive := int64(0)
	total := int64(0)
	for _, caller := range p.callers {
		positive += caller.positive
		total += caller.total
	}
	return float64(positive) / float64(max(total, 1))
}
