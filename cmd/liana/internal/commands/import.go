package commands

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// importFlags are the flags that all imports have.
type importFlags struct {
	loadFlags
	Wait         lianav1.Wait
	policy       string
	duplicates   string
	rejectsFile  string
	noResume     bool
	progressFile string
	rate         int
}

// loadFlags are the flags of commands that send many edges.
type loadFlags struct {
	batch, inFlight int
}

func (f *loadFlags) register(cmd *cobra.Command) {
	cmd.Flags().IntVar(&f.batch, "batch", 1000, "edges in one request (1 to 10000)")
	cmd.Flags().IntVar(&f.inFlight, "in-flight", 8, "requests on the way at once (1 to 256)")
}

func (f *loadFlags) check() error {
	if f.batch < 1 || f.batch > maxBatch {
		return usagef("--batch: want 1 to %d, got %d", maxBatch, f.batch)
	}
	if f.inFlight < 1 || f.inFlight > maxInFlight {
		return usagef("--in-flight: want 1 to %d, got %d", maxInFlight, f.inFlight)
	}
	return nil
}

// configureImport adds the common import flags to cmd, and makes it import the source that open
// returns for its argument.
func (c *cli) configureImport(cmd *cobra.Command, source string, open func(context.Context, string) (Source, error)) {
	var f importFlags
	var wait waitFlag
	wait.register(cmd)
	f.loadFlags.register(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.policy, "policy", "stop", "at a bad row: stop, or skip it and go on")
	flags.StringVar(&f.duplicates, "duplicates", "first", "of several rows of one edge, and of an edge that is there, the time and properties that stay: first, or last")
	flags.StringVar(&f.rejectsFile, "rejects", "", "write bad rows to this CSV file (default: the standard error)")
	flags.StringVar(&f.progressFile, "progress-file", "", "where progress is kept (default: "+source+".liana-progress)")
	flags.IntVar(&f.rate, "rate", 0, "rows a second at most (0: as fast as it goes)")
	resume := flags.Bool("resume", true, "go on where an earlier import of the same source ended")
	flags.BoolVar(&f.noResume, "no-resume", false, "start from the beginning")
	cmd.MarkFlagsMutuallyExclusive("resume", "no-resume")
	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.noResume = f.noResume || !*resume
		f.Wait, err = wait.wait()
		if err := cmp.Or(err, f.check()); err != nil {
			return err
		}
		if args[0] == "-" && f.progressFile != "" {
			return usagef("--progress-file: an import from standard input cannot be resumed; import a file instead")
		}
		src, err := open(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		defer src.Close()
		return c.runImport(cmd.Context(), src, f)
	}
}

func (c *cli) runImport(ctx context.Context, source Source, opts importFlags) error {
	s, err := Import(ctx, source, c.migrationTarget(), opts, c.Console)
	if s == nil {
		return err
	}
	printErr := c.out.value(s, func(w io.Writer) {
		fmt.Fprintf(w, "read %d = created %d + already there %d + rejected %d\n", s.Read, s.Created, s.AlreadyThere, s.Rejected)
	})
	if err = cmp.Or(err, printErr); err == nil && s.Rejected > 0 {
		return &exitError{code: exitPartial}
	}
	return err
}

func (c *cli) migrationTarget() Target {
	return Target{Graph: c.Graph(), Counters: c.Counters(), Admin: c.Admin(), Addr: c.Conn.addr, StallTimeout: c.StallTimeout}
}

// Validate returns a usage error for invalid options.
func (f *importFlags) check() error {
	if f.policy != "stop" && f.policy != "skip" {
		return usagef("--policy: want stop or skip, got %q", f.policy)
	}
	if f.duplicates != "first" && f.duplicates != "last" {
		return usagef("--duplicates: want first or last, got %q", f.duplicates)
	}
	if f.rate < 0 {
		return usagef("--rate: want rows a second, or 0 for no limit, got %d", f.rate)
	}
	return f.loadFlags.check()
}

func (c *cli) importCommand() *cobra.Command {
	return group("import", "Add edges from a file, a database or a Redis",
		c.importFileCommand(), c.importTableCommand("mysql"), c.importTableCommand("postgres"), c.importRedisCommand())
}

// Target is the Liana cluster to import into or to verify. Its clients must apply a deadline to
// each unary call.
type Target struct {
	Graph    lianav1.GraphClient
	Counters lianav1.CountersClient
	Admin    lianav1.AdminClient
	// Addr is the server address. It appears in commands that are suggested to the user.
	Addr string
	// StallTimeout limits the wait for each message of a stream. Zero selects a default.
	StallTimeout time.Duration
}

