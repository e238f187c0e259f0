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
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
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

// chooseBulkType returns the edge type to load in bulk, or "" if the import should use ordinary writes. The cluster
// commits one type at a time, so the failure of a second type would leave the first behind.
func (r *importer) chooseBulkType(ctx context.Context, source datasource.Source, opts Options) (string, error) {
	if wanted, err := r.wantsBulk(ctx, opts); err != nil || !wanted {
		return "", err
	}

	if !r.source.ByType {
		if len(r.source.Mappings) != 1 || r.source.ReadCounters != nil {
			return "", cli.Usagef("--mode: a bulk load reads only edges from a file or a table; use --mode online")
		}
		return r.source.Mappings[0].Type, nil
	}
	if r.source.Path == "" {
		return "", cli.Usagef("--mode: a bulk load of a stream needs --edge-type, --from and --to")
	}

	first, second, err := r.findTypes(ctx, source)
	if err != nil || second == "" {
		return first, err
	}

	reason := fmt.Sprintf("a bulk load takes one edge type, but the file has %q and %q; "+
		"select one type for each run, as in --where type=%[1]s", first, second)
	if opts.Mode == "bulk" {
		return "", cli.Usagef("--mode: %s, or use --mode online", reason)
	}
	r.logf("importing with ordinary writes: %s", reason)
	return "", r.checkNoLoad(ctx)
}

// findTypes returns the first two edge types of a source. A type is "" if the source has fewer.
func (r *importer) findTypes(ctx context.Context, source datasource.Source) (first, second string, _ error) {
	rows, err := source.Rows(ctx, nil, 0)
	if err != nil {
		return "", "", err
	}

	bar := r.console.NewProgress("rows scanned")
	defer bar.Clear()
	for n := uint64(1); ctx.Err() == nil; n++ {
		row, err := rows.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return first, "", nil
		case datasource.IsRowError(err): // The import reports the row.
		case err != nil:
			return "", "", err
		case first == "":
			first = row.Mapping.Type
		case first != row.Mapping.Type:
			return first, row.Mapping.Type, nil
		}

		if n%10_000 == 0 {
			bar.Update(n, rows.Fraction())
		}
	}
	return "", "", ctx.Err()
}

// beginBulk starts or resumes a bulk load. It returns nil if the import should use ordinary writes.
func (r *importer) beginBulk(ctx context.Context, edgeType string, opts Options) (*upload.Session, error) {
	if edgeType == "" {
		return nil, nil
	}

	auto := opts.Mode != "bulk"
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
	case auto && (code == codes.FailedPrecondition || code == codes.PermissionDenied):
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
		err = r.abortBulk(ctx, session, err)
	}
	if err != nil {
		r.checkpoint = before
		r.counts = before.Counts
		r.stopped = true
		return err
	}

	r.progress = progress
	if err := session.Wait(ctx); err != nil {
		return fmt.Errorf(
			"the bulk load is committed and the cluster will complete it, but waiting for that failed: %v", err)
	}
	return nil
}

// refuseRow records the row at which a bulk load fails, and returns the error to show.
func (r *importer) refuseRow(bad load.RejectedRow) error {
	err := fmt.Errorf("%s %d: %s: %q; correct the row and repeat the command, or add --policy skip to omit all "+
		"bad rows", r.source.RowNoun, bad.Number, bad.Reason, bad.Text)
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
		err = r.recordBatch(ctx, b, load.Result{Created: uint64(len(b.Mutations) - len(rejected)), Rejected: rejected})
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

// abortBulk aborts a failed bulk load, so that the edge type accepts writes again, and returns the error to show.
// It returns nil if the load turns out to be committed, because only the response to the commit was lost.
func (r *importer) abortBulk(ctx context.Context, session *upload.Session, cause error) error {
	if ctx.Err() != nil {
		cause = errors.New("interrupted")
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), bulkAbortTimeout)
	defer cancel()

	err := session.Abort(ctx)
	if errors.Is(err, upload.ErrCommitted) {
		r.loadedInBulk = true
		return nil
	}
	if err != nil {
		return fmt.Errorf("the bulk load is unfinished, because the attempt to abort it did not complete "+
			"(see `liana import status`; run the same command again, or `liana import abort`): %w", cause)
	}
	return fmt.Errorf("the bulk load was aborted and imported nothing: %w", cause)
}
