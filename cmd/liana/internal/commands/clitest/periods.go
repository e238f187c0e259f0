package clitest

import (
	"maps"
	"time"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// A Series holds the total of a metric under the key 0, and each period under its start in Unix microseconds. It omits
// the values that are 0.
type Series map[int64]int64

// Add adds to the total, and to the period that starts at the given time.
func (s Series) Add(period time.Time, delta int64) {
	s[0] += delta
	s[period.UnixMicro()] += delta
}

// WantSeries waits until a metric of a vertex has the given total and periods. It ends the test if they differ.
func (e Endpoint) WantSeries(vertexType, id, metric string, want Series) {
	e.T.Helper()
	want = maps.Clone(want)
	maps.DeleteFunc(want, func(_, value int64) bool { return value == 0 })

	client := lianav1.NewCountersClient(e.Dial())
	ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: vertexType, Id: id}, Metric: metric}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(50 * time.Millisecond) { // A derived metric lags.
		got, err := e.readSeries(client, ref)
		if err == nil && maps.Equal(got, want) {
			return
		}
		if time.Now().After(end) {
			e.T.Fatalf("%s:%s %s: got %v and the error %v, want %v", vertexType, id, metric, got, err, want)
		}
	}
}

// AddToTotal adds to the total of a metric and to none of its periods, as an import does.
func (e Endpoint) AddToTotal(vertexType, id, metric string, delta int64) {
	e.T.Helper()
	ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: vertexType, Id: id}, Metric: metric}
	req := &lianav1.IncrByRequest{Increment: &lianav1.Increment{Counter: ref, Delta: delta, TotalOnly: true}}
	if _, err := lianav1.NewCountersClient(e.Dial()).IncrBy(e.T.Context(), req); err != nil {
		e.T.Fatal(err)
	}
}

func (e Endpoint) readSeries(client lianav1.CountersClient, ref *lianav1.CounterRef) (Series, error) {
	total, err := client.Get(e.T.Context(), &lianav1.GetCounterRequest{Counter: ref})
	if err != nil {
		return nil, err
	}
	periods, err := client.Get(e.T.Context(), &lianav1.GetCounterRequest{Counter: ref, ByPeriod: true})
	if err != nil {
		return nil, err
	}

	series := Series{0: total.Counters[0].Value}
	c := periods.Counters[0]
	for i, value := range c.Periods {
		series[c.Range.Since+int64(i)*c.Range.Step] = value
	}
	maps.DeleteFunc(series, func(_, value int64) bool { return value == 0 })
	return series, nil
}

// DaysAgo returns the start of a day in a zone with the given offset from UTC. The day 0 is the one on which the tests
// started, so its meaning does not change at midnight.
func DaysAgo(days int, offset time.Duration) time.Time {
	const day = 24 * time.Hour
	today := testsStarted.Add(offset).Truncate(day).Add(-offset)
	return today.Add(-time.Duration(days) * day).In(time.FixedZone("", int(offset/time.Second)))
}

var testsStarted = time.Now()
