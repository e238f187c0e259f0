package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ImportOptions configure Import. The fields correspond to the flags of "liana import".
type ImportOptions struct {
	load.BatchOptions
	Wait         lianav1.Wait
	Policy       string
	Duplicates   string
	RejectsFile  string
	NoResume     bool
	ProgressFile string
	Rate         int
	Mode         string
	TempDir      string
}

// Validate returns a usage error for invalid options.
func (o *ImportOptions) Validate() error {
	if o.Policy != "stop" && o.Policy != "skip" {
		return cli.Usagef("--policy: want stop or skip, got %q", o.Policy)
	}
	if o.Duplicates != "first" && o.Duplicates != "last" {
		return cli.Usagef("--duplicates: want first or last, got %q", o.Duplicates)
	}
	if o.Mode != "auto" && o.Mode != "bulk" && o.Mode != "online" {
		return cli.Usagef("--mode: want auto, bulk or online, got %q", o.Mode)
	}
	if o.Mode == "bulk" && o.Rate > 0 {
		return cli.Usagef("--rate: a bulk load has no rate limit; use --mode online")
	}
	if o.Rate < 0 {
		return cli.Usagef("--rate: want rows per second, or 0 for no limit, got %d", o.Rate)
	}
	return o.BatchOptions.Validate()
}

// Target is the Liana cluster to import into or to verify. Its clients must retry each unary
// call and apply a deadline to it.
type Target struct {
	Graph    lianav1.GraphClient
	Counters lianav1.CountersClient
	Admin    lianav1.AdminClient
	BulkLoad lianav1.BulkLoadClient
	// Addr is the server address. It appears in commands that are suggested to the user.
	Addr string
	// StallTimeout limits the wait for each message of a stream. Zero selects a default.
	StallTimeout time.Duration
}

// Source is data to import. See OpenEdgeFile, OpenCounterFile, OpenTable and OpenRedis.
type Source interface {
	io.Closer
	info() sourceInfo
	// rows returns a reader that resumes at the given position, which comes from a previously read
	// row. A nil position means the start. pageRows is a hint for how many rows to fetch at once.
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
	mappings    []*Mapping
	// byType is true if each row names its edge type. mappings is then empty.
	byType bool
	// mustImportRows makes it an error if every row is rejected.
	mustImportRows bool
	// format describes the format and columns of a file.
	format string
	// bind, if non-nil, receives the schema before any row is read.
	bind func(*graph.Schema)
	// checkTimeUnit, if non-nil, returns an error if the first times of the source are in 1970. It
	// must be called after bind, and before anything is written.
	checkTimeUnit func(context.Context) error
	// readCounters sets each row to its counter's current value in the source. It is nil if the
	// source has no counters.
	readCounters func(context.Context, []*load.CounterRow) error
}

// Summary is the result of an import. For a resumed import, the counts include the earlier runs.
type Summary struct {
	Counts
	// Warnings maps each warning to the number of rows that it applies to.
	Warnings map[string]uint64 `json:"warnings,omitempty"`
}

// Import copies the rows of source to target. The options must be valid. The summary is nil if
// the import failed during setup. Otherwise it is returned even if there is an error.
func Import(ctx context.Context, source Source, target Target, opts ImportOptions, console cli.Console) (*Summary, error) {
	info := source.info()
	r := &importer{target: target, source: info, console: console, stopAtBadRow: opts.Policy == "stop",
		bar: console.NewProgress("rows")}
	if info.progressFile != "" {
		r.progress.name = cmp.Or(opts.ProgressFile, info.progressFile)
	}
	var err error
	if r.checkpoint, err = newCheckpoint(ctx, target, info); err != nil {
		return nil, err
	}
	if err := checkOutputPaths(info.path, opts.RejectsFile, r.progress); err != nil {
		return nil, err
	}
	if !opts.NoResume {
		if err := r.resume(ctx); err != nil {
			return nil, err
		}
	}
	if err := r.openRejects(opts.RejectsFile); err != nil {
		return nil, err
	}
	err = r.finish(r.loadSource(ctx, source, opts))
	if err == nil && info.mustImportRows && r.counts.Read > 0 && r.counts.Rejected == r.counts.Read {
		err = errors.New("nothing was imported, because every row was rejected; use --dry-run to see how the rows are read")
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
	rows, err := source.rows(ctx, r.checkpoint.Position, batchRows)
	if err != nil {
		return err
	}
	if edgeType := r.checkpoint.currentType(); edgeType != "" {
		rows = typeFilter{rows, edgeType, r.checkpoint.Pass == 0}
	}
	batches := &batcher{rows: rows, stopAtBadRow: r.stopAtBadRow, batchRows: batchRows, throttle: load.NewThrottle(opts.Rate)}
	session, err := r.beginBulk(ctx, opts)
	if err != nil {
		return err
	}
	if session != nil {
		return r.loadBulk(ctx, session, batches)
	}
	var firstRetry sync.Once
	err = load.Run(ctx, load.Options{
		Client:       r.target.Graph,
		Source:       batches,
		Counters:     &load.CounterSync{Client: r.target.Counters, ReadSource: r.source.readCounters},
		Wait:         opts.Wait,
		InFlight:     opts.InFlight,
		Overwrite:    opts.Duplicates == "last",
		StallTimeout: r.target.StallTimeout,
		OnBatch:      r.recordBatch,
		OnRetry: func(cause error) {
			firstRetry.Do(func() { r.logf("retrying for up to %s: %s", load.DefaultRetryTimeout, status.Convert(cause).Message()) })
		},
	})
	if err != nil {
		return err
	}
	return r.checkNotRestored(ctx)
}

// newCheckpoint checks the source against the schema, and returns the checkpoint of a new import.
func newCheckpoint(ctx context.Context, target Target, info sourceInfo) (checkpoint, error) {
	settings, err := json.Marshal(info.settings)
	if err != nil {
		return checkpoint{}, fmt.Errorf("encoding the import settings: %w", err)
	}
	node, err := target.Admin.GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err != nil {
		return checkpoint{}, err
	}
	if err := prepareToWrite(ctx, target, info); err != nil {
		return checkpoint{}, err
	}
	resp, err := target.Counters.Get(ctx, tokenRequest(""))
	return checkpoint{Source: info.identity, Mapping: string(settings), Cluster: node.GetClusterId(), Token: resp.GetToken()}, err
}

// prepareToWrite is like bindSchema, but also checks the unit of the source's times.
func prepareToWrite(ctx context.Context, target Target, info sourceInfo) error {
	if err := bindSchema(ctx, target, info); err != nil || info.checkTimeUnit == nil {
		return err
	}
	return info.checkTimeUnit(ctx)
}

// tokenRequest returns a dummy counter read whose response carries a current consistency token. The
// server also validates the given token, if any. The counter does not need to exist.
func tokenRequest(token string) *lianav1.GetCounterRequest {
	return &lianav1.GetCounterRequest{
		Counter:     &lianav1.CounterRef{Key: "import"},
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE, Token: token},
	}
}
