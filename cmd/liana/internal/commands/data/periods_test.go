package data_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

// periodsSchema returns a schema in which note.shares has the given options. Its periods are years, so that none is
// likely to end during a test.
func periodsSchema(shares string) string {
	return `
vertices:
  - {name: user, ids: string}
  - name: note
    ids: string
    metrics: [{name: views, periods: {step: 365d, keep: 730d}}, {name: shares, ` + shares + `}]
  - {name: video, metrics: [{name: views, periods: {step: 1d, keep: 7d}}]}
edges: [{name: like, from: user, to: note}]
`
}

func TestWindowsOfMetrics(t *testing.T) {
	addr := lianatest.Start(t, lianatest.WithSchema(periodsSchema(""))).Addr
	args := func(line string) []string { return append(strings.Fields(line), "--addr", addr) }
	for _, line := range []string{
		"counter incr note:a views 5",
		"counter incr note:a views 30 --time -365d",
		"counter incr note:a views 700 --time -2000d",
		"counter incr note:b views",
		"counter incr note:b views 8999 --time -2000d",
	} {
		clitest.MustRun(t, args(line)...)
	}

	series := clitest.RunJSON(t, new(lianav1.GetCounterResponse), args("counter get note:a --by-period")...).Counters
	if len(series) != 1 || !slices.Equal(series[0].Periods, []int64{0, 30, 5}) || series[0].Value != 35 {
		t.Fatalf("got the series %v", series)
	}
	r := series[0].Range
	if now := time.Now().UnixMicro(); r.Until != r.Since+3*r.Step || now >= r.Until || now < r.Until-r.Step {
		t.Errorf("got the range %v", r)
	}

	page := clitest.RunJSON(t, new(lianav1.GetVerticesResponse),
		args("vertex get note:a note:unknown note:b user:a --metric views --sum views --since now")...)
	totals, sums := page.Metrics[0].Values, page.MetricWindows[0]
	if !slices.Equal(totals, []int64{735, 0, 9000, 0}) || !slices.Equal(sums.Values, []int64{5, 0, 1, 0}) ||
		sums.Range.Since != r.Until-r.Step {
		t.Errorf("got the totals %v and the sums %v", totals, sums)
	}

	clitest.Run(args("counter get note:a views --since -730d")...).Prints(t, 0, "SINCE", " 35\n")
	clitest.MustRun(t, args("counter delete note:a views")...)
	clitest.Run(args("counter get note:a views --since -365d")...).Prints(t, 0, " 0\n")

	for line, want := range map[string]string{
		"counter get note:a views --since -2000d":                "keeps its periods for 730d",
		"counter get note:a shares --since -1d":                  "metric shares keeps no periods",
		"counter get user:a --by-period":                         "no metric of user keeps periods",
		"counter get --key k --since -1d":                        "a counter with a key keeps no periods",
		"counter incr note:a shares --time -1d":                  "keeps no periods",
		"counter incr note:a views --time +1d":                   "at most 5 minutes in the future",
		"vertex get note:a --sum views --since -2000d":           "metric_windows[0].window.since",
		"vertex get note:a video:1 --sum views --since -1d":      "read the types separately",
		"vertex get note:a --metric views --since -1d":           "require --sum",
		"vertex get user:a --sum shares --since -1d":             "keeps no periods",
		"counter get note:a views --since -1d --until -2d":       "window.until",
		"counter get note:a views --since -365d --until +1d":     "inside a period of metric views",
		"vertex get note:a --sum visits --since -1d --until now": "visits",
	} {
		if got := clitest.Run(args(line)...); got.Code == 0 || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: got exit code %d and %q, want an error with %q", line, got.Code, got.Stderr, want)
		}
	}
}

func TestAddedPeriodsStartWithTheNextOne(t *testing.T) {
	addr := lianatest.Start(t, lianatest.WithSchema(periodsSchema(""))).Addr
	run := func(line string) clitest.Result { return clitest.Run(append(strings.Fields(line), "--addr", addr)...) }
	put := func(shares, flags string) clitest.Result {
		path := filepath.Join(t.TempDir(), "schema.yaml")
		if err := os.WriteFile(path, []byte(periodsSchema(shares)), 0o600); err != nil {
			t.Fatal(err)
		}
		return run("schema put " + path + flags)
	}

	run("counter incr note:a shares").Expect(t, 0)
	put("periods: {step: 1d, keep: 30d}", "").Prints(t, 0, "periods.step unset -> 1d")
	run("schema get").Prints(t, 0, "version: 3", "since: ")
	run("counter get note:a shares --since now").Expect(t, 1, "lower periods.since")
	run("counter get note:a shares --since +2d").Prints(t, 0, " 0\n")

	put("periods: {step: 1d, keep: 30d}", "").Expect(t, 0)
	run("schema get").Prints(t, 0, "version: 3")

	if got := put("periods: {step: 1h, keep: 30d}", ""); got.Code == 0 || !strings.Contains(got.Stderr, "discards") {
		t.Errorf("a new step was applied without confirmation: %+v", got)
	}
	put("periods: {step: 1h, keep: 30d}", " --yes").Expect(t, 0)
	run("counter get note:a shares").Prints(t, 0, " 1 ")

	const vouched = "periods: {step: 1h, keep: 30d, since: 2020-01-01T00:00:00Z}"
	put(vouched, "").Expect(t, 1, "may lack increments")
	put(vouched, " --yes").Expect(t, 0)
	run("counter get note:a shares --since -7d").Prints(t, 0, " 0\n")

	// A metric without values has lost nothing, so its periods are complete at once.
	run("counter delete note:a shares").Expect(t, 0)
	put("", " --yes").Expect(t, 0)
	put("periods: {step: 1d, keep: 30d}", "").Expect(t, 0)
	run("counter incr note:a shares 4 --time -3d").Expect(t, 0)
	run("counter get note:a shares --since -7d").Prints(t, 0, " 4\n")
}
