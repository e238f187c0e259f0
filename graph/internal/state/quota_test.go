package state_test

import (
	"fmt"
	"math/rand"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

const day = 24 * hour

// offsetEndingSoon returns the time zone in which a period ends within a second of now.
func offsetEndingSoon(now, periodSeconds int64) int64 {
	offset := periodSeconds - 1 - now/second%periodSeconds
	if offset > 12*3600 {
		offset -= periodSeconds
	}
	return offset
}

func TestTimeZonesDoNotShortenQuotaPeriod(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	var accepted int
	for i := range int64(18) { // two likes per second
		now := 100*day + i/2*second
		quota := &graph.Quota{Name: "likes", Limit: 2, PeriodSeconds: 86400}
		quota.UTCOffsetSeconds = offsetEndingSoon(now, quota.PeriodSeconds)
		like := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: uint64(i), Quota: quota}
		if graphtest.MustApply(t, m, now, graphtest.MutateCommand(like))[0].([]codec.MutationEffect)[0].Created {
			accepted++
		}
	}

	// Any user can use up one day just before midnight, and the next day just after it.
	if accepted != 4 {
		t.Errorf("accepted %d likes in 9 seconds, want 4", accepted)
	}
}

// quotaWrite is a write with a quota. The cost of a like is 1.
type quotaWrite struct {
	quota graph.Quota
	cost  int64
}

type quotaResult struct {
	accepted bool
	graph.QuotaStatus
}

// spend applies a batch of likes or increments with the request ID n.
func (ed *editor) spend(edges bool, n int, batch ...quotaWrite) (results []quotaResult) {
	var likes []graph.Mutation
	var increments []graph.CounterEdit
	for i, w := range batch {
		id := graph.WriteID{Request: fmt.Sprint(n), Ordinal: uint32(i)}
		like := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: uint64(n*10 + i), Quota: &w.quota, ID: id}
		likes = append(likes, like)
		increment := addTo("k", w.cost)
		increment.Quota = &w.quota
		increments = append(increments, increment)
	}

	if edges {
		for _, e := range ed.apply(graphtest.MutateCommand(likes...)).([]codec.MutationEffect) {
			results = append(results, quotaResult{e.Created, e.Quota})
		}
		return results
	}
	for _, r := range ed.apply(graphtest.EditCommand(fmt.Sprint(n), increments...)).([]graph.EditResult) {
		results = append(results, quotaResult{r.Changed, r.Quota})
	}
	return results
}

// quotaLedger checks the results of writes against what earlier results promised, and against the guarantee.
type quotaLedger struct {
	t                       *testing.T
	limit                   int64
	minPeriod               int64 // microseconds
	used, resetAt           int64
	acceptedAt, runningCost []int64 // for each accepted write, its time and the total cost since then
}

func (l *quotaLedger) record(now int64, w quotaWrite, got quotaResult) {
	l.t.Helper()
	if now >= l.resetAt {
		if got.ResetAt <= now || got.ResetAt > now+w.quota.PeriodSeconds*second {
			l.t.Fatalf("%+v at %d: got %+v, want a reset within one period", w, now, got)
		}
		l.used = 0
	} else if got.ResetAt != l.resetAt {
		l.t.Fatalf("%+v at %d: the reset has moved from %d to %d", w, now, l.resetAt, got.ResetAt)
	}

	fits := l.used+w.cost <= w.quota.Limit
	if fits {
		l.used += w.cost
		l.resetAt = got.ResetAt
	}
	if got.accepted != fits || got.Remaining != max(0, w.quota.Limit-l.used) {
		l.t.Fatalf("%+v at %d: got %+v, but the usage is %d", w, now, got, l.used)
	}
	if !fits {
		return
	}

	l.acceptedAt = append(l.acceptedAt, now)
	l.runningCost = append(l.runningCost, 0)
	for i, since := range l.acceptedAt {
		l.runningCost[i] += w.cost
		periods := (now - since + l.minPeriod - 1) / l.minPeriod
		if l.runningCost[i] > l.limit*(periods+1) {
			l.t.Fatalf("the writes from %d to %d cost %d with a limit of %d", since, now, l.runningCost[i], l.limit)
		}
	}
}

// The adversary mostly writes as soon as its quota resets, and chooses the time zone whose period ends next.
func TestQuotaBoundHoldsAgainstAdversary(t *testing.T) {
	const limit = 3
	for seed := range testscale.LowerForShort[int64](12, 2) {
		rng := rand.New(rand.NewSource(seed))
		edges := seed%2 == 0
		period := []int64{86400, 3600, 7}[seed%3]
		ed := newEditor(t)
		ledger := quotaLedger{t: t, limit: limit, minPeriod: period * second}

		for n := range 100 {
			ed.now += []int64{0, second, rng.Int63n(period * second), rng.Int63n(3 * period * second)}[rng.Intn(4)]
			if rng.Intn(2) == 0 {
				ed.now = max(ed.now, ledger.resetAt-rng.Int63n(2))
			}

			batch := make([]quotaWrite, 1+rng.Intn(4))
			for i := range batch {
				q := graph.Quota{Name: "q", Limit: limit - rng.Int63n(4)/3}
				q.PeriodSeconds = []int64{period, period, period + 1, period + period/4}[rng.Intn(4)]
				q.UTCOffsetSeconds = offsetEndingSoon(ed.now, q.PeriodSeconds)
				if rng.Intn(4) == 0 {
					q.UTCOffsetSeconds = rng.Int63n(36*3600) - 18*3600
				}
				batch[i] = quotaWrite{quota: q, cost: 1}
				if !edges {
					batch[i].cost += rng.Int63n(limit + 1)
				}
			}

			results := ed.spend(edges, n, batch...)
			for i, w := range batch {
				ledger.record(ed.now, w, results[i])
			}
			if again := ed.spend(edges, n, batch...); !slices.Equal(again, results) {
				t.Fatalf("seed %d: a retry returned %v, want %v", seed, again, results)
			}
		}
	}
}

