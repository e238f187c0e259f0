package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// watchFlags are the flags of `watch`.
type watchFlags struct {
	token, resumeFile             string
	oldest, snapshot, untilIdle   bool
	printTokens                   bool
	kinds, edgeTypes, vertexTypes []string
	vertex                        string
}

func newWatchCommand(env *cli.Env) *cobra.Command {
	flags := new(watchFlags)
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Print changes of edges and counters as they happen",
		Long: `Print changes of edges and counters as they happen, until it is interrupted: with -o json
one change a line. It goes on by itself when a server stops or a connection is lost.

With --resume-file it goes on where an earlier run ended: the file holds the token up to which
all was printed. It may print some changes again, never leave one out; their slot and position
tell. With --snapshot it prints all edges first, as changes of the kind EDGE_ADDED without a
position, then what has changed since it began: put or remove what each line says, in their
order, and the copy becomes exact.

What was printed may still lie in a pipe when its reader dies. A reader that must not miss a
line asks for --tokens: a line {"resume_token": …} behind all that it stands for. It keeps the
last one with its data and begins again with --token; without any, with an empty copy.`,
		Example: `  liana watch
  liana watch --edge-type like --vertex note:7
  liana watch --snapshot --resume-file likes.token --edge-type like -o json > likes.jsonl
  liana watch --snapshot --tokens --edge-type like -o json | indexer
  liana watch --token "$(indexer last-token)" --tokens --edge-type like -o json | indexer`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			request, err := flags.request()
			if err != nil {
				return err
			}
			if flags.printTokens && !env.Out.JSON {
				return cli.Usagef("--tokens: they are lines of JSON; add -o json")
			}
			return runWatch(cmd.Context(), env, flags, request)
		},
	}
	f := cmd.Flags()
	f.StringVar(&flags.token, "token", "", "go on behind this resume_token of an earlier watch")
	f.StringVar(&flags.resumeFile, "resume-file", "", "file that keeps the token; where it exists the watch goes on behind it")
	f.BoolVar(&flags.oldest, "oldest", false, "begin with the oldest changes that are kept (default: with what comes now)")
	f.BoolVar(&flags.snapshot, "snapshot", false, "print all edges first")
	f.BoolVar(&flags.printTokens, "tokens", false, "with -o json, print the token behind all that it stands for")
	f.BoolVar(&flags.untilIdle, "until-idle", false, "end when everything up to now is printed")
	f.StringSliceVar(&flags.kinds, "kind", nil, "only these changes: added, deleted, updated, counter")
	f.StringSliceVar(&flags.edgeTypes, "edge-type", nil, "only edges of these types")
	f.StringSliceVar(&flags.vertexTypes, "vertex-type", nil, "only with a vertex of one of these types")
	f.StringVar(&flags.vertex, "vertex", "", "only with this vertex")
	cmd.MarkFlagsMutuallyExclusive("token", "oldest", "snapshot")
	cmd.MarkFlagsMutuallyExclusive("token", "resume-file")
	return cmd
}

var kindNames = map[string]lianav1.ChangeKind{
	"added": lianav1.ChangeKind_EDGE_ADDED, "deleted": lianav1.ChangeKind_EDGE_DELETED,
	"updated": lianav1.ChangeKind_EDGE_UPDATED, "counter": lianav1.ChangeKind_COUNTER_CHANGED,
}

