package conformance

import (
	"fmt"
	"time"
	_ "time/tzdata" // The expected periods must not depend on the machine's zone files.

	"github.com/lianadb/liana/tests/conformance/protocol"
)

// Summer time began in Berlin on Sunday, March 31, 2024, so that day had 23 hours.
func testEdgeSeries(sc *scenario) {
	sc.each(func(a actor) {
		berlin, err := time.LoadLocation("Europe/Berlin")
		a.check(err)
		march := func(day int) time.Time { return time.Date(2024, time.March, day, 0, 0, 0, 0, berlin).UTC() }
		period := func(since, until, count int) string {
			return fmt.Sprint(march(since).Unix(), march(until).Unix(), count)
		}

		var likes []protocol.Mutation
		for user, at := range []time.Time{march(31), march(32).Add(-time.Second), march(32)} {
			like := a.mutation("add", user, "like", 1)
			like.Time = at
			likes = append(likes, like)
		}
		a = a.resume("")
		a.call(mutate(likes...))

		req := request{Op: "series", Vertex: a.note(1), Type: "like", In: true, Step: "DAY", TimeZone: berlin.String()}
		req.Since, req.Until = march(30), march(33)
		a.want(req, response{Periods: []string{period(30, 31, 0), period(31, 32, 2), period(32, 33, 1)}})

		req.Step, req.Since, req.Until = "WEEK", march(25), march(39)
		a.want(req, response{Periods: []string{period(25, 32, 2), period(32, 39, 1)}})

		req.Step = "MONTH"
		a.wantError(req, "invalid", "INVALID_FIELD")

		req.Since, req.Until = march(1), march(32)
		a.want(req, response{Periods: []string{period(1, 32, 2)}})
	})
}
