package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// verifiedPages is the number of writes of each kind, and also of random users, whose pages are checked.
const verifiedPages = 200

// backgroundTimeout limits the wait for the authors' totals and the ranking, which Liana updates in the background.
const backgroundTimeout = 2 * time.Minute

// Verify compares a sample of reads with the initial data and the acknowledged writes of the "app", "example" or
// "counters" workload. It retries briefly, because concurrent calls of one user can lose a session token.
func (e *Entry) Verify(ctx context.Context) error {
	if s, ok := e.Pool.callers[0].session.(*target.CounterSession); ok {
		return e.verifyCounters(ctx, s)
	}

	model := workload.NewModel(e.Mix)
	var ops []workload.Op
	var sampled [workload.NumKinds]int
	for _, c := range e.Pool.callers {
		for _, w := range c.changes {
			model.Apply(w)
			if sampled[w.Kind] < verifiedPages {
				sampled[w.Kind]++
				ops = append(ops, workload.Op{Vertex: w.Src, User: w.User, IDs: []uint64{w.Dst}})
			}
		}
	}

	stream := e.Mix.Stream(0, 1, verifySalt)
	for range verifiedPages {
		ops = append(ops, workload.Op{})
		stream.Next(&ops[len(ops)-1])
	}

	for _, op := range ops {
		err := target.Poll(ctx, 100*time.Millisecond, 3*time.Second, func(ctx context.Context) error {
			return e.verifyPages(ctx, op, model)
		})
		if err != nil {
			return fmt.Errorf("%s returned wrong data for user %d: %w", e.Label, op.Vertex, err)
		}
	}

	s, ok := e.Pool.callers[0].session.(target.ExampleSession)
	if !ok {
		return nil
	}
	err := target.Poll(ctx, 500*time.Millisecond, backgroundTimeout, func(ctx context.Context) error {
		return target.VerifyAggregates(ctx, s, model)
	})
	if err != nil {
		return fmt.Errorf("%s returned wrong data: %w", e.Label, err)
	}
	return nil
}

// verifyPages checks the list page of the user op.Vertex. It then checks a feed page with the listed notes and
// those of op.
func (e *Entry) verifyPages(ctx context.Context, op workload.Op, model *workload.Model) error {
	s := e.Pool.callers[0].session
	list, err := s.OwnLikes(ctx, op.Vertex, workload.PageSize, nil)
	if want := min(model.LikesGiven(op.User), workload.PageSize); err != nil || len(list) != want {
		return errors.Join(err, fmt.Errorf("the list page has %d likes, want %d", len(list), want))
	}

	ids := slices.Clone(op.IDs)
	for i, like := range list {
		outOfOrder := i > 0 && like.Time > list[i-1].Time
		if !model.Note(op.User, like.ID).Liked || outOfOrder {
			return fmt.Errorf("the like %+v is unexpected or out of order", like)
		}
		ids = append(ids, like.ID)
	}

	slices.Sort(ids)
	ids = slices.Compact(ids)
	page := make([]workload.Note, len(ids))
	if err := s.Feed(ctx, op.Vertex, ids, page); err != nil {
		return err
	}

	for i, id := range ids {
		if want := model.Note(op.User, id); page[i] != want {
			return fmt.Errorf("note %d is %+v, want %+v", id, page[i], want)
		}
	}
	return nil
}
