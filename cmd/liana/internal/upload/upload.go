// Package upload is the client of the Uploads service, which runs restores and bulk loads. For a bulk
// load, it also validates rows as the server would and builds their edge lists with package bulk.
package upload

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	minPollInterval = 20 * time.Millisecond
	maxPollInterval = time.Second
)

// An Upload is a restore or bulk load that has begun.
type Upload struct {
	// Client must retry each call and apply a deadline to it.
	Client toolsv1.UploadsClient
	ID     *toolsv1.UploadId
}

// Stage sends a shard its next part.
func (u Upload) Stage(ctx context.Context, p graph.UploadPart) error {
	_, err := u.Client.StageUpload(ctx, &toolsv1.StageUploadRequest{
		Upload: u.ID,
		Shard:  p.Shard,
		Part:   p.Index,
		Last:   p.Last,
		Digest: p.Digest,
		Rows:   p.Rows,
	})
	return err
}

// Abort aborts the upload and waits until it has ended.
func (u Upload) Abort(ctx context.Context) error {
	if _, err := u.Client.AbortUpload(ctx, &toolsv1.AbortUploadRequest{Upload: u.ID}); err != nil {
		return err
	}
	return u.WaitWhile(ctx, u.ActiveIn)
}

// ActiveIn reports whether the upload has yet to end in a shard.
func (u Upload) ActiveIn(sh *toolsv1.UploadShard) bool {
	return sh.GetUpload() == u.ID.GetId() && sh.GetActive()
}

// WaitWhile polls the status until busy returns false for every shard.
func (u Upload) WaitWhile(ctx context.Context, busy func(*toolsv1.UploadShard) bool) error {
	for delay := minPollInterval; ; delay = min(delay*5/4, maxPollInterval) {
		res, err := u.Client.GetUpload(ctx, &toolsv1.GetUploadRequest{Kind: u.ID.GetKind()})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(res.GetShards(), busy) {
			return nil
		}
		if wait.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
	}
}