func (f *watchFlags) request() (*lianav1.WatchRequest, error) {
	r := &lianav1.WatchRequest{ResumeToken: f.token, EdgeTypes: f.edgeTypes, VertexTypes: f.vertexTypes, HeartbeatMs: 1000}
	if f.oldest {
		r.Start = lianav1.WatchStart_OLDEST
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
	if f.resumeFile == "" {
		return r, nil
	}
	text, err := os.ReadFile(f.resumeFile)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if fields := strings.Fields(string(text)); len(fields) > 0 {
		r.ResumeToken = fields[0]
		f.snapshot = len(fields) > 1 // else it was printed by the run that wrote the file
	}
	return r, nil
}

// snapshotPending stands behind the token of a file whose run was printing all edges. They are
// printed again then, and the changes from that token on: of edges that were printed and are
// gone since nothing else tells.
const snapshotPending = "snapshot"

// errIdle: everything up to now is printed.
var errIdle = errors.New("idle")

// watchRetryDelay is the time between attempts to go on.
const watchRetryDelay = 200 * time.Millisecond

func runWatch(ctx context.Context, env *cli.Env, flags *watchFlags, request *lianav1.WatchRequest) error {
	if err := cli.CheckUTF8(request); err != nil {
		return err
	}
	client := env.Changes()
	if !env.Out.JSON {
		fmt.Fprintln(env.Stdout, "CHANGE\tWHAT\tTIME OR VALUE\tSLOT\tPOSITION")
	}
	for lastReason := ""; ; {
		err := watchOnce(ctx, env, client, flags, request)
		switch {
		case errors.Is(err, errIdle), ctx.Err() != nil:
			return nil
		case !canResumeWatch(err):
			return err
		}
		if reason := status.Convert(err).Message(); reason != lastReason { // not at each attempt
			lastReason = reason
			fmt.Fprintf(env.Stderr, "watch: %s; going on\n", reason)
		}
		if retry.Sleep(ctx, watchRetryDelay) != nil {
			return nil
		}
	}
}

// canResumeWatch reports whether a watch that ended so can go on with its token.
func canResumeWatch(err error) bool {
	return status.Code(err) == codes.Unavailable || cli.ErrorInfo(err).GetReason() == "SLOW_WATCHER"
}

// watchOnce is one stream; the token of the request moves with what is printed.
func watchOnce(parent context.Context, env *cli.Env, client lianav1.ChangesClient, flags *watchFlags, request *lianav1.WatchRequest) error {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	stream, err := client.Watch(ctx, request)
	if err != nil {
		return err
	}
	for first := true; ; first = false {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		if first && flags.snapshot {
			// The watch is open: what changes from now on comes behind the edges.
			request.ResumeToken = m.GetResumeToken()
			if err := flags.save(request.ResumeToken, snapshotPending); err != nil {
				return err
			}
			if err := printSnapshot(ctx, env, flags); err != nil {
				return err
			}
			flags.snapshot = false
			if err := commitToken(env, flags, request.ResumeToken); err != nil {
				return err
			}
			cancel() // nobody reads this one any more
			return watchOnce(parent, env, client, flags, request)
		}
		for _, change := range m.GetChanges() {
			if err := printChange(env, change); err != nil {
				return err
			}
		}
		if m.GetResumeToken() == "" {
			continue
		}
		request.ResumeToken = m.GetResumeToken()
		if err := commitToken(env, flags, request.ResumeToken); err != nil {
			return err
		}
		if flags.untilIdle && !first && len(m.GetChanges()) == 0 {
			return errIdle
		}
	}
}

// commitToken takes note that all is printed up to a token.
func commitToken(env *cli.Env, flags *watchFlags, token string) error {
	if flags.printTokens {
		if _, err := fmt.Fprintf(env.Stdout, "{\"resume_token\":%q}\n", token); err != nil {
			return err
		}
	}
	return flags.save(token)
}

// save writes the file, where there is to be one.
func (f *watchFlags) save(words ...string) error {
	if f.resumeFile == "" {
		return nil
	}
	return cli.WriteFileAtomic(f.resumeFile, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, strings.Join(words, " "))
		return err
	})
}

// printSnapshot prints all edges that the filters take.
func printSnapshot(ctx context.Context, env *cli.Env, flags *watchFlags) error {
	reader := exportReader(env)
	reader.Console.HideProgress = true
	kinds := flags.edgeTypes
	if len(kinds) == 0 {
		kinds = []string{""}
	}
	for _, kind := range kinds {
		_, err := reader.Edges(ctx, kind, func(e *lianav1.Edge) error {
			if !flags.matches(e) {
				return nil
			}
			return printChange(env, &lianav1.Change{Kind: lianav1.ChangeKind_EDGE_ADDED, Edge: e})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// matches applies the filters that an export does not have.
func (f *watchFlags) matches(e *lianav1.Edge) bool {
	ends := []*lianav1.Vertex{e.GetSrc(), e.GetDst()}
	if f.vertex != "" && cli.FormatVertex(ends[0]) != f.vertex && cli.FormatVertex(ends[1]) != f.vertex {
		return false
	}
	return len(f.vertexTypes) == 0 ||
		slices.Contains(f.vertexTypes, ends[0].GetType()) || slices.Contains(f.vertexTypes, ends[1].GetType())
}

func printChange(env *cli.Env, change *lianav1.Change) error {
	if env.Out.JSON {
		text, err := cli.MarshalJSON(change)
		if err != nil {
			return err
		}
		_, err = env.Stdout.Write(append(text, '\n'))
		return err
	}
	what, value := "", ""
	switch e := change.GetEdge(); {
	case e != nil:
		what = fmt.Sprintf("%s %s %s", cli.FormatVertex(e.GetSrc()), e.GetType(), cli.FormatVertex(e.GetDst()))
		value = cli.FormatTime(e.GetTime())
	case change.GetCounter().GetKey() != "":
		what, value = quoteKey(change.GetCounter().GetKey()), formatCounterChange(change)
	default:
		what, value = cli.FormatVertex(change.GetCounter().GetVertex())+" "+change.GetCounter().GetMetric(), formatCounterChange(change)
	}
	_, err := fmt.Fprintf(env.Stdout, "%s\t%s\t%s\t%d\t%d\n", change.GetKind(), what, value, change.GetSlot(), change.GetPosition())
	return err
}

// quoteKey is a key in one cell. Whoever counts chooses it, and a terminal would obey what it is told.
func quoteKey(key string) string {
	if strings.ContainsFunc(key, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(key)
	}
	return key
}

func formatCounterChange(change *lianav1.Change) string {
	if change.GetDeleted() {
		return "removed"
	}
	return fmt.Sprint(change.GetValue())
}
