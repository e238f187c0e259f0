package verify

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// erasedVertices follows the deletions of vertices in the change logs of the cluster.
type erasedVertices struct {
	schema    *graph.Schema
	positions []*toolsv1.ChangeLogPosition // where the next read continues; nil is the start of the logs
	deletedAt map[graph.Vertex]int64       // in Unix microseconds
}

// catchUp reads the deletions that the cluster has acknowledged.
func (e *erasedVertices) catchUp(ctx context.Context, target datasource.Target) (err error) {
	if e.schema == nil {
		e.deletedAt = map[graph.Vertex]int64{}
		if e.schema, err = cli.FetchSchema(ctx, target.Admin); err != nil {
			return err
		}
	}

	timeout := cmp.Or(target.StallTimeout, time.Minute)
	retry := cli.RetryPolicy{Retryable: cli.IsTemporaryOutage, Timeout: timeout}
	err = retry.Do(ctx, func() error {
		req := &toolsv1.ReadChangeLogsRequest{Positions: e.positions}
		return cli.Receive(ctx, timeout, target.Backup.ReadChangeLogs, req, e.add)
	})
	if status.Code(err) == codes.PermissionDenied {
		return fmt.Errorf("%w; a repair reads the change log so that it brings back no deleted vertex: "+
			"use a key with the admin role, or add --restore-erased", err)
	}
	return err
}

func (e *erasedVertices) add(resp *toolsv1.ReadChangeLogsResponse) error {
	e.positions = resp.GetPositions()
	return restore.ForEachChange(resp.GetRows(), func(c *restore.Change) error {
		if d, ok := c.Deletion(); ok {
			e.deletedAt[d.Vertex] = max(e.deletedAt[d.Vertex], d.Time)
		}
		return nil
	})
}

// keepErased cancels the repairs that would add an edge of a vertex that has been deleted since the edge's time. It
// must run after Liana's edges were read, so that it knows the deletion that has removed them.
func (v *verifier) keepErased(ctx context.Context, mismatches []mismatch) error {
	if !v.opts.Repair || v.opts.RestoreErased {
		return nil
	}

	isCurrent := false
	for i := range mismatches {
		d := &mismatches[i]
		if d.stored != nil || d.repair == nil {
			continue
		}

		if !isCurrent {
			if err := v.erased.catchUp(ctx, v.target); err != nil {
				return err
			}
			isCurrent = true
		}

		if name, erased := v.erasedEndpoint(d); erased {
			d.repair = nil
			d.Liana = fmt.Sprintf("%s was deleted (delete its rows, or add --restore-erased)", name)
		}
	}
	return nil
}

// erasedEndpoint returns the name of a vertex whose deletion covers the edge that d adds. A row without a time may be
// of any age.
func (v *verifier) erasedEndpoint(d *mismatch) (name string, erased bool) {
	rowTime := d.repair.GetTime()
	if rowTime == v.defaultTime {
		rowTime = 0
	}

	for _, end := range v.endpoints(d.id) {
		vertex, _ := cli.InternalVertex(v.erased.schema, end.vertexType, end.id)
		if at, deleted := v.erased.deletedAt[vertex]; deleted && rowTime <= at {
			return cli.FormatVertex(&lianav1.Vertex{Type: end.vertexType, Id: end.id}), true
		}
	}
	return "", false
}
