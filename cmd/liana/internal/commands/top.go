package commands

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (c *cli) topCommand() *cobra.Command {
	once, every := false, 5*time.Second
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show what the cluster is busy with: rates, times, hot vertices, jobs",
		Long: `Show what the cluster is busy with, and look again every few seconds until Ctrl-C. Rates and
times are those of the last 10 s, of methods those of the last minute. With --once, with -o json,
and where the output is no terminal, it looks once.`,
		Example: "  liana top\n  liana top --once\n  liana top -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if every < time.Second {
				return usagef("--every: want 1s or more, got %s", every)
			}
			screen, live := c.stdout.(*os.File)
			if once || c.out.json || !live || !isTerminal(screen) {
				seen, err := c.look(cmd.Context())
				if err != nil {
					return err
				}
				return c.out.value(seen, seen.print)
			}
			return c.watchTop(cmd.Context(), screen, every)
		},
	}
	cmd.Flags().BoolVar(&once, "once", false, "look once")
	cmd.Flags().DurationVar(&every, "every", every, "time between two looks")
	return cmd
}

// top is what one look has seen.
type top struct {
	Activity answer[*lianav1.GetActivityResponse] `json:"activity"`
	Hot      answer[*lianav1.ListHotKeysResponse] `json:"hot"` // empty without caches
	Longest  answer[*lianav1.ListLongestResponse] `json:"longest"`
	Jobs     answer[*lianav1.ListJobsResponse]    `json:"jobs"`
	noCache  bool
}

// answer is a message whose JSON is that of the API.
type answer[M proto.Message] struct{ m M }

// MarshalJSON implements json.Marshaler.
func (a answer[M]) MarshalJSON() ([]byte, error) { return messageJSON(a.m) }

// topRows is how many lines each table has at most.
const topRows = 10

func (c *cli) look(ctx context.Context) (seen top, err error) {
	if seen.Activity.m, err = c.Activity().GetActivity(ctx, &lianav1.GetActivityRequest{Minutes: 1}); err != nil {
		return seen, err
	}
	seen.Hot.m, err = c.Cache().ListHotKeys(ctx, &lianav1.ListHotKeysRequest{Limit: topRows})
	if seen.noCache = status.Code(err) == codes.FailedPrecondition; err != nil && !seen.noCache {
		return seen, err
	}
	if seen.Longest.m, err = c.Activity().ListLongest(ctx, &lianav1.ListLongestRequest{Limit: topRows}); err != nil {
		return seen, err
	}
	seen.Jobs.m, err = c.Graph().ListJobs(ctx, &lianav1.ListJobsRequest{})
	return seen, err
}

func (t top) print(w io.Writer) {
	fmt.Fprintln(w, "NODE\tREADS/S\tP99\tWRITES/S\tP99\tREDIS/S\tFAILED/S\tCPU\tMEMORY\tDISK FREE")
	for _, n := range t.Activity.m.GetNodes() {
		last := &lianav1.ActivityPoint{}
		if points := n.GetPoints(); len(points) > 0 {
			last = points[len(points)-1]
		}
		r, wr := last.GetReads(), last.GetWrites()
		fmt.Fprintf(w, "%s\t%.0f\t%s\t%.0f\t%s\t%.0f\t%.1f\t%.2f\t%.1f GB\t%.1f GB\n", shortNode(n.GetNode(), "?"), r.GetRate(), seconds(r.GetP99()),
			wr.GetRate(), seconds(wr.GetP99()), last.GetResp().GetRate(), r.GetFailures()+wr.GetFailures(), last.GetCpu(),
			float64(n.GetMemoryBytes())/1e9, float64(n.GetDiskFreeBytes())/1e9)
	}
	silentNodes(w, t.Activity.m.GetUnreachableNodes())
	t.printMethods(w)
	if !t.noCache {
		fmt.Fprintln(w)
		hotTable(w, t.Hot.m)
	}
	fmt.Fprintln(w, "\nLENGTH\tVERTEX\tEDGES")
	for _, l := range t.Longest.m.GetLists() {
		fmt.Fprintf(w, "%d\t%s\t%s %s\n", l.GetCount(), vertexText(l.GetVertex()), l.GetType(), strings.ToLower(l.GetDirection().String()))
	}
	t.printJobs(w)
}

