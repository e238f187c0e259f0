package target

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/clients/go/client"
)

// UserHider is implemented by Liana's servers.
type UserHider interface {
	// HideUsers hides n users that no workload uses, as the moderators of nearly every real site have.
	HideUsers(ctx context.Context, n int) error
}

// HideUsers implements UserHider.
func (s *lianaServer) HideUsers(ctx context.Context, n int) error {
	const firstID = 1 << 62 // The IDs of workloads are lower.
	ids := idFormat{s.opts.UUIDs}

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(500) // In a cluster, each call mostly waits for the other nodes to learn of it.
	for i := range uint64(n) {
		group.Go(func() error {
			user := client.V(userType, ids.format(firstID+i))
			job, err := s.conns[0].HideVertex(ctx, user)
			if err == nil && job.Running() {
				_, err = s.conns[0].WaitForJob(ctx, user)
			}
			return err
		})
	}

	if err := group.Wait(); err != nil {
		return fmt.Errorf("hide %d users on %s: %w", n, s.name, err)
	}
	return nil
}

// SetHidden hides or unhides a user with an integer ID, and waits until the job has finished. It repeats the
// calls that fail, so it survives the loss of a leader.
func SetHidden(ctx context.Context, c *client.Client, user uint64, hidden bool, timeout time.Duration) error {
	const interval = 500 * time.Millisecond
	start, want := c.UnhideVertex, client.Active
	if hidden {
		start, want = c.HideVertex, client.Hidden
	}

	v := vertex(userType, user)
	err := Poll(ctx, interval, timeout, func(ctx context.Context) error {
		_, err := start(ctx, v)
		return err
	})
	if err != nil {
		return err
	}

	return Poll(ctx, interval, timeout, func(ctx context.Context) error {
		job, err := c.GetVertexJob(ctx, v)
		if err == nil && job.State != want {
			return fmt.Errorf("the user is in the state %v", job.State)
		}
		return err
	})
}
