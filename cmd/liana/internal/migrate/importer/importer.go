package importer

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
)

// lastSaveTimeout limits how long a failed import waits for the cluster in order to save its last checkpoint.
const lastSaveTimeout = 3 * time.Second

// importer tracks the counts, checkpoints and rejected rows of one import.
type importer struct {
	target       datasource.Target
	source       datasource.Info
	schema       *graph.Schema
	console      cli.Console
	stopAtBadRow bool
	bar          *cli.Progress
	progress     progressFile
	consent      consent
	// checkpoint is the latest resumable state. It is saved periodically.
	checkpoint checkpoint
	counts     Counts
	// stopped is set when a bad row stops the import. The checkpoint then stays before that row.
	stopped        bool
	loadedInBulk   bool // a bulk load has been committed
	inversePending uint64

	rejectsFile *os.File
	rejects     *csv.Writer // if nil, rejected rows go to stderr
}

// resume loads the checkpoint of an earlier run, if it matches this import.
func (r *importer) resume(ctx context.Context) error {
	if r.progress.name == "" {
		return nil
	}

	earlier, err := loadCheckpoint(r.progress.name)
	if err != nil { // The import would overwrite the file, and delete it at its end.
		return fmt.Errorf("cannot use %s as the progress file: %w; delete it, or choose another --progress-file",
			r.progress.name, err)
	}
	if earlier == nil {
		return nil
	}

	reason := earlier.mismatch(&r.checkpoint, r.source.Noun)
	if reason == "" {
		err := r.target.History.Verify(ctx, earlier.History)
		if errors.Is(err, cli.ErrHistoryChanged) {
			reason = "it belongs to another cluster, or a promotion or a disk snapshot may have lost its rows"
		} else if err != nil {
			return err
		}
	}
	if reason != "" {
		r.logf("ignoring %s: %s; starting from the beginning", r.progress.name, reason)
		return nil
	}

	r.checkpoint = *earlier
	r.counts = earlier.Counts
	r.bar.Resumed = earlier.Counts.Read

	r.logf("resuming after %s %d (%s already read)",
		r.source.RowNoun, r.checkpoint.LastRow, cli.Plural(r.counts.Read, "row"))
	return nil
}

func (r *importer) logf(format string, args ...any) {
	r.bar.Clear()
	r.console.Logf(format, args...)
}

// openRejects opens the --rejects file and truncates it to the size recorded in the checkpoint,
// because the rows after the checkpoint will be read again.
func (r *importer) openRejects(name string) error {
	if name == "" {
		return nil
	}

	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return err
	}
	r.rejectsFile = f
	r.rejects = csv.NewWriter(f)

	size := r.checkpoint.RejectsSize
	if info, err := f.Stat(); err != nil || info.Size() < size {
		return errors.Join(fmt.Errorf(
			"%s does not match the rejects file of the interrupted import; use --no-resume to start over", name),
			err, f.Close())
	}

	if err := f.Truncate(size); err != nil {
		return err
	}
	if _, err := f.Seek(size, io.SeekStart); err != nil {
		return err
	}

	if size == 0 {
		return r.rejects.Write([]string{r.source.RowNoun, "reason", "row"})
	}
	return nil
}

// recordBatch counts a completed batch and advances the checkpoint.
func (r *importer) recordBatch(ctx context.Context, b *load.Batch, s load.Result) error {
	vanished := slices.Concat(b.Vanished, s.Vanished)
	r.counts.Read += b.Rows
	r.counts.Skipped += uint64(len(vanished))
	r.countImported(s)

	r.explainFutureTimes(b, s.Rejected)
	rejects := slices.Concat(b.Rejected, s.Rejected)
	slices.SortFunc(rejects, func(a, b load.RejectedRow) int { return cmp.Compare(a.Number, b.Number) })
	for _, reject := range rejects {
		if err := r.reportRejected(reject); err != nil {
			return err
		}
	}
	for _, row := range vanished {
		b.AddWarning(row.Reason)
		if err := r.writeRejected(row); err != nil {
			return err
		}
	}

	r.bar.Update(r.counts.Read, b.Fraction)
	if len(rejects) > 0 && r.stopAtBadRow {
		r.stopped = true
		return &badRowError{rejects[0]}
	}
	if r.stopped {
		return nil
	}

	r.checkpoint.Bookmark = b.Bookmark
	r.checkpoint.Counts = r.counts
	r.checkpoint.LastRow = b.LastRow
	for text, times := range b.Warnings { // any order: addition is commutative
		if r.checkpoint.Warnings == nil {
			r.checkpoint.Warnings = make(map[string]uint64)
		}
		r.checkpoint.Warnings[text] += times
	}

	if r.progress.due() {
		return r.saveProgress(ctx)
	}
	return nil
}

// recordAbandoned implements load.Options.OnAbandoned. It changes neither the checkpoint nor the rejects file, because
// the next run reads the batch again.
func (r *importer) recordAbandoned(b *load.Batch, s load.Result) {
	rejected := uint64(len(b.Rejected) + len(s.Rejected))
	r.counts.Read += s.Created + s.Overwritten + s.Existing + rejected
	r.counts.Rejected += rejected
	r.countImported(s)
}

