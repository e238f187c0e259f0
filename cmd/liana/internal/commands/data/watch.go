package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

type watchFlags struct {
	token, progressFile           string
	start                         string
	untilCaughtUp                 bool
	snapshot                      bool // whether to print the existing edges first; set by request
	printTokens                   bool
	kinds, edgeTypes, vertexTypes []string
	vertex                        string
}

// NewWatchCommand returns the command "liana watch".
func NewWatchCommand(env *cli.Env) *cobra.Command {
	flags := new(watchFlags)
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Stream changes to edges and counters",
		Long: `Print changes to edges and counters, one per line, until interrupted. The command reconnects
automatically if the server restarts or the connection is lost.

The cause of a change is APPLICATION for an ordinary write. Otherwise it is IMPORT, UNDO, JOB (a
hide, unhide, vertex deletion or clear), EXPIRY, DERIVED, REPAIR or SNAPSHOT.

--progress-file saves a resume token in a file, so that the next run continues where this one
stopped. Changes may be repeated but are never skipped. To detect duplicates, use each change's
hash slot and position (the position that its shard assigned).

--start snapshot first prints all existing edges as EDGE_ADDED changes without a position, and then
all changes since it started. Applying the lines in order produces an exact copy.

If a consumer crashes, lines that are still in its pipe are lost. To handle this, use --print-tokens.
Each {"resume_token": ...} line covers all lines before it. Store the latest token with your
data, and restart with --resume-token. If the consumer crashed before it stored a token, discard its
data and start again. Those lines also have a consistency token, with which a read (--token)
sees the effects of all printed changes.`,
		Example: `  liana watch
  liana watch --edge-type like --vertex note:7
  liana watch --start snapshot --progress-file likes.token --edge-type like -o json > likes.jsonl
  liana watch --start snapshot --print-tokens --edge-type like -o json | indexer
  liana watch --resume-token "$(indexer last-token)" --print-tokens --edge-type like -o json | indexer`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			request, err := flags.request()
			if err != nil {
				return err
			}
			if flags.printTokens && !env.Out.JSON {
				return cli.Usagef("--print-tokens requires -o json")
			}

			w := &watcher{watchFlags: flags, env: env, out: cli.NewLineBuffer(env.Stdout)}
			err = w.run(cmd.Context(), request)
			if cmd.Context().Err() != nil {
				return nil // An interrupt is the normal way to end a watch.
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&flags.token, "resume-token", "", "resume after this resume_token from an earlier watch")
	f.StringVar(&flags.progressFile, "progress-file", "",
		"save the resume token in this file, and resume from it if it exists")
	f.StringVar(&flags.start, "start", "now",
		"now (new changes only), oldest (the oldest retained change) or snapshot (all existing edges first)")
	f.BoolVar(&flags.printTokens, "print-tokens", false,
		"with -o json, print a resume token after each group of changes")
	f.BoolVar(&flags.untilCaughtUp, "until-caught-up", false,
		"exit after printing the changes made before the watch started, even if writes continue")
	f.StringSliceVar(&flags.kinds, "kind", nil, "print only these kinds of change: added, deleted, updated, counter")
	f.StringSliceVar(&flags.edgeTypes, "edge-type", nil, "print only edges of these types")
	f.StringSliceVar(&flags.vertexTypes, "vertex-type", nil, "print only changes that involve these vertex types")
	f.StringVar(&flags.vertex, "vertex", "", "print only changes that involve this vertex")
	cmd.MarkFlagsMutuallyExclusive("resume-token", "start")
	cmd.MarkFlagsMutuallyExclusive("resume-token", "progress-file")
	return cmd
}

var kindNames = map[string]lianav1.ChangeKind{
	"added":   lianav1.ChangeKind_EDGE_ADDED,
	"deleted": lianav1.ChangeKind_EDGE_DELETED,
	"updated": lianav1.ChangeKind_EDGE_UPDATED,
	"counter": lianav1.ChangeKind_COUNTER_CHANGED,
}

func (f *watchFlags) request() (*lianav1.WatchRequest, error) {
	r := &lianav1.WatchRequest{
		ResumeToken: f.token,
		EdgeTypes:   f.edgeTypes,
		VertexTypes: f.vertexTypes,
		HeartbeatMs: 1000,
	}

	switch f.start {
	case "now":
	case "oldest":
		r.Start = lianav1.WatchStart_WATCH_START_OLDEST
	case "snapshot":
		f.snapshot = true
	default:
		return nil, cli.Usagef("--start: want now, oldest or snapshot, got %q", f.start)
	}

	for _, name := range f.kinds {
		kind, ok := kindNames[name]
		if !ok {
			return nil, cli.Usagef("--kind: want added, deleted, updated or counter, got %q", name)
		}
		r.Kinds = append(r.Kinds, kind)
	}

	if f.vertex != "" {
		var err error
		if r.Vertex, err = cli.ParseVertex("--vertex", f.vertex); err != nil {
			return nil, err
		}
	}

	if f.progressFile == "" {
		return r, nil
	}
	text, err := os.ReadFile(f.progressFile)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if fields := strings.Fields(string(text)); len(fields) > 0 {
		r.ResumeToken = fields[0]
		f.snapshot = len(fields) > 1 // Repeat the snapshot only if it was interrupted.
	}
	return r, nil
}

// snapshotPending follows the resume token in the progress file while the initial snapshot is being printed.
// If a run is interrupted, the next run sees this marker and prints the snapshot again, but keeps the saved
// token. A newer token would skip the deletions of edges that the interrupted run had already printed.
const snapshotPending = "snapshot"

// A watcher runs one watch.
type watcher struct {
	*watchFlags
	env     *cli.Env
	out     cli.LineBuffer // flushed before each wait for changes
	encoder cli.JSONEncoder
}

