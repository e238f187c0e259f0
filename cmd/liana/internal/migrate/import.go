package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ImportOptions configure Import. The fields correspond to the flags of "liana import".
type ImportOptions struct {
	load.BatchOptions
	Wait         lianav1.Wait
	Policy       string
	Duplicates   string // if empty, it is "first", except that doubtful duplicates stop the import
	RejectsFile  string
	NoResume     bool
	ProgressFile string
	Rate         int
	Mode         string
	TempDir      string
	// Add, if not empty, names an import that adds to the counters instead of setting them. Each counter
	// accepts a name only once.
	Add string
}

// Validate returns a usage error for invalid options.
func (o *ImportOptions) Validate() error {
	if err := CheckPolicy(o.Policy); err != nil {
		return err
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

	if len(o.Add) > graph.MaxReceipt || !utf8.ValidString(o.Add) {
		return cli.Usagef("--add: want a name of 1 to %d bytes of UTF-8, got %q", graph.MaxReceipt, o.Add)
	}
	if o.Rate < 0 {
		return cli.Usagef("--rows-per-second: want a positive number, or 0 for no limit, got %d", o.Rate)
	}
	return o.BatchOptions.Validate()
}

// Overwrites reports whether an import of source can replace counters or edges that target stores.
func (o *ImportOptions) Overwrites(ctx context.Context, source Source, target Target) (bool, error) {
	info := source.info()
	setsCounters := info.hasCounters && o.Add == ""
	hasEdges := len(info.mappings) > 0 || info.byType
	rowsWin := o.Duplicates == "last" || o.Duplicates == "newest"
	replacesEdges := hasEdges && rowsWin
	if setsCounters || replacesEdges {
		return true, nil
	}

	schema, err := cli.FetchSchema(ctx, target.Admin)
	if err != nil {
		return false, err
	}

	// If a type resolves conflicts by time, a newer row replaces the stored edge regardless of the options.
	for _, def := range schema.EdgeTypes() {
		isMapped := slices.ContainsFunc(info.mappings, func(m *Mapping) bool { return m.Type == def.Name })
		isImported := isMapped || info.byType
		if isImported && def.ConflictWindow > 0 && target.mayHaveEdges(ctx, def.Name) {
			return true, nil
		}
	}
	return false, nil
}

// CheckPolicy returns a usage error unless policy is a valid value of --policy.
func CheckPolicy(policy string) error {
	if policy != "stop" && policy != "skip" {
		return cli.Usagef("--policy: want stop or skip, got %q", policy)
	}
	return nil
}

// Target is the Liana cluster to import into or to verify. Its clients must retry each unary
// call and apply a deadline to it.
type Target struct {
	Graph    lianav1.GraphClient
	Counters lianav1.CountersClient
	Admin    lianav1.AdminClient
	Uploads  lianav1.UploadsClient
	Changes  lianav1.ChangesClient
	// Addr is the server address. It appears in commands that are suggested to the user.
	Addr string
	// StallTimeout limits the wait for each message of a stream. Zero selects a default.
	StallTimeout time.Duration
	// Fence, if not nil, returns an error once the source may no longer change the cluster.
	Fence func(context.Context) error
}

func (t Target) checkFence(ctx context.Context) error {
	if t.Fence == nil {
		return nil
	}
	return t.Fence(ctx)
}

// mayHaveEdges returns false only if an export of the edge type is empty. A failed export must not stop
// the import, because an API key may be allowed to write but not to export.
func (t Target) mayHaveEdges(ctx context.Context, edgeType string) bool {
	errFound := errors.New("found an edge")
	reader := export.Reader{Admin: t.Admin, StallTimeout: t.StallTimeout, Console: cli.Console{Stderr: io.Discard}}
	_, err := reader.Edges(ctx, edgeType, func(*lianav1.Edge) error { return errFound })
	return err != nil
}

// Source is data to import. See OpenEdgeFile, OpenCounterFile, OpenTable and OpenRedis.
type Source interface {
	io.Closer
	info() sourceInfo
	// rows returns a reader that resumes at the given bookmark, which comes from a previously read
	// row. A nil bookmark means the start. pageRows is a hint for how many rows to fetch at once.
	rows(ctx context.Context, after json.RawMessage, pageRows int) (rowReader, error)
}

// sourceInfo describes a Source.
type sourceInfo struct {
	// An import resumes only if identity and the JSON encoding of settings have not changed.
	identity string
	settings any
	// noun is the word for the source in messages, such as "file". rowNoun is the word for a row,
	// such as "line".
	noun, rowNoun string
	// path is the input file, if there is one. The import must not overwrite it.
	path string
	// size is the size of the input file in bytes, or 0 if it is unknown.
	size int64
	// progressFile is the default checkpoint file. It is empty if an import of this source cannot resume.
	progressFile string
	// defaultTime is the timestamp for rows that have none, in Unix microseconds. Zero means no default.
	defaultTime int64
	// unitAdvice names the flags that select the unit of times. It is empty if the unit is known.
	unitAdvice string
	mappings   []*Mapping
	// byType is true if each row names its edge type. mappings is then empty.
	byType bool
	// hasCounters is true if the source has rows that are counters.
	hasCounters bool
	// countersExpire is true if the source's counters can have expiry times.
	countersExpire bool
	// mustImportRows makes it an error if every row is rejected.
	mustImportRows bool
	// format describes the format and columns of a file.
	format string
	// bind, if non-nil, receives the schema before any row is read.
	bind func(*graph.Schema)
	// parts lists the selections whose first rows are checked before anything is written.
	parts []sourcePart
	// doubts, if non-nil, returns the doubts that are specific to the kind of source. It receives the
	// first valid edges.
	doubts func(context.Context, []*lianav1.Mutation) ([]Doubt, error)
	// duplicates lists the valid values of --duplicates.
	duplicates []string
	// resolveDuplicates, if non-nil, decides which rows the source returns, or returns doubts. It
	// receives the value of --duplicates, and must be called after bind.
	resolveDuplicates func(context.Context, string) ([]Doubt, error)
	// filtered makes it an error if the source returns no rows.
	filtered bool
	// staticCounters is true if the counters of the source do not change during the import.
	staticCounters bool
	// readCounters sets each row to its counter's current value in the source. It is nil if the
	// source has no counters.
	readCounters func(context.Context, []*load.CounterRow) error
	// metrics lists the metrics that the flags of a table or of Redis keys select.
	metrics []metricMapping
	// shardedBy is "src" or "dst" if the source has several tables, and that ID alone selects the table of a row.
	shardedBy string
	// addConflict, if not empty, is the reason that --add cannot be used with the source.
	addConflict string
}

// Summary is the result of an import. For a resumed import, the counts include the earlier runs.
type Summary struct {
	Counts
	// Warnings maps each warning to the number of rows that it applies to.
	Warnings map[string]uint64 `json:"warnings,omitempty"`
}

// Import copies the rows of source to target. The options must be valid. The summary is nil if
// the import failed during setup. Otherwise it is returned even if there is an error.
func Import(
	ctx context.Context, source Source, target Target, opts ImportOptions, console cli.Console,
) (*Summary, error) {
	if err := target.checkFence(ctx); err != nil {
		return nil, err
	}

	info := source.info()
	r := &importer{
		target:       target,
		source:       info,
		console:      console,
		stopAtBadRow: opts.Policy == "stop",
		bar:          console.NewProgress("rows"),
	}
	if info.progressFile != "" {
		r.progress.name = cmp.Or(opts.ProgressFile, info.progressFile)
	}

	node, err := target.Admin.GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err != nil {
		return nil, err
	}
	if err := checkOutputPaths(info.path, opts.RejectsFile, r.progress); err != nil {
		return nil, err
	}

	first, err := prepareImport(ctx, source, target, opts)
	if err != nil {
		return nil, err
	}
	r.schema = first.schema

	if r.checkpoint, err = newCheckpoint(ctx, target, info, node.GetClusterId()); err != nil {
		return nil, err
	}
	r.checkpoint.Add = opts.Add
	if !opts.NoResume {
		if err := r.resume(ctx); err != nil {
			return nil, err
		}
	}

	if opts.Duplicates == "" && r.counts.Read == 0 {
		if err := first.checkOverwrite(ctx, source, target); err != nil {
			return nil, err
		}
	}

	if err := r.openRejects(opts.RejectsFile); err != nil {
		return nil, err
	}

	err = r.finish(r.loadSource(ctx, source, opts))
	if err == nil && info.mustImportRows && r.counts.Read > 0 && r.counts.Rejected == r.counts.Read {
		err = errors.New(
			"nothing was imported, because every row was rejected; use --dry-run to see how the rows are read")
	}
	if err == nil && info.filtered && r.counts.Read == 0 {
		err = errors.New("nothing was imported, because --where left no rows")
	}
	return &Summary{r.counts, r.checkpoint.Warnings}, err
}

func (r *importer) loadRows(ctx context.Context, source Source, opts ImportOptions) error {
	batchRows := opts.BatchSize
	if opts.Rate > 0 {
		// Responses are not processed while the rate limiter sleeps between batches. Limit the batch
		// size so that each sleep lasts about 100 ms.
		batchRows = min(batchRows, max(1, opts.Rate/10))
	}

	rows, err := source.rows(ctx, r.checkpoint.Bookmark, batchRows)
	if err != nil {
		return err
	}
	if edgeType := r.checkpoint.currentType(); edgeType != "" {
		rows = typeFilter{rows, edgeType, r.checkpoint.Pass == 0}
	}
	batches := &batcher{
		rows:         rows,
		stopAtBadRow: r.stopAtBadRow,
		batchRows:    batchRows,
		throttle:     load.NewThrottle(opts.Rate),
	}

	session, err := r.beginBulk(ctx, opts)
	if err != nil {
		return err
	}
	if session != nil {
		return r.loadBulk(ctx, session, batches)
	}

	err = load.Run(ctx, load.Options{
		Client: r.target.Graph,
		Source: batches,
		Counters: &load.CounterSync{
			Client:     r.target.Counters,
			ReadSource: r.source.readCounters,
			Static:     r.source.staticCounters,
			Receipt:    opts.Add,
		},
		Wait:       opts.Wait,
		InFlight:   opts.InFlight,
		Overwrite:  r.overwriteRule(opts.Duplicates),
		Sequential: r.hasDegreeLimit,
		OnBatch: func(b *load.Batch, result load.Result) error {
			// The migration may finish while an import is still running.
			if r.progress.due() {
				if err := r.target.checkFence(ctx); err != nil {
					return err
				}
			}
			return r.recordBatch(b, result)
		},
	})
	if err != nil {
		return err
	}
	return r.checkNotRestored(ctx)
}

// hasDegreeLimit implements load.Options.Sequential. The limit must reject the last rows of a vertex.
func (r *importer) hasDegreeLimit(m *lianav1.Mutation) bool {
	def, ok := r.schema.EdgeType(m.Type)
	return ok && def.MaxOutDegree > 0
}

// overwriteRule returns the value of load.Options.Overwrite.
func (r *importer) overwriteRule(duplicates string) func(context.Context, []*lianav1.Mutation) ([]bool, error) {
	switch duplicates {
	case "last":
		return func(_ context.Context, ms []*lianav1.Mutation) ([]bool, error) {
			return slices.Repeat([]bool{true}, len(ms)), nil
		}
	case "newest":
		return func(ctx context.Context, ms []*lianav1.Mutation) (newer []bool, err error) {
			stored, err := storedEdges(ctx, r.target, r.schema, ms)
			for i, e := range stored {
				def, _ := r.schema.EdgeType(ms[i].Type) // An update would remove the labels of the other rows.
				newer = append(newer, e != nil && ms[i].Time > e.Time && def.Labels != graph.ManyLabels)
			}
			return newer, err
		}
	}
	return nil
}

// newCheckpoint returns the checkpoint of a new import. The source must have been prepared.
func newCheckpoint(ctx context.Context, target Target, info sourceInfo, cluster string) (checkpoint, error) {
	settings, err := json.Marshal(info.settings)
	if err != nil {
		return checkpoint{}, fmt.Errorf("encoding the import settings: %w", err)
	}
	resp, err := target.Counters.Get(ctx, tokenRequest(""))
	return checkpoint{Source: info.identity, Mapping: string(settings), Cluster: cluster, Token: resp.GetToken()}, err
}

func prepareImport(ctx context.Context, source Source, target Target, opts ImportOptions) (inspection, error) {
	info := source.info()
	switch {
	case opts.Duplicates != "" && len(info.duplicates) == 0:
		return inspection{}, cli.Usagef("duplicates: this source must have only one row for each vertex")
	case opts.Duplicates != "" && !slices.Contains(info.duplicates, opts.Duplicates):
		return inspection{}, cli.Usagef("--duplicates: for this source, want one of %s; got %q",
			strings.Join(info.duplicates, ", "), opts.Duplicates)
	case opts.Add != "" && info.readCounters == nil:
		return inspection{}, cli.Usagef("--add: applies only to counters, but the source has none")
	case opts.Add != "" && info.addConflict != "":
		return inspection{}, cli.Usagef("--add: %s", info.addConflict)
	}
	out, err := prepare(ctx, source, target, opts.Duplicates, opts.BatchSize)
	if err != nil {
		return out, err
	}
	return out, checkMetrics(out.schema, info.metrics, true)
}

// tokenRequest returns a dummy counter read whose response carries a current consistency token. The
// server also validates the given token, if any. The counter does not need to exist.
func tokenRequest(token string) *lianav1.GetCounterRequest {
	return &lianav1.GetCounterRequest{
		Counter:     &lianav1.CounterRef{Key: "import"},
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE, Token: token},
	}
}
