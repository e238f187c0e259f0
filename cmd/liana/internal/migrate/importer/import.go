package importer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Options configure Run. The fields correspond to the flags of "liana import".
type Options struct {
	load.BatchOptions
	Wait         lianav1.Wait
	Policy       string
	Duplicates   string // if empty, it is "first", except that ambiguous duplicates stop the import
	RejectsFile  string
	NoResume     bool
	ProgressFile string
	Rate         int
	Mode         string
	TempDir      string
	// Add, if not empty, names an import that adds to the counters instead of setting them. Each counter
	// accepts a name only once.
	Add string
	// PeriodsSince is the start of the periods that are imported beside the totals. See datasource.CheckTotals.
	PeriodsSince string
	// AllowEmptyPeriods skips the search for a value in each of those periods.
	AllowEmptyPeriods bool
	// SkipExpired skips the edges that are older than the ttl of their type, instead of rejecting them.
	SkipExpired bool
	// KeepErased skips the rows of deleted vertices, and RestoreErased imports them. They are rejected by default.
	KeepErased, RestoreErased bool
	// Confirm is called before the import first replaces stored data, which its argument describes. An error stops
	// the import. Nil means that the user has consented in advance.
	Confirm func(ctx context.Context, what string) error
}

// Validate returns a usage error for invalid options.
func (o *Options) Validate() error {
	if o.Policy != "stop" && o.Policy != "skip" {
		return cli.Usagef("--policy: want stop or skip, got %q", o.Policy)
	}
	if !slices.Contains([]string{"", "first", "last", "newest", "sum"}, o.Duplicates) {
		return cli.Usagef(
			"--duplicates: want first, last, newest (for a file of edges) or sum (for a file of counters), got %q",
			o.Duplicates)
	}

	if o.Mode != "auto" && o.Mode != "bulk" && o.Mode != "online" {
		return cli.Usagef("--mode: want auto, bulk or online, got %q", o.Mode)
	}
	if o.Mode == "bulk" && o.Rate > 0 {
		return cli.Usagef("--rows-per-second: a bulk load has no rate limit; use --mode online")
	}

	if o.KeepErased && o.RestoreErased {
		return cli.Usagef("--keep-erased and --restore-erased exclude each other")
	}

	if len(o.Add) > graph.MaxReceipt || !utf8.ValidString(o.Add) {
		return cli.Usagef("--add: want a name of 1 to %d bytes of UTF-8, got %q", graph.MaxReceipt, o.Add)
	}
	if o.PeriodsSince != "" {
		if _, err := cli.ParseEdgeTime("--periods-since", o.PeriodsSince, time.Now()); err != nil {
			return err
		}
	}
	if o.Rate < 0 {
		return cli.Usagef("--rows-per-second: want a positive number, or 0 for no limit, got %d", o.Rate)
	}
	return o.BatchOptions.Validate()
}

// Summary is the result of an import. For a resumed import, the counts include the earlier runs.
type Summary struct {
	Counts
	// Warnings maps each warning to the number of rows that it applies to.
	Warnings map[string]uint64 `json:"warnings,omitempty"`
}

