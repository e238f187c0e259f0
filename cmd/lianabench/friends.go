package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// friendsConfig is the flags of friends.
type friendsConfig struct {
	config
	edges, follows, rounds int
	load                   measure.Load
}

// friendShare is one in how many of those that are followed likes the note.
const friendShare = 5

func newFriendsCommand() *cobra.Command {
	c := friendsConfig{load: measure.Load{Warmup: 500 * time.Millisecond}}
	cmd := &cobra.Command{
		Use:   "friends",
		Short: "Ask who of those a user follows liked a note with N likes",
		Long: `Ask who of those that a user follows liked a note with N likes, through gRPC: one
caller, and sixteen at once. One in five of those followed likes it; the answers are
checked.`,
		Example: "  lianabench friends\n  lianabench friends --edges 100000 --follows 5000",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.validate()
			if err != nil {
				return err
			}
			if c.follows < friendShare || c.follows > 5000 || c.edges < c.follows || c.rounds < 1 {
				return errors.New("--follows: 5 to 5,000; --edges: at least as many; --rounds: at least 1")
			}
			title := fmt.Sprintf("Liana benchmark: friends who liked a note with %s likes", report.Number(float64(c.edges)))
			return inLab(&c.config, title, cmd.OutOrStdout(), func(l *lab) error { return l.friends(cmd.Context(), &c, ids) })
		},
	}
	c.addFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&c.edges, "edges", 1_000_000, "likes of the note")
	f.IntVar(&c.follows, "follows", 500, "users that the user follows")
	f.IntVar(&c.rounds, "rounds", 3, "turns of each number of callers")
	f.DurationVar(&c.load.Duration, "seconds", 3*time.Second, "length of a turn")
	return cmd
}

// friendAsker asks one question again and again: a measure.Worker.
type friendAsker struct {
	target.Friends
	user, note uint64
	want       int
}

func (*friendAsker) Prepare() {}

func (a *friendAsker) Run(ctx context.Context) (measure.Outcome, error) {
	n, err := a.WhoLiked(ctx, a.user, a.note)
	if err == nil && n != a.want {
		err = fmt.Errorf("%d friends, right are %d", n, a.want)
	}
	return measure.Outcome{Units: 1}, err
}

func (l *lab) friends(ctx context.Context, c *friendsConfig, ids workload.IDs) error {
	s, err := l.start(ctx, "liana", true)
	if err != nil {
		return err
	}
	server, ok := s.Server.(target.Friends)
	if !ok {
		return fmt.Errorf("%s follows no users", s.Name())
	}
	note := &probe{star: workload.NewStar(true, 0, ids)}
	if err := l.grow(ctx, s, note, c.edges, time.Now().Add(30*time.Minute)); err != nil {
		return err
	}
	// Likers from the whole length of the list, among users who never liked anything.
	followed := make([]uint64, c.follows)
	for i := range followed {
		at := fresh + i
		if i%friendShare == 0 {
			at = i * (c.edges / c.follows)
		}
		followed[i] = note.star.Edge(at).Src
	}
	asker := &friendAsker{Friends: server, user: note.star.Edge(fresh + c.follows).Src, note: note.star.Center, want: (c.follows + friendShare - 1) / friendShare}
	if err := server.Follow(ctx, asker.user, followed); err != nil {
		return err
	}
	measure.Settle(s.PIDs(), 10*time.Second)
	race := &contest{name: "Friends who liked a note", unit: "answers", rounds: c.rounds, load: c.load,
		about: fmt.Sprintf("Intersect of %d users followed and %s likers, %d in both", c.follows, report.Number(float64(c.edges)), asker.want)}
	for _, callers := range []int{1, 16} {
		e := &entry{label: fmt.Sprintf("callers: %d", callers), subject: s, crew: &crew{}}
		for range callers {
			e.crew.workers = append(e.crew.workers, asker)
		}
		race.entries = append(race.entries, e)
	}
	return l.compare(ctx, race)
}
