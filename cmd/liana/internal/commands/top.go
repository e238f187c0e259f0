package commands

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newTopCommand(env *cli.Env) *cobra.Command {
	once := false
	interval := 5 * time.Second
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show live request rates, latency, hot vertices and jobs",
		Long: `Show cluster activity, and refresh it until you press Ctrl-C. Node statistics cover the last
10 seconds, and those of methods and API keys cover the last minute. Hot vertices show the
estimated accesses to storage in this minute and the previous one. With a cache, another table
shows its most read entries. The command prints once and exits with --once, with -o json, or if
the output is not a terminal.`,
		Example: "  liana top\n  liana top --once\n  liana top -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if interval < time.Second {
				return cli.Usagef("--refresh-interval: want 1s or more, got %s", interval)
			}

			screen, live := env.Stdout.(*os.File)
			if once || env.Out.JSON || !live || !cli.IsTerminal(screen) {
				snapshot, err := fetchTop(cmd.Context(), env)
				if err != nil {
					return err
				}
				return env.Out.Value(snapshot, snapshot.print)
			}
			return refreshTop(cmd.Context(), env, screen, interval)
		},
	}

	cmd.Flags().BoolVar(&once, "once", false, "print once and exit")
	cmd.Flags().DurationVar(&interval, "refresh-interval", interval, "time between updates of the screen")
	return cmd
}

// topSnapshot is the data for one screen of "liana top".
type topSnapshot struct {
	Activity cli.ProtoJSON[*lianav1.GetActivityResponse] `json:"activity"`
	Hot      cli.ProtoJSON[*lianav1.ListHotKeysResponse] `json:"hot"` // empty if caching is disabled
	Longest  cli.ProtoJSON[*lianav1.ListLongestResponse] `json:"longest"`
	Jobs     cli.ProtoJSON[*lianav1.ListJobsResponse]    `json:"jobs"`
	// HotVertices holds the vertices and counter keys with the most accesses to storage, hottest first.
	HotVertices []hotVertex `json:"hot_vertices"`
	noCache     bool
}

type hotVertex struct {
	Name   string `json:"name"`
	Reads  uint64 `json:"reads"`
	Writes uint64 `json:"writes"`
}

// hottestVertices adds up the minutes of a heat map.
func hottestVertices(heat *lianav1.GetHeatMapResponse) []hotVertex {
	byName := map[string]hotVertex{}
	for _, v := range heat.GetHotVertices() {
		name := "counter " + cli.Escape(v.GetKey())
		if v.GetVertex().GetId() != "" {
			name = cli.FormatVertex(v.GetVertex())
		} else if v.GetVertex() != nil {
			name = fmt.Sprintf("%s with unknown ID in slot %d", v.GetVertex().GetType(), v.GetSlot())
		}
		sum := byName[name]
		byName[name] = hotVertex{name, sum.Reads + uint64(v.GetReads()), sum.Writes + uint64(v.GetWrites())}
	}
	hot := slices.SortedFunc(maps.Values(byName), func(a, b hotVertex) int {
		return cmp.Or(cmp.Compare(b.Reads+b.Writes, a.Reads+a.Writes), cmp.Compare(a.Name, b.Name))
	})
	return append([]hotVertex{}, hot[:min(len(hot), topRows)]...) // JSON shows [] instead of null.
}

// topRows is the maximum number of rows per table.
const topRows = 10

