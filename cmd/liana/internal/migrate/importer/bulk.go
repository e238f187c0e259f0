package importer

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/upload"
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	// minAutoBulkBytes is the size of the smallest file for which --mode auto tries a bulk load. A
	// smaller file takes only seconds to import with ordinary writes.
	minAutoBulkBytes = 8 << 20
	// bulkAbortTimeout limits the attempt to abort a bulk load after an error.
	bulkAbortTimeout = 10 * time.Second
)

// wantsBulk reports whether the import should try a bulk load.
func (r *importer) wantsBulk(ctx context.Context, opts Options) (bool, error) {
	switch opts.Mode {
	case "bulk":
		return true, nil
	case "online":
		return false, nil
	}
	if r.source.Size < minAutoBulkBytes || opts.Rate > 0 || r.checkpoint.Bookmark != nil {
		return false, nil
	}

	// A failed check must not stop the import, because an API key may be allowed to write but not to export.
	reason := checkUnused(ctx, r.target)
	if reason == nil {
		return true, nil
	}
	if err := r.checkNoLoad(ctx); err != nil {
		return false, err
	}

	r.logf("importing with ordinary writes instead of a bulk load (see --mode): %s", status.Convert(reason).Message())
	return false, nil
}

// checkNoLoad returns an error if it finds an unfinished bulk load that would block the import's ordinary writes.
func (r *importer) checkNoLoad(ctx context.Context) error {
	// The call needs the admin role. Without it, the writes report the load.
	res, _ := r.target.Uploads.GetUpload(ctx, &toolsv1.GetUploadRequest{Kind: toolsv1.UploadKind_UPLOAD_BULK_LOAD})
	for _, shard := range res.GetShards() {
		if shard.GetActive() && (r.source.ByType || shard.GetType() == r.source.Mappings[0].Type) {
			return fmt.Errorf("a bulk load of edge type %q is unfinished; resume it with --mode bulk, "+
				"or run `liana import abort` and repeat this command", shard.GetType())
		}
	}
	return nil
}

// beginBulk starts or resumes a bulk load. It returns nil if the import should use ordinary writes.
func (r *importer) beginBulk(ctx context.Context, opts Options) (*upload.Session, error) {
	auto := opts.Mode != "bulk"
	edgeType := r.checkpoint.currentType()
	if r.source.ByType && edgeType == "" {
		return nil, nil
	}
	if wanted, err := r.wantsBulk(ctx, opts); err != nil || !wanted {
		return nil, err
	}

	if edgeType == "" {
		if len(r.source.Mappings) != 1 || r.source.ReadCounters != nil {
			return nil, cli.Usagef("--mode: a bulk load reads only edges from a file or a table; use --mode online")
		}
		edgeType = r.source.Mappings[0].Type
	}

	source := fnv.New64a()
	fmt.Fprintf(source, "%q %q", r.checkpoint.Source, r.checkpoint.Mapping)
	session, err := upload.BeginLoad(ctx, upload.Options{
		Client:       r.target.Uploads,
		Type:         edgeType,
		Source:       source.Sum64(),
		KeepLast:     opts.Duplicates == "last",
		TempDir:      opts.TempDir,
		Logf:         r.logf,
		OnLabelLimit: r.rejectLabels,
	})
	switch code := status.Code(err); {
	case auto && (code == codes.FailedPrecondition || code == codes.PermissionDenied || code == codes.Unimplemented):
		r.logf("importing with ordinary writes instead of a bulk load: %s", status.Convert(err).Message())
		return nil, nil
	case err != nil:
		return nil, cli.Annotate(err, "cannot start a bulk load (see `liana import status`, or use --mode online)")
	case session.HasParts() && opts.NoResume:
		if err := session.Restart(ctx); err != nil {
			session.Close()
			return nil, err
		}
	case session.HasParts():
		r.logf("resuming an interrupted bulk load; the input must be sorted again")
	}

	r.logf("loading in bulk; edge type %q rejects writes until the load ends", edgeType)
	return session, nil
}

