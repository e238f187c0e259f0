package importer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

var errInUse = errors.New("the cluster is in use")

// checkUnused returns nil only if the cluster has no sink, no data and no logged changes. A bulk load discards the
// change log of all types. The cluster does not know its watchers, so any data counts as watched.
func checkUnused(ctx context.Context, t datasource.Target) error {
	sink, err := t.Sink.GetSinkStatus(ctx, new(lianav1.GetSinkStatusRequest))
	if err != nil && cli.ErrorInfo(err).GetReason() != "SINK_DISABLED" {
		return err
	}
	if sink.GetDestination() != "" {
		return errors.New("the cluster has a sink")
	}

	// An export omits deleted edges, but the log has their history.
	if err := checkNoChanges(ctx, t); err != nil {
		return err
	}

	reader := t.ExportReader(cli.Console{Stderr: io.Discard})
	_, err = reader.Edges(ctx, "", export.IncludeHidden, func(*lianav1.Edge) error { return errInUse })
	if err != nil {
		return err
	}
	_, err = reader.Counters(ctx, func(*lianav1.ExportedCounter) error { return errInUse })
	return err
}

// checkNoChanges returns errInUse if the change log of any shard has a change.
func checkNoChanges(ctx context.Context, t datasource.Target) error {
	req := &lianav1.WatchRequest{Start: lianav1.WatchStart_WATCH_START_OLDEST, UntilCaughtUp: true}
	timeout := cmp.Or(t.StallTimeout, time.Minute)
	return cli.Receive(ctx, timeout, t.Changes.Watch, req, func(resp *lianav1.WatchResponse) error {
		if len(resp.GetChanges()) > 0 {
			return errInUse
		}
		return nil
	})
}