// Run copies the rows of source to target. The options must be valid. The summary is nil if
// the import failed during setup. Otherwise it is returned even if there is an error.
func Run(
	ctx context.Context, source datasource.Source, target datasource.Target, opts Options, console cli.Console,
) (*Summary, error) {
	if err := target.CheckCutover(ctx); err != nil {
		return nil, err
	}

	info := source.Info()
	r := &importer{
		target:       target,
		source:       info,
		console:      console,
		stopAtBadRow: opts.Policy == "stop",
		bar:          console.NewProgress("rows"),
	}
	if info.ProgressFile != "" {
		r.progress.name = cmp.Or(opts.ProgressFile, info.ProgressFile)
	}

	if err := checkOutputPaths(info.Path, opts.RejectsFile, r.progress); err != nil {
		return nil, err
	}

	first, err := datasource.PrepareImport(ctx, source, target, opts.Duplicates, opts.Add != "", opts.BatchSize)
	if err != nil {
		return nil, err
	}
	r.schema = first.Schema
	searched := &target
	if opts.AllowEmptyPeriods {
		searched = nil
	}
	file := datasource.ForCheck(source)
	source = datasource.CheckTotals(source, first.Schema, opts.PeriodsSince, searched)

	if err := target.History.Advance(ctx); err != nil {
		return nil, err
	}
	if r.checkpoint, err = newCheckpoint(info); err != nil {
		return nil, err
	}
	r.checkpoint.Add = opts.Add
	if !opts.NoResume {
		if err := r.resume(ctx); err != nil {
			return nil, err
		}
	}

	if file != nil && r.checkpoint.Bookmark == nil { // The run that saved a checkpoint has checked the same file.
		if err := checkFile(ctx, file, first.Schema, searched, opts, console); err != nil {
			return nil, err
		}
	}

	if opts.Duplicates == "" && r.counts.Read == r.counts.Skipped {
		if err := first.CheckOverwrite(ctx, source, target); err != nil {
			return nil, err
		}
	}

	if err := r.prepareConsent(ctx, opts); err != nil {
		return nil, err
	}

	if err := r.openRejects(opts.RejectsFile); err != nil {
		return nil, err
	}

	err = r.finish(ctx, r.loadRows(ctx, source, opts))
	attempted := r.counts.Read - r.counts.Skipped
	if err == nil && info.MustImportRows && attempted > 0 && r.counts.Rejected == attempted {
		err = errors.New(
			"nothing was imported, because every row was rejected; use --dry-run to see how the rows are read")
	}
	if err == nil && info.Filtered && r.counts.Read == 0 {
		err = errors.New("nothing was imported, because --where left no rows")
	}
	return &Summary{r.counts, r.checkpoint.Warnings}, err
}

func (r *importer) loadRows(ctx context.Context, source datasource.Source, opts Options) error {
	batchRows := opts.BatchSize
	if opts.Rate > 0 {
		// Responses are not processed while the rate limiter sleeps between batches. Limit the batch
		// size so that each sleep lasts about 100 ms.
		batchRows = min(batchRows, max(1, opts.Rate/10))
	}

	bulkType, err := r.chooseBulkType(ctx, source, opts)
	if err != nil {
		r.progress = progressFile{} // This run has made no progress to save.
		return err
	}

	rows, err := source.Rows(ctx, r.checkpoint.Bookmark, batchRows)
	if err != nil {
		return err
	}
	var batches load.BatchSource = &batcher{
		rows:         rows,
		stopAtBadRow: r.stopAtBadRow,
		skipExpired:  opts.SkipExpired,
		rowsReplace:  r.overwriteRule(opts.Duplicates) != nil,
		batchRows:    batchRows,
		throttle:     load.NewThrottle(opts.Rate),
	}
	erasures := &datasource.ErasureCheck{
		Schema:      r.schema,
		DefaultTime: r.source.DefaultTime,
		Restoring:   opts.RestoreErased,
	}
	batches = unerasedBatches{source: batches, target: r.target, check: erasures, skip: opts.KeepErased}

	session, err := r.beginBulk(ctx, bulkType, opts)
	if err != nil {
		r.progress = progressFile{}
		return err
	}
	if session != nil {
		erasures.Frozen = true // The cluster refuses to delete the vertices that a bulk load may connect.
		return r.loadBulk(ctx, session, batches, opts.Mode != "bulk")
	}

	err = load.Run(ctx, load.Options{
		Client: r.target.Graph,
		Source: guardedBatches{batches, r.target},
		Counters: &load.CounterSync{
			Client:     r.target.Counters,
			ReadSource: r.readCounters,
			Static:     r.source.StaticCounters,
			Receipt:    opts.Add,
			Confirm:    r.confirm,
		},
		Wait:       opts.Wait,
		InFlight:   opts.InFlight,
		Overwrite:  r.withConsent(r.overwriteRule(opts.Duplicates)),
		Sequential: r.hasDegreeLimit,
		OnBatch:    func(b *load.Batch, s load.Result) error { return r.recordBatch(ctx, b, s) },

		OnAbandoned: r.recordAbandoned,
	})
	if bad, ok := errors.AsType[*badRowError](err); ok && bad.Hidden != nil {
		bad.Reason = r.nameHiddenVertex(ctx, bad.Hidden) + " is hidden; " +
			"add --policy skip to omit the rows of hidden vertices and all other bad rows"
	}
	return err
}

