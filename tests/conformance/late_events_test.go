package conformance

import "time"

// With conflicts.by_time, a delete has the time of its edge, so a repeated one loses against a newer add.
func testLateEvents(sc *scenario) {
	start := time.Now().UTC().Add(-time.Minute).Truncate(time.Second)
	sc.each(func(a actor) {
		a = a.resume("")
		event := func(op string, second time.Duration) request {
			req := a.edge(op, 1, "vote", 1)
			req.Time = start.Add(second * time.Second)
			return req
		}
		inBatch := func(op string, second time.Duration) request {
			m := a.mutation(op, 1, "vote", 1)
			m.Time = event(op, second).Time
			return mutate(m)
		}

		a.want(event("add", 1), response{Changed: true})
		a.want(event("delete", 2), response{Changed: true})
		a.want(event("add", 3), response{Changed: true})

		a.want(event("delete", 2), response{})
		a.want(inBatch("delete", 2), response{Results: []string{"UNCHANGED"}})
		a.want(a.edge("has", 1, "vote", 1), response{Exists: true})

		a.want(inBatch("delete", 3), response{Results: []string{"CHANGED"}})
	})
}