// printMethods shows the methods that are called most, over all nodes.
func (t top) printMethods(w io.Writer) {
	all := map[string]*lianav1.CallActivity{}
	for _, n := range t.Activity.m.GetNodes() {
		for _, m := range n.GetMethods() {
			sum := all[m.GetMethod()]
			if sum == nil {
				sum = &lianav1.CallActivity{}
				all[m.GetMethod()] = sum
			}
			sum.Rate, sum.Failures = sum.GetRate()+m.GetCalls().GetRate(), sum.GetFailures()+m.GetCalls().GetFailures()
			sum.P50, sum.P99 = max(sum.GetP50(), m.GetCalls().GetP50()), max(sum.GetP99(), m.GetCalls().GetP99())
		}
	}
	names := make([]string, 0, len(all))
	for name := range all { // any order: sorted below
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(all[b].GetRate(), all[a].GetRate()), cmp.Compare(a, b))
	})
	fmt.Fprintln(w, "\nMETHOD\tCALLS/S\tFAILED/S\tMEDIAN\tP99")
	for _, name := range names[:min(len(names), topRows)] {
		m := all[name]
		fmt.Fprintf(w, "%s\t%.1f\t%.1f\t%s\t%s\n", strings.TrimPrefix(name, "liana.v1."), m.GetRate(), m.GetFailures(), seconds(m.GetP50()), seconds(m.GetP99()))
	}
}

func (t top) printJobs(w io.Writer) {
	if len(t.Jobs.m.GetVertices())+len(t.Jobs.m.GetBackfills()) == 0 {
		return
	}
	fmt.Fprintln(w, "\nJOB\tOF\tDONE")
	for _, j := range t.Jobs.m.GetVertices() {
		doing := strings.ToLower(strings.TrimPrefix(j.GetState().String(), "VERTEX_"))
		fmt.Fprintf(w, "%s\t%s\t%d of %d edges\n", doing, vertexText(j.GetVertex()), j.GetDone(), j.GetTotal())
	}
	for _, b := range t.Jobs.m.GetBackfills() {
		fmt.Fprintf(w, "counting\t%s %s\t%.0f %%\n", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
	}
}

// seconds is a time for people; 0 is none.
func seconds(s float64) string {
	if s == 0 {
		return "-"
	}
	return time.Duration(s * float64(time.Second)).Round(10 * time.Microsecond).String()
}

// What a terminal is told: to another screen and back, and to the upper left corner of an empty one.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l"
	leaveScreen = "\x1b[?25h\x1b[?1049l"
	emptyScreen = "\x1b[H\x1b[2J"
)

// watchTop looks again and again until ctx ends. A look that fails is told, and the next one made.
func (c *cli) watchTop(ctx context.Context, screen *os.File, every time.Duration) error {
	fmt.Fprint(screen, enterScreen)
	defer fmt.Fprint(screen, leaveScreen)
	for {
		var text bytes.Buffer
		seen, err := c.look(ctx)
		if err != nil {
			fmt.Fprintln(&text, "error:", status.Convert(err).Message())
		} else if err := (printer{w: &text}).table(seen.print); err != nil {
			return err
		}
		fmt.Fprint(screen, emptyScreen+fit(screen, time.Now().Format("15:04:05")+"  "+c.Conn.addr+"  (Ctrl-C ends)\n\n"+text.String()))
		if retry.Sleep(ctx, every) != nil {
			return nil
		}
	}
}

// fit cuts what the terminal has no room for.
func fit(screen *os.File, text string) string {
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