func fetchTop(ctx context.Context, env *cli.Env) (snapshot topSnapshot, err error) {
	snapshot.Activity.Msg, err = env.Activity().GetActivity(ctx, &lianav1.GetActivityRequest{Minutes: 1})
	if err != nil {
		return snapshot, err
	}

	// The current minute alone may have only just begun.
	heat, err := env.Activity().GetHeatMap(ctx, &lianav1.GetHeatMapRequest{Minutes: 2})
	if err != nil {
		return snapshot, err
	}
	snapshot.HotVertices = hottestVertices(heat)

	snapshot.Hot.Msg, err = env.Cache().ListHotKeys(ctx, &lianav1.ListHotKeysRequest{Limit: topRows})
	snapshot.noCache = status.Code(err) == codes.FailedPrecondition
	if err != nil && !snapshot.noCache {
		return snapshot, err
	}

	snapshot.Longest.Msg, err = env.Activity().ListLongest(ctx, &lianav1.ListLongestRequest{Limit: topRows})
	if err != nil {
		return snapshot, err
	}

	snapshot.Jobs.Msg, err = env.Graph().ListJobs(ctx, &lianav1.ListJobsRequest{})
	return snapshot, err
}

func (t topSnapshot) print(w io.Writer) {
	fmt.Fprintln(w, "NODE\tREADS/S\tP99\tWRITES/S\tP99\tREDIS/S\tFAILED/S\tCPU\tMEMORY\tDISK FREE")
	for _, n := range t.Activity.Msg.GetNodes() {
		last := &lianav1.ActivityPoint{}
		if points := n.GetPoints(); len(points) > 0 {
			last = points[len(points)-1]
		}
		r := last.GetReads()
		wr := last.GetWrites()
		fmt.Fprintf(w, "%s\t%.0f\t%s\t%.0f\t%s\t%.0f\t%.1f\t%.2f\t%.1f GB\t%.1f GB\n",
			shortNodeID(n.GetNode(), "?"), r.GetRate(), formatLatency(r.GetP99()),
			wr.GetRate(), formatLatency(wr.GetP99()), last.GetResp().GetRate(), r.GetFailures()+wr.GetFailures(),
			last.GetCpu(),
			float64(n.GetMemoryBytes())/1e9, float64(n.GetDiskFreeBytes())/1e9)
	}
	printUnreachable(w, t.Activity.Msg.GetUnreachableNodes())

	t.printMethods(w)
	t.printCallers(w)

	startTable(w, "HOT VERTEX\tREADS\tWRITES", len(t.HotVertices), "no vertex was hot in the last two minutes")
	for _, v := range t.HotVertices {
		fmt.Fprintf(w, "%s\t%d\t%d\n", v.Name, v.Reads, v.Writes)
	}

	if !t.noCache {
		fmt.Fprintln(w)
		printHotKeys(w, t.Hot.Msg)
	}

	startTable(w, "LENGTH\tVERTEX\tEDGES", len(t.Longest.Msg.GetLists()),
		"no long edge list was read or written since the nodes started")
	for _, l := range t.Longest.Msg.GetLists() {
		fmt.Fprintf(w, "%d\t%s\t%s\n", l.GetCount(), cli.FormatVertex(l.GetVertex()),
			formatStoredList(l.GetType(), l.GetDirection(), l.GetNeighborType()))
	}

	jobs := t.Jobs.Msg
	if len(jobs.GetVertices()) > 0 || len(jobs.GetBackfills()) > 0 || jobs.GetDrop() != nil {
		fmt.Fprintln(w)
		printJobs(w, jobs)
	}
}

// startTable prints a blank line and then the header, or the explanation if the table has no rows.
func startTable(w io.Writer, header string, rows int, explanation string) {
	fmt.Fprintln(w)
	if rows == 0 {
		fmt.Fprintln(w, explanation)
		return
	}
	fmt.Fprintln(w, header)
}

// busiest returns up to topRows names with the highest rates, highest first.
func busiest[A interface{ GetRate() float64 }](activity map[string]A) []string {
	names := slices.SortedFunc(maps.Keys(activity), func(a, b string) int {
		return cmp.Or(cmp.Compare(activity[b].GetRate(), activity[a].GetRate()), cmp.Compare(a, b))
	})
	return names[:min(len(names), topRows)]
}