func TestQuotaResetsOfHonestUsers(t *testing.T) {
	// All times are in hours. The first midnight in UTC is at 24.
	type step struct{ now, zone, period, wantReset int64 }
	for name, steps := range map[string][]step{
		"one zone":        {{15, 8, 24, 16}, {16, 8, 24, 40}, {63, 8, 24, 64}, {200, 8, 24, 208}},
		"clocks go back":  {{12, 1, 24, 23}, {36, 0, 24, 48}, {60, 0, 24, 72}},
		"clocks go ahead": {{12, 0, 24, 24}, {36, 1, 24, 48}, {60, 1, 24, 72}, {108, 1, 24, 119}},
		"flight west":     {{12, 0, 24, 24}, {22, -8, 24, 24}, {42, -8, 24, 56}},
		"flight east":     {{12, 0, 24, 24}, {20, 8, 24, 24}, {26, 8, 24, 48}, {74, 8, 24, 88}},
		"shorter period":  {{12, 0, 24, 24}, {13, 0, 2, 24}, {25, 0, 2, 26}},
		"longer period":   {{12, 0, 2, 14}, {13, 0, 24, 14}, {15, 0, 24, 24}},
	} {
		ed := newEditor(t)
		for n, s := range steps {
			ed.now = s.now * hour
			q := graph.Quota{Name: "q", Limit: 9, PeriodSeconds: s.period * 3600, UTCOffsetSeconds: s.zone * 3600}
			if got := ed.spend(false, n, quotaWrite{q, 1})[0]; got.ResetAt != s.wantReset*hour {
				t.Errorf("%s: %+v: the quota resets at %d", name, s, got.ResetAt/hour)
			}
		}
	}
}

func TestWritesWithoutEffectReportQuota(t *testing.T) {
	ed := newEditor(t)
	quota := &graph.Quota{Name: "q", Limit: 2, PeriodSeconds: 3600}
	want := graph.QuotaStatus{Remaining: 1, ResetAt: hour}

	for _, op := range []graph.Op{graph.OpAdd, graph.OpAdd, graph.OpUpsert, graph.OpToggle} {
		cmd := graphtest.MutateCommand(graph.Mutation{Op: op, Type: 1, Src: 1, Dst: 2, Quota: quota})
		if got := ed.apply(cmd).([]codec.MutationEffect)[0]; got.Quota != want {
			t.Errorf("operation %d: got %+v, want %+v", op, got, want)
		}
	}

	increment := addTo("k", 1)
	increment.Quota = quota
	increment.Bounds.HasMax = true
	increment.Bounds.Max = 1
	for _, got := range ed.apply(graphtest.EditCommand("", increment, increment)).([]graph.EditResult) {
		if got.Quota != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

// A user who is active all the time must get a new quota at each midnight, also after a short day.
func TestDailyQuotaFollowsItsZone(t *testing.T) {
	for name, start := range map[string]string{
		"Europe/Berlin":       "2026-03-27",
		"Europe/Paris":        "2026-10-23",
		"Australia/Lord_Howe": "2026-10-02",
		"America/Santiago":    "2026-09-04",
	} {
		zone, err := time.LoadLocation(name)
		graphtest.Must(t, err)
		first, err := time.ParseInLocation(time.DateOnly, start, zone)
		graphtest.Must(t, err)
		schema, err := graph.ParseSchema([]byte("time_zones: [{name: " + name + "}]\n" + graph.DefaultSchema().YAML()))
		graphtest.Must(t, err)

		for _, edges := range []bool{false, true} {
			ed := &editor{t: t, m: graphtest.OpenWithSchema(t, kvtest.NewMem(graph.Merger()), 0, 1, schema)}
			write := quotaWrite{graph.Quota{Name: "q", Limit: 1, PeriodSeconds: 86400, TimeZone: name}, 1}

			var date string
			for i := range 5 * 48 {
				now := first.Add(time.Duration(i) * 30 * time.Minute)
				ed.now = now.UnixMicro()
				got := ed.spend(edges, i, write)[0]

				isNewDay := now.Format(time.DateOnly) != date
				date = now.Format(time.DateOnly)
				if got.accepted != isNewDay {
					t.Fatalf("%s: the write at %v has the result %+v", name, now, got)
				}
			}
		}
	}
}

// The node that validates a write may have a newer schema than the shard. The write must be repeated then.
func TestQuotaInUnknownZoneIsNotApplied(t *testing.T) {
	write := quotaWrite{graph.Quota{Name: "q", Limit: 1, PeriodSeconds: 86400, TimeZone: "Europe/Berlin"}, 1}
	for _, edges := range []bool{false, true} {
		if got := newEditor(t).spend(edges, 1, write)[0]; got != (quotaResult{}) {
			t.Errorf("got %+v, want no effect", got)
		}
	}
}
