package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// friendsConfig holds the flags of the friends command.
type friendsConfig struct {
	harness.Config
	edges, follows, rounds int
	load                   measure.Load
}

// likingFriendInterval specifies that one in this many followed users likes the popular note.
const likingFriendInterval = 5

func newFriendsCommand() *cobra.Command {
	c := friendsConfig{load: measure.Load{Warmup: 500 * time.Millisecond}}
	cmd := &cobra.Command{
		Use:   "friends",
		Short: "Measure the query 'which of the users I follow liked this popular note?'",
		Long: `Find the followed users who liked a popular note, using the Intersect RPC with 1
and 16 concurrent callers. One in five followed users likes the note. The size
of every result is verified.`,
		Example: "  lianabench friends\n  lianabench friends --edges 100000 --follows 5000",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err != nil {
				return err
			}
			if c.follows < likingFriendInterval || c.follows > 5000 || c.edges < c.follows || c.rounds < 1 {
				return errors.New("--follows must be 5 to 5000, --edges at least --follows, and --rounds at least 1")
			}
			title := fmt.Sprintf("Liana benchmark: friends who liked a note with %s likes", report.Number(float64(c.edges)))
			return harness.Run(&c.Config, title, cmd.OutOrStdout(), func(h *harness.Harness) error {
				return runFriends(cmd.Context(), h, &c, ids)
			})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&c.edges, "edges", 1_000_000, "number of users who like the popular note")
	f.IntVar(&c.follows, "follows", 500, "number of users that the querying user follows")
	f.IntVar(&c.rounds, "rounds", 3, "number of rounds per concurrency level")
	f.DurationVar(&c.load.Duration, "seconds", 3*time.Second, "duration of each round")
	return cmd
}

// friendsReader is a measure.Worker that repeatedly counts a user's friends who like a note, and
// verifies the count.
type friendsReader struct {
	target.FriendsQuerier
	user, note uint64
	want       int
}

func (*friendsReader) Prepare() {}

func (a *friendsReader) Run(ctx context.Context) (measure.Outcome, error) {
	n, err := a.CountFriendsWhoLiked(ctx, a.user, a.note)
	if err == nil && n != a.want {
		err = fmt.Errorf("the intersection returned %d followed users who like the note, want %d", n, a.want)
	}
	return measure.Outcome{Units: 1}, err
}

func runFriends(ctx context.Context, h *harness.Harness, c *friendsConfig, ids workload.IDs) error {
	s, err := h.Start(ctx, "liana", true)
	if err != nil {
		return err
	}
	server, ok := s.Server.(target.FriendsQuerier)
	if !ok {
		return fmt.Errorf("%s does not support follow edges", s.Name())
	}
	note := &probedList{star: workload.NewStar(true, 0, ids)}
	if err := growList(ctx, h, s, note, c.edges, time.Now().Add(30*time.Minute)); err != nil {
		return err
	}
	// Choose the users to follow. Some are picked at even intervals from the note's list of likers,
	// and the others have no likes.
	followed := make([]uint64, c.follows)
	for i := range followed {
		at := firstExtraEdge + i
		if i%likingFriendInterval == 0 {
			at = i * (c.edges / c.follows)
		}
		followed[i] = note.star.Edge(at).Src
	}
	reader := &friendsReader{FriendsQuerier: server, user: note.star.Edge(firstExtraEdge + c.follows).Src,
		note: note.star.Center, want: (c.follows + likingFriendInterval - 1) / likingFriendInterval}
	if err := server.Follow(ctx, reader.user, followed); err != nil {
		return err
	}
	measure.WaitIdle(s.PIDs(), 10*time.Second)
	comparison := &harness.Comparison{Name: "Friends who liked a note", Unit: "queries", Rounds: c.rounds, Load: c.load,
		Description: fmt.Sprintf("Intersect of %d users followed and %s likers, %d in both", c.follows,
			report.Number(float64(c.edges)), reader.want)}
	for _, callers := range []int{1, 16} {
		e := &harness.Entry{Label: fmt.Sprintf("callers: %d", callers), System: s, Pool: &harness.Pool{}}
		for range callers {
			e.Pool.Workers = append(e.Pool.Workers, reader)
		}
		comparison.Entries = append(comparison.Entries, e)
	}
	return h.Compare(ctx, comparison)
}
