package migrate_test

import (
	"fmt"
	"maps"
	"math"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

func periodRef(metric string, start int64) *lianav1.CounterRef {
	return &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: "note", Id: "a"}, Metric: metric, Period: &start}
}

func TestRequestsThatSelectPeriods(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, periodSchema)
	client, ctx := lianav1.NewCountersClient(n.Dial()), t.Context()
	day := eastDay(1).UnixMicro()
	ref, expired := periodRef("views", day), periodRef("views", eastDay(40).UnixMicro())
	total := &lianav1.CounterRef{Vertex: ref.Vertex, Metric: "views"}
	increment := func(inc *lianav1.Increment) (*lianav1.IncrByResponse, error) {
		return client.IncrBy(ctx, &lianav1.IncrByRequest{Increment: inc})
	}
	errorOf := func(_ any, err error) error { return err }

	for name, err := range map[string]error{
		"unaligned":  errorOf(increment(&lianav1.Increment{Counter: periodRef("views", day+1)})),
		"zero":       errorOf(increment(&lianav1.Increment{Counter: periodRef("views", 0)})),
		"future":     errorOf(increment(&lianav1.Increment{Counter: periodRef("views", eastDay(-3).UnixMicro())})),
		"no periods": errorOf(increment(&lianav1.Increment{Counter: periodRef("shares", day)})),
		"key":        errorOf(increment(&lianav1.Increment{Counter: &lianav1.CounterRef{Key: "k", Period: &day}})),
		"time":       errorOf(increment(&lianav1.Increment{Counter: ref, Time: day})),
		"bound":      errorOf(increment(&lianav1.Increment{Counter: ref, Max: new(int64(5))})),
		"both parts": errorOf(increment(&lianav1.Increment{Counter: ref, TotalOnly: true})),
		"total time": errorOf(increment(&lianav1.Increment{Counter: total, TotalOnly: true, Time: day})),
		"set":        errorOf(client.Set(ctx, &lianav1.SetCounterRequest{Counter: ref})),
		"delete":     errorOf(client.Delete(ctx, &lianav1.DeleteCounterRequest{Counter: ref})),
		"get":        errorOf(client.Get(ctx, &lianav1.GetCounterRequest{Counter: ref})),
		"expired": errorOf(client.BatchGet(ctx,
			&lianav1.BatchGetCountersRequest{Counters: []*lianav1.CounterRef{expired}})),
	} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: got %v, want INVALID_ARGUMENT", name, err)
		}
	}

	if r, err := increment(&lianav1.Increment{Counter: expired, Delta: 1}); err != nil || r.Changed {
		t.Errorf("an expired period: got %v and the error %v, want no change", r, err)
	}
	if r, err := increment(&lianav1.Increment{Counter: ref, Delta: 7}); err != nil || r.Value != 7 {
		t.Errorf("got %v and the error %v, want the value 7", r, err)
	}
	if _, err := increment(&lianav1.Increment{Counter: ref, Delta: math.MaxInt64}); err == nil {
		t.Error("the period has overflowed")
	}
	n.WantSeries("note", "a", "views", clitest.Series{day: 7})

	// A watch, and therefore a sink and a sync, sees only the total.
	got := clitest.CountCauses(n, "--start oldest")
	if want := map[string]int{"APPLICATION COUNTER_CHANGED": 1}; !maps.Equal(got, want) {
		t.Errorf("got the changes %v, want %v", got, want)
	}
}

func TestRedisCommandsOnImportedPeriods(t *testing.T) {
	t.Parallel()
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = testenv.WriteFile(t, "schema.yaml", periodSchema) })
	client := redis.NewClient(&redis.Options{Addr: n.Info().RESPAddr})
	defer client.Close()
	run := func(command ...any) {
		t.Helper()
		if err := client.Do(t.Context(), command...).Err(); err != nil {
			t.Fatal(err)
		}
	}

	file := clitest.WriteTempFile(t, "note:a,views,"+eastDate(1)+",3\n")
	for _, removal := range [][]any{{"HDEL", "note:a", "views"}, {"DEL", "note:a"}} {
		n.Run("import counters " + file + " --columns vertex,metric,day,value --time-zone +08:00 --totals keep")
		n.AddToTotal("note", "a", "views", 100)

		// A value that replaces the total would be in no window.
		for _, set := range [][]any{{"HSET", "note:a", "views", 7}, {"HSETNX", "note:b", "views", 7}} {
			if err := client.Do(t.Context(), set...).Err(); !strings.Contains(fmt.Sprint(err), "cannot be set") {
				t.Errorf("%v: got error %v, want a refusal", set, err)
			}
		}
		n.Want("counter set note:a views 7", "error:.*cannot be set")
		n.WantSeries("note", "a", "views", clitest.Series{0: 100, eastDay(1).UnixMicro(): 3})

		run("HINCRBY", "note:a", "views", 2)
		n.Want("counter get note:a views --since -5d --linearizable", `\b5\b.*\n$`)

		run(removal...)
		n.WantSeries("note", "a", "views", nil)
	}
}
