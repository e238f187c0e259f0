package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

const (
	// suspensions is the number of hidden users whose turn to be unhidden comes during the load.
	suspensions = 10
	// moderationPause is the time between one unhide and the next hide.
	moderationPause = time.Second
	concurrentJobs  = 64
)

// A moderator hides and unhides users of the workload, and records that in the ledger.
type moderator struct {
	mix    *workload.Mix
	ledger *ledger
	// firstID is above the IDs of the users who have favorites, which the ledger does not follow.
	firstID uint64

	suspended      []uint64 // in the order in which they will be unhidden
	hides, unhides int      // during the load
	err            error    // why the moderation stopped early
}

func newModerator(mix *workload.Mix, l *ledger) *moderator {
	m := &moderator{mix: mix, ledger: l, firstID: 1}
	for _, t := range mix.Totals() {
		m.firstID += uint64(t.Favorites)
	}
	return m
}

// prepare hides n of the least active users. All but a few of them stay hidden for the whole run.
func (m *moderator) prepare(ctx context.Context, c *client.Client, n int) error {
	ids := m.mix.IDs.Space(m.mix.Users)
	var users []uint64
	for rank := m.mix.Users - 1; rank >= 0 && len(users) < n; rank-- {
		if user := ids.ID(rank); user >= m.firstID {
			m.ledger.follow(user, m.mix.InitialLikes(rank))
			users = append(users, user)
		}
	}

	m.suspended = slices.Clone(users[:min(len(users), suspensions)])
	return m.toggleAll(ctx, c, users)
}

// run hides one user and unhides another until the deadline. It chooses users as the workload does, so their
// writes continue during the jobs and while they are hidden.
func (m *moderator) run(ctx context.Context, c *client.Client, deadline time.Time) error {
	stream := m.mix.Stream(0, 1, 1)
	var op workload.Op
	for time.Now().Before(deadline) {
		stream.Next(&op)
		if op.Vertex < m.firstID || m.ledger.phaseOf(op.Vertex).hidden() {
			continue
		}

		m.ledger.follow(op.Vertex, m.mix.InitialLikes(op.User))
		if err := m.toggle(ctx, c, op.Vertex); err != nil {
			return err
		}
		m.hides++
		m.suspended = append(m.suspended, op.Vertex)

		if err := m.toggle(ctx, c, m.suspended[0]); err != nil {
			return err
		}
		m.unhides++
		m.suspended = m.suspended[1:]

		time.Sleep(moderationPause)
	}
	return nil
}

// toggle hides a visible user or unhides a hidden one, and waits for the end of the job.
func (m *moderator) toggle(ctx context.Context, c *client.Client, user uint64) error {
	hide := !m.ledger.phaseOf(user).hidden()
	m.ledger.advance(user)
	if err := target.SetHidden(ctx, c, user, hide, settleTimeout); err != nil {
		return fmt.Errorf("set hidden=%t for user %d: %w", hide, user, err)
	}
	m.ledger.advance(user)
	return nil
}

func (m *moderator) toggleAll(ctx context.Context, c *client.Client, users []uint64) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentJobs)
	for _, user := range users {
		group.Go(func() error { return m.toggle(ctx, c, user) })
	}
	return group.Wait()
}

// check confirms that the moderation has happened. The checks of the data verify its effects.
func (m *moderator) check(context.Context) (string, error) {
	hidden := len(m.ledger.hiddenUsers())
	t := m.ledger.totals()
	detail := fmt.Sprintf("%d hides and %d unhides under load, and %d users are hidden now; "+
		"%d writes came from hidden users or overlapped a job, and %d of them were rejected",
		m.hides, m.unhides, hidden, t.moderated, t.rejected)
	if m.err != nil || m.hides == 0 || m.unhides == 0 || hidden == 0 {
		return "", errors.Join(errors.New("the moderation is incomplete: "+detail), m.err)
	}
	return detail, nil
}
