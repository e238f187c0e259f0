package target

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/proto/clients/go/client"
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
	group.SetLimit(64)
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