// nameHiddenVertex returns the vertex because of which the server rejected m. It names both if it cannot tell.
func (r *importer) nameHiddenVertex(ctx context.Context, m *lianav1.Mutation) string {
	def, _ := r.schema.EdgeType(m.Type)
	src := &lianav1.Vertex{Type: r.schema.VertexTypeName(def.From), Id: m.SrcId}
	dst := &lianav1.Vertex{Type: cmp.Or(m.DstType, r.schema.VertexTypeName(def.To)), Id: m.DstId}

	for _, v := range []*lianav1.Vertex{src, dst} {
		job, err := r.target.Graph.GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
		if err == nil && job.GetState() != lianav1.VertexState_VERTEX_ACTIVE {
			return cli.FormatVertex(v)
		}
	}
	return cli.FormatVertex(src) + " or " + cli.FormatVertex(dst)
}

// guardedBatches checks the cutover marker after each read, because the migration may finish while an import is
// still running.
type guardedBatches struct {
	source load.BatchSource
	target datasource.Target
}

func (g guardedBatches) Next(ctx context.Context) (*load.Batch, error) {
	b, err := g.source.Next(ctx)
	if err != nil {
		return nil, err
	}
	if err := g.target.CheckCutover(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// readCounters implements load.CounterSync.ReadSource. It checks the cutover marker as guardedBatches does.
func (r *importer) readCounters(ctx context.Context, rows []*load.CounterRow) error {
	if err := r.source.ReadCounters(ctx, rows); err != nil {
		return err
	}
	return r.target.CheckCutover(ctx)
}

// hasDegreeLimit implements load.Options.Sequential. The limit must reject the last rows of a vertex.
func (r *importer) hasDegreeLimit(m *lianav1.Mutation) bool {
	def, ok := r.schema.EdgeType(m.Type)
	return ok && def.MaxOutDegree > 0
}

// overwriteRule returns the value of load.Options.Overwrite. It skips the types that resolve conflicts by time,
// because a row that did not change such an edge has lost against it.
func (r *importer) overwriteRule(duplicates string) load.OverwriteRule {
	switch duplicates {
	case "last":
		return func(_ context.Context, ms []*lianav1.Mutation) ([]bool, error) {
			var overwrite []bool
			for _, m := range ms {
				def, _ := r.schema.EdgeType(m.Type)
				overwrite = append(overwrite, def.ConflictWindow == 0)
			}
			return overwrite, nil
		}
	case "newest":
		return func(ctx context.Context, ms []*lianav1.Mutation) (newer []bool, err error) {
			stored, err := datasource.StoredEdges(ctx, r.target, r.schema, ms)
			for i, e := range stored {
				def, _ := r.schema.EdgeType(ms[i].Type) // An update would remove the labels of the other rows.
				updatable := def.Labels != graph.ManyLabels && def.ConflictWindow == 0
				newer = append(newer, e != nil && ms[i].Time > e.Time && updatable)
			}
			return newer, err
		}
	}
	return nil
}

// newCheckpoint returns the checkpoint of a new import. The source must have been prepared.
func newCheckpoint(info datasource.Info) (checkpoint, error) {
	settings, err := json.Marshal(info.Settings)
	if err != nil {
		return checkpoint{}, fmt.Errorf("encoding the import settings: %w", err)
	}
	return checkpoint{Source: info.Identity, Mapping: string(settings)}, nil
}

// Preview converts the first rows of source as Run would. It reads the schema from target, but
// writes nothing. It does not predict the errors that depend on stored data, such as max_out_degree. If
// the first rows of a file are valid, it also checks the others, and may return both a result and an error.
func Preview(
	ctx context.Context, source datasource.Source, target datasource.Target, opts Options, console cli.Console,
) (*datasource.PreviewResult, error) {
	first, err := datasource.PrepareImport(ctx, source, target, opts.Duplicates, opts.Add != "", opts.BatchSize)
	if err != nil {
		return nil, err
	}
	if opts.Duplicates == "" {
		if err := first.CheckOverwrite(ctx, source, target); err != nil {
			return nil, err
		}
	}

	file := datasource.ForCheck(source)
	source = datasource.CheckTotals(source, first.Schema, opts.PeriodsSince, nil)
	preview, err := datasource.ReadPreview(ctx, source, opts.Add != "")
	if err != nil {
		return nil, err
	}
	for i, row := range preview.Rows {
		if row.OlderThanTTL && !opts.SkipExpired {
			preview.Rows[i] = datasource.PreviewRow{Number: row.Number, Rejected: errOlderThanTTL.Error()}
		}
	}

	if file == nil || preview.HasRejected() {
		return preview, nil
	}
	return preview, checkFile(ctx, file, first.Schema, nil, opts, console)
}
