package conformance

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/tests/conformance/protocol"
)

const day = 24 * time.Hour

// periodRange returns the range of the daily periods from since to until.
func periodRange(since, until time.Time) *protocol.PeriodRange {
	return &protocol.PeriodRange{Since: since, Until: until, StepSeconds: int64(day.Seconds())}
}

// The metric "reads" keeps 30 periods of one day.
func testPeriods(sc *scenario) {
	// The expected ranges depend on the date.
	if remaining := time.Until(time.Now().Truncate(day).Add(day)); remaining < time.Minute {
		time.Sleep(remaining)
	}
	today := time.Now().UTC().Truncate(day)
	at := func(days int) time.Time { return today.AddDate(0, 0, days) }

	sc.each(func(a actor) {
		a = a.resume("")
		incr := func(note int, delta string, t time.Time) {
			a.call(request{Op: "incr", Vertex: a.note(note), Metric: "reads", Delta: delta, Time: t})
		}
		incr(1, "1", time.Time{})
		incr(1, "20", at(-1))
		incr(1, "300", at(-3).Add(23*time.Hour))
		incr(1, "4000", at(-40)) // Its period is no longer kept.
		incr(2, "9007199254740993", at(-2))
		a.want(request{Op: "get", Vertex: a.note(1), Metric: "reads"}, response{Value: "4321"})

		fixed := request{Op: "window", Vertex: a.note(1), Metric: "reads"}
		fixed.Since, fixed.Until = at(-3).Add(time.Hour), at(0)
		a.wantError(fixed, "invalid", "INVALID_FIELD") // It starts inside a period.

		fixed.Since = at(-3)
		a.want(fixed, response{Value: "320", Range: periodRange(at(-3), at(0))})

		fixed.ByPeriod = true
		a.want(fixed, response{Value: "320", Periods: []string{"300", "0", "20"}, Range: periodRange(at(-3), at(0))})

		recent := request{Op: "window", Vertex: a.note(1), Metric: "reads", LastSeconds: int64(3 * day.Seconds())}
		a.want(recent, response{Value: "21", Range: periodRange(at(-2), at(1))})

		recent.Op, recent.VertexType, recent.IDs = "feed_window", "note", []string{a.id(2), a.id(3), a.id(1)}
		a.want(recent, response{Metrics: []string{"9007199254740993", "0", "21"}, Range: periodRange(at(-2), at(1))})

		// A window without bounds has the periods that are kept, which differ from the total.
		if got := a.call(request{Op: "window", Vertex: a.note(1), Metric: "reads"}); got.Value != "321" {
			a.fatalf("a window without bounds has the sum %s, want 321", got.Value)
		}

		for _, op := range []string{"window", "feed_window"} {
			refused := recent
			refused.Op, refused.Since = op, at(-1)
			a.wantError(refused, "invalid", "") // It has two starts.

			refused.Since, refused.LastSeconds = time.Time{}, -recent.LastSeconds
			a.wantError(refused, "invalid", "")

			refused.Since, refused.LastSeconds = at(-40), 0
			a.wantError(refused, "invalid", "INVALID_FIELD")
		}
	})
}

// A feed query that an application keeps in a constant must not keep the time at which it was built or first used.
func testSlidingWindow(sc *scenario) {
	sc.each(func(a actor) {
		r := startRecorder(a)
		a = a.connectTo(r.addr)

		for range 2 {
			time.Sleep(5 * time.Millisecond)
			earliest := time.Now().Add(-time.Hour).Truncate(time.Millisecond) // A JavaScript clock has milliseconds.
			a.call(request{Op: "exercise", Method: "getVertices"})
			latest := time.Now().Add(-time.Hour)

			windows := r.latest("Graph.GetVertices").(*pb.GetVerticesRequest).MetricWindows
			since := time.UnixMicro(windows[len(windows)-1].Window.GetSince())
			if since.Before(earliest) || since.After(latest) {
				a.fatalf("the last hour starts at %v, want a time from %v to %v", since, earliest, latest)
			}
		}
	})
}

// Only this scenario writes the edge type "cite" and the metric "citations".
func testTotals(sc *scenario) {
	sc.each(func(a actor) {
		a.call(mutate(a.mutation("add", 1, "cite", 1), a.mutation("add", 2, "cite", 1)))
		a.call(request{Op: "incr", Vertex: a.note(1), Metric: "citations", Delta: "5"})
	})

	edges, metric := fmt.Sprint("cite note ", 2*len(sc.actors)), fmt.Sprint("note citations ", 5*len(sc.actors))
	sc.each(func(a actor) {
		a.eventually(fmt.Sprintf("the totals include %q and %q", edges, metric), func() bool {
			totals := a.call(request{Op: "totals"})
			return slices.Contains(totals.Counts, edges) && slices.Contains(totals.Metrics, metric)
		})
	})
}

func testCountMembers(sc *scenario) {
	sc.each(func(a actor) {
		a = a.resume("")
		var likes []protocol.Mutation
		for note := range 30 {
			likes = append(likes, a.mutation("add", 1, "like", note), a.mutation("add", 2, "like", note+20))
		}
		a.call(mutate(likes...))

		for method, want := range map[string]int{"intersection": 10, "difference": 20} {
			req := request{Op: "count_members", Method: method, Vertices: []string{a.user(1), a.user(2)}, Type: "like"}
			a.want(req, response{Value: strconv.Itoa(want)})

			req.MaxEdges = 8
			sum, calls := 0, 0
			for more := true; more && calls < 100; calls++ {
				part := a.call(req)
				n, err := strconv.Atoi(part.Value)
				a.check(err)
				sum += n
				req.Token, more = part.Token, part.LimitReached
			}
			if sum != want || calls < 2 {
				a.fatalf("the %s has %d members after %d calls, want %d after several", method, sum, calls, want)
			}
		}
	})
}