// printMethods prints the most frequently called methods across all nodes.
func (t topSnapshot) printMethods(w io.Writer) {
	all := map[string]*lianav1.CallActivity{}
	for _, n := range t.Activity.Msg.GetNodes() {
		for _, m := range n.GetMethods() {
			sum := all[m.GetMethod()]
			if sum == nil {
				sum = &lianav1.CallActivity{}
				all[m.GetMethod()] = sum
			}
			sum.Rate += m.GetCalls().GetRate()
			sum.Failures += m.GetCalls().GetFailures()
			sum.P50 = max(sum.GetP50(), m.GetCalls().GetP50())
			sum.P99 = max(sum.GetP99(), m.GetCalls().GetP99())
		}
	}

	startTable(w, "METHOD\tCALLS/S\tFAILED/S\tMEDIAN\tP99", len(all),
		"no calls were recorded in the last minute; new calls appear within 10 seconds")
	for _, name := range busiest(all) {
		m := all[name]
		fmt.Fprintf(w, "%s\t%.1f\t%.1f\t%s\t%s\n",
			strings.TrimPrefix(name, "liana.v1."), m.GetRate(), m.GetFailures(), formatLatency(m.GetP50()),
			formatLatency(m.GetP99()))
	}
}

// printCallers prints the API keys with the most requests across all nodes.
func (t topSnapshot) printCallers(w io.Writer) {
	all := map[string]*lianav1.CallerActivity{}
	for _, n := range t.Activity.Msg.GetNodes() {
		for _, c := range n.GetCallers() {
			sum := all[c.GetCaller()]
			if sum == nil {
				sum = &lianav1.CallerActivity{}
				all[c.GetCaller()] = sum
			}
			sum.Rate += c.GetRate()
			sum.RateLimited += c.GetRateLimited()
		}
	}
	if len(all) == 0 {
		return
	}

	fmt.Fprintln(w, "\nAPI KEY\tREQUESTS/S\tRATE LIMITED/S")
	for _, name := range busiest(all) {
		fmt.Fprintf(w, "%s\t%.1f\t%.1f\n", cli.Escape(name), all[name].Rate, all[name].RateLimited)
	}
}

// formatLatency formats a duration given in seconds. Zero means that there is no data.
func formatLatency(s float64) string {
	if s == 0 {
		return "-"
	}
	return time.Duration(s * float64(time.Second)).Round(10 * time.Microsecond).String()
}

// These ANSI escape sequences enter, leave and clear the terminal's alternate screen.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l"
	leaveScreen = "\x1b[?25h\x1b[?1049l"
	clearScreen = "\x1b[H\x1b[2J"
)

// refreshTop redraws the screen until ctx is canceled. It displays errors and keeps refreshing.
func refreshTop(ctx context.Context, env *cli.Env, screen *os.File, interval time.Duration) error {
	fmt.Fprint(screen, enterScreen)
	defer fmt.Fprint(screen, leaveScreen)
	for {
		var text bytes.Buffer
		snapshot, err := fetchTop(ctx, env)
		if err != nil {
			fmt.Fprintln(&text, "error:", status.Convert(err).Message())
		} else if err := (cli.Printer{W: &text}).Table(snapshot.print); err != nil {
			return err
		}
		fmt.Fprint(screen, clearScreen+clipToScreen(screen,
			time.Now().Format("15:04:05")+"  "+env.Conn.Addr+"  (Ctrl-C to quit)\n\n"+text.String()))
		if wait.Sleep(ctx, interval) != nil {
			return nil
		}
	}
}

// clipToScreen truncates text to the terminal's width and height.
func clipToScreen(screen *os.File, text string) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	size, err := unix.IoctlGetWinsize(int(screen.Fd()), unix.TIOCGWINSZ)
	if err != nil || size.Row == 0 || size.Col == 0 {
		return text
	}
	lines = lines[:min(len(lines), int(size.Row))]
	for i, l := range lines {
		if r := []rune(l); len(r) > int(size.Col) {
			lines[i] = string(r[:size.Col])
		}
	}
	return strings.Join(lines, "\n")
}