// run prints changes until the watch ends.
func (w *watcher) run(ctx context.Context, request *lianav1.WatchRequest) error {
	// Only a failure leaves lines behind, and its error matters more than that of writing them.
	defer w.out.Flush()

	if err := cli.CheckUTF8(request); err != nil {
		return err
	}

	if !w.env.Out.JSON {
		fmt.Fprintln(w.env.Stdout, "CHANGE\tITEM\tTIME OR VALUE\tSLOT\tPOSITION\tCAUSE")
	}

	lastReason := ""
	w.env.Conn.OnRetry = func(err error) {
		if reason := status.Convert(err).Message(); reason != lastReason {
			lastReason = reason
			w.env.Logf("watch: %s; retrying", reason)
		}
	}

	if w.snapshot {
		if err := w.takeSnapshot(ctx, request); err != nil {
			return err
		}
	}

	request.UntilCaughtUp = w.untilCaughtUp
	stream, err := w.env.Changes().Watch(ctx, request)
	if err != nil {
		return err
	}

	readToken := ""
	for {
		m, err := stream.Recv()
		if w.untilCaughtUp && errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		readToken = cmp.Or(m.GetToken(), readToken)
		for _, change := range m.GetChanges() {
			if err := w.printChange(change); err != nil {
				return err
			}
		}

		if token := m.GetResumeToken(); token != "" {
			err = w.commitToken(token, readToken)
		} else {
			err = w.out.Flush()
		}
		if err != nil {
			return err
		}
	}
}

// takeSnapshot prints the existing edges. It sets request.ResumeToken to a token that predates the
// snapshot, so that resuming from it misses no changes.
func (w *watcher) takeSnapshot(ctx context.Context, request *lianav1.WatchRequest) error {
	streamCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := w.env.Changes().Watch(streamCtx, request)
	if err != nil {
		return err
	}
	m, err := stream.Recv()
	if err != nil {
		return err
	}
	cancel()

	request.ResumeToken = m.GetResumeToken()
	if err := w.save(request.ResumeToken, snapshotPending); err != nil {
		return err
	}

	if err := w.printSnapshot(ctx, request); err != nil {
		return err
	}
	return w.commitToken(request.ResumeToken, m.GetToken())
}

// commitToken records that all changes up to token have been printed. readToken is the watch's consistency token.
func (w *watcher) commitToken(token, readToken string) error {
	if w.printTokens {
		if _, err := fmt.Fprintf(w.out, "{\"resume_token\":%q,\"token\":%q}\n", token, readToken); err != nil {
			return err
		}
	}

	if err := w.out.Flush(); err != nil {
		return err
	}
	return w.save(token)
}

// save writes the progress file, if there is one.
func (f *watchFlags) save(words ...string) error {
	if f.progressFile == "" {
		return nil
	}
	return cli.ReplaceFile(f.progressFile, []byte(strings.Join(words, " ")+"\n"), 0o644)
}

// printSnapshot prints all existing edges that match the filters.
func (w *watcher) printSnapshot(ctx context.Context, request *lianav1.WatchRequest) error {
	if v := request.Vertex; v != nil {
		schema, err := w.env.FetchSchema(ctx)
		if err != nil {
			return err
		}
		if v.Id, err = cli.CanonicalID(v.Id, cli.HasStringIDs(schema, v.Type)); err != nil {
			return cli.Usagef("--vertex: %v", err)
		}
	}

	filter := export.Filter{Vertex: request.Vertex, VertexTypes: request.VertexTypes}
	reader := export.NewReader(w.env, export.Filter{}) // With a vertex, the reader would not take a snapshot.
	reader.Console.HideProgress = true

	kinds := request.EdgeTypes
	if len(kinds) == 0 {
		kinds = []string{""}
	}
	for _, kind := range kinds {
		_, err := reader.Edges(ctx, kind, export.OmitHidden, func(e *lianav1.Edge) error {
			if !filter.Matches(e.GetSrc(), e.GetDst()) {
				return nil
			}
			change := &lianav1.Change{Kind: lianav1.ChangeKind_EDGE_ADDED, Edge: e, Cause: lianav1.Cause_SNAPSHOT}
			return w.printChange(change)
		})
		if err != nil {
			return err
		}
		if err := w.out.Flush(); err != nil {
			return err
		}
	}
	return nil
}

func (w *watcher) printChange(change *lianav1.Change) error {
	if w.env.Out.JSON {
		return export.WriteJSONLine(w.out, &w.encoder, change)
	}
	var item, value string
	if e := change.GetEdge(); e != nil {
		item = cli.FormatEdge(e)
		value = formatEdgeChange(change)
	} else {
		item, value = cli.FormatCounter(change.GetCounter()), formatCounterChange(change)
	}
	_, err := fmt.Fprintf(w.out, "%s\t%s\t%s\t%d\t%d\t%s\n",
		change.GetKind(), item, value, change.GetSlot(), change.GetPosition(), change.GetCause())
	return err
}

func formatEdgeChange(change *lianav1.Change) string {
	e := change.GetEdge()
	text := cli.FormatTime(e.GetTime())
	if len(e.GetLabels()) > 0 {
		text += " labels=" + export.FormatLabels(e.GetLabels())
	}
	if e.GetExpireAt() != 0 {
		text += " expire_at=" + cli.FormatTime(e.GetExpireAt())
	}
	if len(change.GetOldLabels()) > 0 {
		text += " old_labels=" + export.FormatLabels(change.GetOldLabels())
	}
	return text
}

func formatCounterChange(change *lianav1.Change) string {
	if change.GetDeleted() {
		return "removed"
	}
	return fmt.Sprint(change.GetValue())
}
