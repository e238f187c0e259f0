package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// change is an acknowledged write that added or deleted a like.
type change struct {
	workload.Edge
	user  int // rank of Src
	liked bool
}

// verifiedPages is the number of users who wrote, and also of random users, whose pages are checked.
const verifiedPages = 200

// Verify compares a sample of feed pages and list pages with the initial data and the acknowledged
// writes of the "app" workload. It retries briefly, because concurrent calls of one user can lose a
// session token.
func (e *Entry) Verify(ctx context.Context) error {
	notes := e.Mix.InitialNotes()
	deltas := map[workload.Edge]int{}
	var ops []workload.Op
	for _, c := range e.Pool.callers {
		for _, w := range c.changes {
			delta := -1
			note := notes[w.Dst]
			if w.liked {
				delta = 1
			}
			note.Likes += int64(delta)
			notes[w.Dst] = note
			deltas[w.Edge] += delta
			if len(ops) < verifiedPages {
				ops = append(ops, workload.Op{Vertex: w.Src, User: w.user, IDs: []uint64{w.Dst}})
			}
		}
	}

	for stream := e.Mix.Stream(0, 1, verifySalt); len(ops) < 2*verifiedPages; {
		ops = append(ops, workload.Op{})
		stream.Next(&ops[len(ops)-1])
	}

	for _, op := range ops {
		balance := map[uint64]int{}
		for _, id := range e.Mix.InitialLikes(op.User) {
			balance[id]++
		}
		for edge, delta := range deltas {
			if edge.Src == op.Vertex {
				balance[edge.Dst] += delta
			}
		}
		maps.DeleteFunc(balance, func(_ uint64, n int) bool { return n == 0 })

		err := target.Poll(ctx, 100*time.Millisecond, 3*time.Second, func(ctx context.Context) error {
			return e.verifyPages(ctx, op, notes, balance)
		})
		if err != nil {
			return fmt.Errorf("%s returned wrong data for user %d: %w", e.Label, op.Vertex, err)
		}
	}
	return nil
}

// verifyPages checks the list page of the user op.Vertex, who likes the notes that are keys of
// liked. It then checks a feed page with the listed notes and those of op.
func (e *Entry) verifyPages(
	ctx context.Context, op workload.Op, notes map[uint64]workload.Note, liked map[uint64]int,
) error {
	s := e.Pool.callers[0].session
	list, err := s.OwnLikes(ctx, op.Vertex, workload.PageSize, nil)
	if want := min(len(liked), workload.PageSize); err != nil || len(list) != want {
		return errors.Join(err, fmt.Errorf("the list page has %d likes, want %d", len(list), want))
	}

	ids := slices.Clone(op.IDs)
	for i, like := range list {
		outOfOrder := i > 0 && like.Time > list[i-1].Time
		if liked[like.ID] != 1 || outOfOrder {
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
		want := notes[id]
		want.Liked = liked[id] == 1
		if target.HasOption(e.Label, "views") { // The callers have added to the views.
			want.Views = max(want.Views, page[i].Views)
		}
		if page[i] != want {
			return fmt.Errorf("note %d is %+v, want %+v", id, page[i], want)
		}
	}
	return nil
}
