// Package initcluster creates a cluster on nodes that wait for one.
package initcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// Options configures Run.
type Options struct {
	// Wait limits the wait for nodes that are still starting, and then the wait for the replicas. It must be positive.
	Wait time.Duration
	// ForRestore creates a cluster that serves nothing until a restore has filled it. Run then also accepts a
	// cluster that is still in that state, and does not wait for its replicas.
	ForRestore bool
	// OnWait, if non-nil, receives the first reason for each wait.
	OnWait func(reason string)
}

// Run creates a cluster at the node at the other end of conn, and waits until it accepts writes.
func Run(ctx context.Context, conn grpc.ClientConnInterface, o Options) error {
	err := o.retryPolicy().Do(ctx, func() error {
		_, err := lianav1.NewClusterClient(conn).InitCluster(ctx, &lianav1.InitClusterRequest{ForRestore: o.ForRestore})
		return err
	})
	if err != nil || o.ForRestore {
		return err
	}
	return AwaitWritable(ctx, lianav1.NewAdminClient(conn), o)
}

// AwaitWritable waits until a new cluster accepts writes.
func AwaitWritable(ctx context.Context, admin lianav1.AdminClient, o Options) error {
	if err := o.retryPolicy().Do(ctx, func() error { return checkWritable(ctx, admin) }); err != nil {
		return fmt.Errorf("the cluster was created, but does not accept writes yet; see `liana status`: %w", err)
	}
	return nil
}

func (o Options) retryPolicy() cli.RetryPolicy {
	policy := cli.RetryPolicy{Retryable: isTemporary, Timeout: o.Wait}
	if o.OnWait != nil {
		policy.OnFirstRetry = func(err error) { o.OnWait(status.Convert(err).Message()) }
	}
	return policy
}

// IsExists reports whether Run has failed because there is a cluster already.
func IsExists(err error) bool { return cli.ErrorInfo(err).GetReason() == "CLUSTER_EXISTS" }

// notWritableError has the message of a health problem that prevents writes.
type notWritableError string

func (e notWritableError) Error() string { return string(e) }

func isTemporary(err error) bool {
	timedOut := status.Code(err) == codes.DeadlineExceeded
	return cli.IsTemporaryOutage(err) || timedOut || errors.As(err, new(notWritableError))
}

func checkWritable(ctx context.Context, admin lianav1.AdminClient) error {
	resp, err := admin.GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err != nil {
		return err
	}

	blocking := []health.Condition{health.Bootstrapping, health.NoQuorum, health.NotServing}
	for _, p := range resp.GetHealth().GetProblems() {
		if slices.Contains(blocking, health.Condition(p.GetCondition())) {
			return notWritableError(p.GetMessage())
		}
	}
	return nil
}