func (r *importer) countImported(s load.Result) {
	r.counts.Created += s.Created
	r.counts.Overwritten += s.Overwritten
	r.counts.Existing += s.Existing
	r.inversePending += s.InversePending
}

// explainFutureTimes adds the likely cause to each rejected mutation of b whose time is in the future.
func (r *importer) explainFutureTimes(b *load.Batch, rejected []load.RejectedRow) {
	if r.source.ZoneOption == "" {
		return
	}

	now := time.Now().UnixMicro()
	for i := range rejected {
		if at := slices.Index(b.RowNumbers, rejected[i].Number); at >= 0 && b.Mutations[at].Time > now {
			rejected[i].Reason += fmt.Sprintf("; %s is in the future, so check %s",
				cli.FormatTime(b.Mutations[at].Time), r.source.ZoneOption)
		}
	}
}

// reportRejected counts a rejected row and writes it to the rejects file or stderr.
func (r *importer) reportRejected(bad load.RejectedRow) error {
	r.counts.Rejected++
	switch {
	case r.rejects == nil && r.stopAtBadRow:
		return nil // The final error describes the row.
	case r.rejects == nil:
		r.logf("%s %d: %s: %q", r.source.RowNoun, bad.Number, bad.Reason, bad.Text)
		return nil
	}
	return r.writeRejected(bad)
}

// writeRejected writes a row to the rejects file, if there is one.
func (r *importer) writeRejected(bad load.RejectedRow) error {
	if r.rejects == nil {
		return nil
	}
	err := r.rejects.Write([]string{
		strconv.FormatUint(bad.Number, 10), export.TextCell(bad.Reason), export.TextCell(string(bad.Text)),
	})
	if err != nil {
		return fmt.Errorf("writing the rejects file: %w", err)
	}
	return nil
}

// saveProgress saves the checkpoint, unless the cluster may have lost some of its rows.
func (r *importer) saveProgress(ctx context.Context) error {
	if err := r.target.History.Advance(ctx); err != nil {
		return err
	}
	return r.save()
}

// save writes the checkpoint. The history must have advanced since the checkpoint did.
func (r *importer) save() error {
	r.checkpoint.History = r.target.History.Token()
	if r.rejects != nil && !r.stopped {
		r.rejects.Flush()
		size, err := r.rejectsFile.Seek(0, io.SeekCurrent)
		if err := errors.Join(r.rejects.Error(), err); err != nil {
			return fmt.Errorf("writing the rejects file: %w", err)
		}
		r.checkpoint.RejectsSize = size
	}
	return r.progress.save(&r.checkpoint)
}

// finish closes the import's files, prints warnings, and returns the error to show to the user.
func (r *importer) finish(ctx context.Context, err error) error {
	r.bar.Clear()

	if err != nil { // The cause may be an interrupt, or a cluster that is down.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), lastSaveTimeout)
		defer cancel()
	}
	historyErr := r.target.History.Advance(ctx)
	if err == nil || errors.Is(historyErr, cli.ErrHistoryChanged) {
		err = historyErr
	}

	imported := "all earlier rows were imported"
	if r.stopped { // The server rejected the row, but applied the other rows that it had received.
		imported += ", and so were any valid later rows in the batches already sent"
	}

	var bad *badRowError
	if errors.As(err, &bad) && !r.stopped {
		// The invalid row was never added to a batch, so it must be counted here.
		r.stopped = true
		r.counts.Read++
		if reportErr := r.reportRejected(bad.RejectedRow); reportErr != nil {
			err = errors.Join(err, reportErr)
		}
	}

	if historyErr != nil {
		r.progress = progressFile{} // The file keeps the last checkpoint that has a proof.
	}
	closeErr := r.closeFiles(err == nil)
	r.printWarnings()
	switch {
	case !r.counts.Balanced():
		return fmt.Errorf("internal error: the row counts do not add up to the rows that were read: %+v", r.counts)
	case bad != nil:
		return fmt.Errorf("stopped at a bad row (%s): %s %w", imported, r.source.RowNoun, err)
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("interrupted after %s %d; run the same command again to resume",
			r.source.RowNoun, r.checkpoint.LastRow)
	case err != nil:
		return err
	}
	return closeErr
}

// closeFiles removes the progress file if the import is complete, and saves it otherwise. It also
// closes the rejects file.
func (r *importer) closeFiles(complete bool) error {
	var err error
	if complete {
		err = r.progress.remove()
	} else {
		err = r.save()
	}
	if r.rejectsFile == nil {
		return err
	}
	r.rejects.Flush()
	return errors.Join(err, r.rejects.Error(), r.rejectsFile.Close())
}

func (r *importer) printWarnings() {
	if r.inversePending > 0 {
		r.logf("the inverse is pending for %s and will be written automatically",
			cli.Plural(r.inversePending, "created edge"))
	}
	for _, text := range slices.Sorted(maps.Keys(r.checkpoint.Warnings)) {
		r.logf("warning: %s: %s", cli.Plural(r.checkpoint.Warnings[text], "row"), text)
	}

	if r.loadedInBulk {
		r.logf("the bulk load is not yet backed up, and neither is any later write; wait for the next backup " +
			"of the backup service, or run `liana backup create`; if the cluster has a sink, run `liana sink resume`")
	}
}
