package target

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/server/testenv"
)

func TestExampleSchemaMatchesTheExample(t *testing.T) {
	want, err := os.ReadFile("../../../../examples/spring/liana-schema.yaml")
	addOmitted := strings.NewReplacer(
		"keep: 90d}", "keep: 90d, time_zone: Europe/Berlin}",
		"window: 7d}", "window: this_week}",
		"  - {name: like,", "  - {name: follow, from: user, to: user}\n  - {name: like,",
	)
	if err != nil || string(want) != addOmitted.Replace(periodsSchema) {
		t.Errorf("periodsSchema differs from the example's schema (error %v):\n%s", err, want)
	}

	// The other schema lacks only the periods of views, their ranking and their sum per author.
	addStatistics := strings.NewReplacer(
		" [{name: likes_received, derived: {sum: like, over: published}}]", `
      - {name: likes_received, derived: {sum: like, over: published}}
      - {name: views_received, derived: {sum: views, over: published}}`,
		"{name: views}", "{name: views, periods: {step: 1d, keep: 90d}}",
		"window: 24h}", "window: 24h}\n  - {name: most_viewed, metric: views, window: 7d}",
	)
	if got := addStatistics.Replace(exampleSchema); got != periodsSchema {
		t.Errorf("exampleSchema with the statistics of views is\n%s\nwant\n%s", got, periodsSchema)
	}
}

func TestExampleConforms(t *testing.T) {
	testenv.Integration(t)
	t.Run("liana", func(t *testing.T) {
		o := LianaOptions{Binary: testenv.Binary(t, "lianad")}
		testExample(t, "liana+tls", o)
		testExample(t, "liana-uuid+periods", o)
	})
	t.Run("postgres", func(t *testing.T) {
		testenv.Program(t, "pg_basebackup")
		testExample(t, "postgres", LianaOptions{})
		testExample(t, "postgres+periods", LianaOptions{})
	})
	t.Run("redis", func(t *testing.T) {
		testenv.Program(t, "redis-server")
		testExample(t, "redis-fsync", LianaOptions{})
		testExample(t, "redis-fsync+periods", LianaOptions{})
	})
}

// testExample compares every answer of a system with a model. There are few users, so that writes often undo or
// repeat earlier ones.
func testExample(t *testing.T, name string, o LianaOptions) {
	mix, err := workload.NewMix("example", 1, 4, 100, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}
	server := startServer(t, name, Options{Mix: mix.Name, Liana: o})
	if err := server.(Loader).Load(t.Context(), Data{Likes: mix.Likes, Example: mix}); err != nil {
		t.Fatal(err)
	}

	s := openSession(t, server).(ExampleSession)
	model := workload.NewModel(mix)
	stream := mix.Stream(0, 1, 0)
	var op workload.Op
	for i := range 15_000 {
		stream.Next(&op)
		if op.Kind != workload.FeedAndView || i%50 == 0 { // Skipping most pages leaves time for more writes.
			checkExampleOp(t, s, model, op)
		}
	}

	err = Poll(t.Context(), 100*time.Millisecond, 30*time.Second, func(ctx context.Context) error {
		return VerifyAggregates(ctx, s, model)
	})
	if err != nil {
		t.Errorf("%s: %v", name, err)
	}

	// Only a system with periods has sums of views, so only its check can notice a missing view.
	model.Apply(workload.Change{Dst: topKeys(model.Views(), 1)[0], Kind: workload.FeedAndView})
	if err := VerifyAggregates(t.Context(), s, model); (err != nil) != HasOption(name, "periods") {
		t.Errorf("%s: got the error %v after a missing view", name, err)
	}
}

// checkExampleOp applies an operation to both s and the model, and compares the results.
func checkExampleOp(t *testing.T, s ExampleSession, model *workload.Model, op workload.Op) {
	t.Helper()
	ctx := t.Context()
	change := workload.Change{Edge: op.Edge, User: op.User, Kind: op.Kind, Label: op.Label}
	note := func() workload.Note { return model.Note(op.User, change.Dst) }

	switch op.Kind {
	case workload.FeedAndView:
		page := make([]workload.Note, len(op.IDs))
		err := s.Feed(ctx, op.Vertex, op.IDs, page)
		for i, id := range op.IDs {
			if want := model.Note(op.User, id); err != nil || page[i] != want {
				t.Fatalf("note %d is %+v, want %+v (error %v)", id, page[i], want, err)
			}
		}

		change.Dst = op.IDs[0]
		model.Apply(change)
		if views, err := s.CountView(ctx, change.Dst); err != nil || views != note().Views {
			t.Fatalf("CountView = %d, %v; want %d", views, err, note().Views)
		}

	case workload.Like, workload.Unlike:
		liked := op.Kind == workload.Like
		changed, count, err := s.SetLike(ctx, op.Edge, liked)
		checkChanged(t, op.Kind.String(), changed, note().Liked != liked, err)
		if changed {
			model.Apply(change)
		}
		if count != note().Likes {
			t.Fatalf("%v returned the count %d, want %d", op.Kind, count, note().Likes)
		}

	case workload.React:
		model.Apply(change)
		added, err := s.ToggleReaction(ctx, op.Edge, op.Label)
		checkChanged(t, "toggle", added, note().OwnReactions&(1<<op.Label) != 0, err)
	}
}