// loadBulk imports all rows in one bulk load, or none of them. auto says that the user has not asked for the load.
func (r *importer) loadBulk(ctx context.Context, session *upload.Session, batches load.BatchSource, auto bool) error {
	defer session.Close()

	// No row is imported before the commit, so no checkpoint may be saved until then.
	before := r.checkpoint
	progress := r.progress
	r.checkpoint.Warnings = maps.Clone(before.Warnings)
	r.progress = progressFile{}

	err := r.readBulk(ctx, session, batches)
	if bad, ok := errors.AsType[*badRowError](err); ok {
		err = r.refuseRow(bad.RejectedRow)
	}
	if err == nil {
		err = r.commitBulk(ctx, session, r.counts.Created-before.Counts.Created, auto)
	}
	if err != nil {
		r.checkpoint = before
		r.counts = before.Counts
		r.stopped = true
		return abandonBulk(ctx, session, err)
	}

	r.progress = progress
	if err := session.Wait(ctx); err != nil {
		return fmt.Errorf(
			"the bulk load is committed and the cluster will complete it, but waiting for that failed: %v", err)
	}
	return nil
}

// errBadRow is the cause of a bulk load's failure at an invalid row.
var errBadRow = errors.New("correct the row and repeat the command, or add --policy skip to omit all bad rows")

// refuseRow records the row at which a bulk load fails, and returns an error that wraps errBadRow.
func (r *importer) refuseRow(bad load.RejectedRow) error {
	err := fmt.Errorf("%s %d: %s: %q; %w", r.source.RowNoun, bad.Number, bad.Reason, bad.Text, errBadRow)
	if r.stopped { // recordBatch has recorded the row.
		return err
	}
	return errors.Join(err, r.writeRejected(bad))
}

// readBulk passes the rows to the session. It counts all valid rows as created.
func (r *importer) readBulk(ctx context.Context, session *upload.Session, batches load.BatchSource) error {
	for ctx.Err() == nil {
		b, err := batches.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}

		rejected, err := session.Add(ctx, b)
		if err != nil {
			return err
		}
		err = r.recordBatch(b, load.Result{Created: uint64(len(b.Mutations) - len(rejected)), Rejected: rejected})
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// rejectLabels implements upload.Options.OnLabelLimit. Unless bad rows are skipped, it gives up the whole load.
func (r *importer) rejectLabels(bad load.RejectedRow) error {
	if r.stopAtBadRow {
		return fmt.Errorf("%s %d: %w (use --policy skip to omit such rows)",
			r.source.RowNoun, bad.Number, graph.ErrLabelLimit)
	}
	r.counts.Created--
	err := r.reportRejected(bad)
	r.checkpoint.Counts = r.counts
	return err
}

// commitBulk uploads and commits the session's edges. rows is the number of valid input rows. It
// corrects the import's statistics, so that duplicate rows count as existing instead of created.
func (r *importer) commitBulk(ctx context.Context, session *upload.Session, rows uint64, auto bool) error {
	if rows == 0 {
		return session.Abort(ctx) // A commit would make the watchers resynchronize for nothing.
	}

	r.bar.Clear()
	r.bar = r.console.NewProgress("rows uploaded")
	rejected := r.counts.Rejected
	edges, err := session.Upload(ctx, func(done float64) { r.bar.Update(uint64(done*float64(rows)), done) })
	if err != nil {
		return err
	}

	duplicates := rows - edges - (r.counts.Rejected - rejected)
	r.counts.Created -= duplicates
	r.counts.Existing += duplicates
	r.checkpoint.Counts = r.counts

	if auto { // An application may have started during the upload.
		err := checkNoChanges(ctx, r.target)
		if errors.Is(err, errInUse) {
			return fmt.Errorf("%w now; repeat the command to import with ordinary writes", err)
		}
		if err != nil {
			return err
		}
	}

	if err := session.Commit(ctx); err != nil {
		return err
	}
	r.loadedInBulk = true
	return nil
}

// abandonBulk handles a failed bulk load and returns the error to show. If the load is not worth
// resuming, abandonBulk aborts it, so that the edge type accepts writes again.
func abandonBulk(ctx context.Context, session *upload.Session, cause error) error {
	if ctx.Err() != nil {
		cause = errors.New("interrupted")
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), bulkAbortTimeout)
	defer cancel()
	permanent := cli.ErrorInfo(cause).GetReason() == "BULK_LOAD_REJECTED" || errors.Is(cause, graph.ErrLabelLimit) ||
		errors.Is(cause, errBadRow) || errors.Is(cause, errInUse)
	if (!session.HasParts() || permanent) && session.Abort(ctx) == nil {
		return fmt.Errorf("the bulk load was aborted and imported nothing: %w", cause)
	}
	return fmt.Errorf(
		"the bulk load is unfinished (run the same command again to resume it, or `liana import abort`): %w", cause)
}
