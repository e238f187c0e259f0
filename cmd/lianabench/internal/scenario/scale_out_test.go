package scenario

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

func TestLayoutNamesSelectServers(t *testing.T) {
	type servers struct {
		clusters, nodes, gateways, shards int
		cached                            bool
		store, binary                     string
	}
	c := scaleOutConfig{store: "medium"}
	c.Baseline = "old"

	for name, want := range map[string]servers{
		"alone":               {1, 3, 0, 0, false, "medium", ""},
		"control+small":       {4, 3, 0, 0, false, "small", ""},
		"cached":              {1, 3, 0, 0, true, "medium", ""},
		"gateways-8+baseline": {1, 3, 8, 0, true, "medium", "old/lianad"},
		"copies-6":            {1, 6, 0, 0, false, "medium", ""},
		"divided-12":          {1, 12, 0, 4, false, "medium", ""},
	} {
		l, err := c.parseLayout(name)
		if err != nil {
			t.Fatal(err)
		}
		got := servers{l.clusters, l.nodes, l.gateways, l.options.Shards, l.options.Cached, l.store, l.options.Binary}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

func TestTenthLimitsCopiesByActiveNotes(t *testing.T) {
	c := scaleOutConfig{store: "beyond-memory"}
	for name, want := range map[string]string{
		"divided-12":             "",
		"divided-12+tenth":       "{max_count_copies: 50000}\n",
		"divided-12+small+tenth": "{max_count_copies: 5000}\n",
	} {
		if _, err := c.parseLayout(name); err != nil {
			t.Error(err)
		}
		if _, got, _ := strings.Cut(c.settingsOf(name), "cache: "); got != want {
			t.Errorf("%s: got the cache settings %q, want %q", name, got, want)
		}
	}
}

func TestScaleOutRejectsInvalidLayouts(t *testing.T) {
	for layouts, want := range map[string]string{
		"alone,gateways":       "unknown layout",
		"alone,cached+cold":    "unknown layout",
		"alone,divided-4":      "multiple of 3",
		"alone,alone+baseline": "needs --baseline",
		"control":              "add alone,",
		"alone,control+small":  "add alone+small,",
	} {
		c := scaleOutConfig{mix: "app", store: "small", slowdown: 1, callers: 1, rounds: 1, duration: time.Second}
		c.layouts = strings.Split(layouts, ",")
		if err := c.check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", layouts, err, want)
		}
	}
}

func TestRunNeedsValidControlAndNoFailedCalls(t *testing.T) {
	for _, test := range []struct {
		ratio  float64
		errors int64
		valid  bool
	}{{4, 0, true}, {3.25, 0, false}, {4.75, 0, false}, {4, 1, false}} {
		var h harness.Harness
		h.Report.ScaleOut = []report.ScaleOutRow{
			{Layout: "alone", PerRound: []float64{1}},
			{Layout: "control+small", PerRound: []float64{100 * test.ratio}, Errors: test.errors},
			{Layout: "alone+small", PerRound: []float64{100}},
		}

		err := compareLayouts(&h)
		if got := h.Report.ScaleOut[1].Ratio.Median; got != test.ratio || (err == nil) != test.valid {
			t.Errorf("%+v: got ratio %v and error %v", test, got, err)
		}
	}
}

func TestCPUIsSummedByTier(t *testing.T) {
	members := []target.Member{{Role: target.RoleLeader}, {Role: target.RoleFollower}, {Role: target.RoleGateway}}
	u := cpuUsage{calls: 100_000, seconds: 2, generator: 5, members: []float64{1, 0.5, 2}}
	var row report.ScaleOutRow
	u.summarize(&row, members, 10)

	if want := map[string]float64{storageTier: 15, target.RoleGateway: 20}; !maps.Equal(row.CPU, want) {
		t.Errorf("got CPU times %v, want %v", row.CPU, want)
	}
	if row.Busy[target.RoleLeader] != 50 || row.Busy[busiestServer] != 100 || row.Busy[loadGenerator] != 25 {
		t.Errorf("got %v, want 50 for the leader, 100 for the busiest server and 25 for the generator", row.Busy)
	}
}

func TestCachedPagesAreUnknownWithoutTheirCounter(t *testing.T) {
	var row report.ScaleOutRow
	setEvents(&row, []eventCounts{{calls: 10}}, []eventCounts{{calls: 20}})
	if row.CachedPages != nil {
		t.Errorf("got %v%% cached pages, want none", *row.CachedPages)
	}

	setEvents(&row, []eventCounts{{10, map[string]float64{allPages: 5, storagePages: 5}}},
		[]eventCounts{{26, map[string]float64{allPages: 13, storagePages: 7}}})
	if row.CachedPages == nil || *row.CachedPages != 75 {
		t.Errorf("got %+v, want 75%% cached pages", row)
	}
}

type constantWorker struct{ err error }

func (constantWorker) Prepare() {}

func (w constantWorker) Run(context.Context) (measure.Outcome, error) {
	return measure.Outcome{}, w.err
}

func TestClosedLoopCountsFailedCallsSeparately(t *testing.T) {
	var l closedLoop
	l.start(t.Context(), []measure.Worker{constantWorker{}, constantWorker{}, constantWorker{errors.New("down")}}, 5)
	l.running.Wait()

	if l.calls.Load() != 10 || l.errors.Load() != 5 || l.firstError != "down" {
		t.Errorf("got %d calls and %d errors (%q), want 10 and 5", l.calls.Load(), l.errors.Load(), l.firstError)
	}
}

// This test runs a driver without quotas, so it needs neither root nor a slow clock.
func TestScaleOutCountsEventsOnSavedStore(t *testing.T) {
	c := &scaleOutConfig{mix: "app", drive: "alone", callers: 2}
	c.WorkDir = t.TempDir()
	c.Quiet = true
	c.Liana.Binary = lianadBinary(t)
	ctx := t.Context()

	mix, err := workload.NewMix("app", 1, 200, 1000, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}

	var counts []eventCounts
	err = harness.Run(&c.Config, "test", new(strings.Builder), func(h *harness.Harness) error {
		store, err := h.PrepareCluster(ctx, 3, c.Liana, datasetOf(mix))
		if err != nil {
			return err
		}
		dir, err := h.CloneCluster(store, true)
		if err != nil {
			return err
		}

		d := &driver{config: c, layout: &layout{nodes: 3, gateways: 1}, mix: mix.Active(20, 100)}
		if err := d.startCluster(ctx, dir, c.Liana); err != nil {
			return err
		}
		h.Register(d.clusters[0], dir)
		d.load.start(ctx, d.pools[0].Workers, 200)
		d.load.running.Wait()

		if d.members, err = d.clusters[0].Members(ctx); err != nil {
			return err
		}
		if counts, err = d.countEvents(ctx); err != nil {
			return err
		}
		return (&harness.Entry{Mix: mix, Pool: d.pools[0]}).Verify(ctx)
	})
	if err != nil {
		t.Fatal(err)
	}

	var row report.ScaleOutRow
	setEvents(&row, make([]eventCounts, len(counts)), counts)
	for _, name := range []string{"allocations", "client frames", "Raft entries", "peer reads", "peer writes"} {
		if row.Events[name] <= 0 {
			t.Errorf("the driver counted no %s: %v", name, row.Events)
		}
	}
}