// Source is data to import. See OpenFile, OpenTable and OpenRedis.
type Source interface {
	io.Closer
	info() sourceInfo
	// rows reads from a position that an earlier row reported, or from the start if after is nil.
	// pageRows is a hint for how many rows to fetch at once.
	rows(ctx context.Context, after json.RawMessage, pageRows int) (rowReader, error)
}

// sourceInfo describes a Source.
type sourceInfo struct {
	// An import resumes only if identity and the JSON encoding of settings have not changed.
	identity string
	settings any
	// noun and rowNoun name the source and one of its rows in messages, such as "file" and "line".
	noun, rowNoun string
	// path is the input file, if there is one. The import must not overwrite it.
	path string
	// progressFile is the default checkpoint file. It is empty if the source cannot be resumed.
	progressFile string
	// defaultTime is the time given to rows without one, in microseconds, or 0.
	defaultTime int64
	mappings    []*mapping
	// readCounters is nil if the source cannot contain counters.
	readCounters func(context.Context, []*counterRow) error
}

// Summary is the result of an import. It includes the rows of the runs that it resumed.
type Summary struct {
	counts
	// Warnings maps each warning to the number of rows that it applies to.
	Warnings map[string]uint64 `json:"warnings,omitempty"`
}

// Import copies the rows of source to target. The options must be valid. The summary is nil if
// the import failed during setup. Otherwise it is returned even if there is an error.
func Import(ctx context.Context, source Source, target Target, opts importFlags, console Console) (*Summary, error) {
	info := source.info()
	r := &importRun{target: target, source: info, stderr: console.stderr, stop: opts.policy == "stop",
		bar: console.newProgress("rows")}
	if info.progressFile != "" {
		r.progress.name = cmp.Or(opts.progressFile, info.progressFile)
	}
	var err error
	if r.checkpoint, err = newCheckpoint(ctx, target, info); err != nil {
		return nil, err
	}
	if err := checkOutputPaths(info.path, opts.rejectsFile, r.progress); err != nil {
		return nil, err
	}
	if !opts.noResume {
		if err := r.resume(ctx); err != nil {
			return nil, err
		}
	}
	if err := r.openRejects(opts.rejectsFile); err != nil {
		return nil, err
	}
	err = r.end(r.loadRows(ctx, source, opts))
	return &Summary{r.counts, r.checkpoint.Remarks}, err
}

func (r *importRun) loadRows(ctx context.Context, source Source, opts importFlags) error {
	batchRows := opts.batch
	if opts.rate > 0 {
		// Responses are not processed during a throttle delay, so keep each delay near 100 ms.
		batchRows = min(batchRows, max(1, opts.rate/10))
	}
	rows, err := source.rows(ctx, r.checkpoint.At, batchRows)
	if err != nil {
		return err
	}
	var firstRetry sync.Once
	err = runLoad(ctx, Options{
		Client:       r.target.Graph,
		Source:       &rowSource{rows: rows, stop: r.stop, batchRows: batchRows, throttle: NewThrottle(opts.rate)},
		Counters:     &counterLoader{client: r.target.Counters, read: r.source.readCounters},
		Wait:         opts.Wait,
		InFlight:     opts.inFlight,
		Overwrite:    opts.duplicates == "last",
		StallTimeout: r.target.StallTimeout,
		OnBatch:      r.settled,
		OnRetry: func(cause error) {
			firstRetry.Do(func() { r.say("retrying for up to %s: %s", defaultRetryFor, status.Convert(cause).Message()) })
		},
	})
	if err != nil {
		return err
	}
	return r.stillThere(ctx)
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
	for _, m := range info.mappings {
		if err := probe(ctx, target.Graph, m); err != nil {
			return checkpoint{}, err
		}
	}
	resp, err := target.Counters.Get(ctx, tokenRequest(""))
	return checkpoint{Source: info.identity, Mapping: string(settings), Cluster: node.GetClusterId(), Token: resp.GetToken()}, err
}

// tokenRequest returns a read that makes the server validate a consistency token, if one is given,
// and return a current one. The counter does not need to exist.
func tokenRequest(token string) *lianav1.GetCounterRequest {
	return &lianav1.GetCounterRequest{
		Counter:     &lianav1.CounterRef{Key: "import"},
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE, Token: token},
	}
}

// probe asks the server whether the types fit its schema before the first row is sent:
// rows carry ids only.
func probe(ctx context.Context, client lianav1.GraphClient, m *mapping) error {
	_, err := client.HasEdge(ctx, &lianav1.HasEdgeRequest{
		Src: &lianav1.Vertex{Type: m.From, Id: 1}, Type: m.Type, Dst: &lianav1.Vertex{Type: m.To, Id: 1}})
	if err != nil && refused(err) {
		return annotate(err, fmt.Sprintf("--type %s --from %s --to %s", m.Type, m.From, m.To))
	}
	return err
}
