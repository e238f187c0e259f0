package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// clientRow is one way to read feed pages. Each row has its own process.
type clientRow struct {
	name     string
	language string   // directory in proto/clients, or "go"
	mode     []string // arguments of the driver
	stubs    string   // the row with the same language's plain stubs; empty if there is none
}

const jdbcRow = "jdbc"

var clientRows = []clientRow{
	{"go", "go", nil, ""},
	{"java-blocking", "java", []string{"blocking"}, "java-stubs"},
	{"java-async", "java", []string{"async"}, "java-stubs"},
	{"java-stubs", "java", []string{"blocking"}, ""},
	{jdbcRow, "java", []string{"jdbc"}, ""},
	{"typescript", "typescript", nil, "typescript-stubs"},
	{"typescript-stubs", "typescript", nil, ""},
	{"python-asyncio", "python", []string{"asyncio"}, "python-stubs"},
	{"python-stubs", "python", []string{"asyncio"}, ""},
	{"python-sync", "python", []string{"sync"}, "python-stubs"},
}

// baselineSuffix marks the rows whose drivers come from another checkout.
const baselineSuffix = "+baseline"

// driverFlags selects and locates the drivers.
type driverFlags struct {
	rows       []string
	clientsDir string
	goDriver   string
}

// driversIn returns the locations at which the make target bench-drivers builds the drivers of a checkout.
func driversIn(checkout string) driverFlags {
	return driverFlags{
		clientsDir: filepath.Join(checkout, "proto", "clients"),
		goDriver:   filepath.Join(checkout, "bin", "godriver"),
	}
}

func (c *driverFlags) addDriverFlags(cmd *cobra.Command) {
	defaults := driversIn(".")
	f := cmd.Flags()
	f.StringSliceVar(&c.rows, "clients", clientNames(), "clients to measure")
	f.StringVar(&c.clientsDir, "clients-dir", defaults.clientsDir, "directory of the built clients")
	f.StringVar(&c.goDriver, "go-driver", defaults.goDriver, "path of the Go client's driver")
}

func (c *driverFlags) checkDrivers() error {
	allowed := clientNames()
	if len(c.rows) == 0 {
		return errors.New("--clients: at least one client is required")
	}
	for _, name := range c.rows {
		if !slices.Contains(allowed, name) {
			return fmt.Errorf("--clients: unknown client %q (allowed: %v)", name, allowed)
		}
		if _, err := c.command(clientRows[slices.Index(allowed, name)]); err != nil {
			return fmt.Errorf("the driver of %s is missing; run make -C cmd/lianabench bench-drivers "+
				"in its checkout: %w", name, err)
		}
	}
	return nil
}

// command returns the absolute path and the arguments of a row's driver.
func (c *driverFlags) command(row clientRow) ([]string, error) {
	path := filepath.Join(c.clientsDir, row.language, "scripts", "driver")
	if row.language == "go" {
		path = c.goDriver
	}
	path, err := filepath.Abs(path)
	if err == nil {
		_, err = os.Stat(path)
	}
	return append([]string{path}, row.mode...), err
}

// clientsConfig holds the flags of the clients command.
type clientsConfig struct {
	runConfig
	driverFlags
	baselineCheckout string
	replicated       bool
	jvmWarmup        time.Duration
}

func newClientsCommand() *cobra.Command {
	c := clientsConfig{runConfig: runConfig{mixes: []string{"app"}, batch: 1}}
	cmd := &cobra.Command{
		Use:   "clients",
		Short: "Compare the clients of all languages, their plain stubs and PostgreSQL through JDBC",
		Long: `Load the same likes into Liana and PostgreSQL, and read feed pages of 20 notes
through each client in alternating rounds. The clients run in the drivers of the
conformance suite. "make -C cmd/lianabench bench-clients" builds those and runs
this command.`,
		Example: `  lianabench clients --replicated
  lianabench clients --clients go,java-async,jdbc --duration 10s`,
	}

	bind(cmd, &c.Config, nil, c.checkClients, c.runClients)
	c.addDriverFlags(cmd)

	f := cmd.Flags()
	f.StringVar(&c.baselineCheckout, "baseline-checkout", "", "another checkout with built drivers to compare with")
	f.StringVar(&c.Baseline, "baseline", "", "directory with the lianad and liana binaries for that checkout's drivers")
	f.BoolVar(&c.replicated, "replicated", false, "run three Liana nodes, and PostgreSQL with two standbys")
	f.IntVar(&c.likes, "likes", 1_000_000, "number of likes to bulk load first, 24 per user")
	f.IntVar(&c.notes, "notes", 100_000, "number of notes")
	f.IntVar(&c.callers, "callers", 32, "concurrent callers")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each client")
	f.DurationVar(&c.duration, "duration", 2500*time.Millisecond, "duration of each round")
	f.DurationVar(&c.warmup, "warmup", 2500*time.Millisecond, "unmeasured load of each client before the first round")
	f.DurationVar(&c.jvmWarmup, "jvm-warmup", 20*time.Second, "the same for each Java client, including jdbc")

	ids := f.Lookup("ids")
	c.IDs = "dense"
	ids.Hidden = true
	return cmd
}

func clientNames() (names []string) {
	for _, row := range clientRows {
		names = append(names, row.name)
	}
	return names
}

// checkClients also looks for the drivers, so that a run does not fail only after it has loaded the data.
func (c *clientsConfig) checkClients() error {
	switch {
	case c.IDs != "dense":
		return errors.New("--ids: the drivers choose IDs from 1 to n; remove the flag")
	case c.duration < 10*time.Millisecond || c.jvmWarmup < 0:
		return errors.New("--duration must be at least 10ms, and --jvm-warmup must not be negative")
	}
	if err := c.check(); err != nil {
		return err
	}
	for _, b := range c.builds() {
		if err := b.checkDrivers(); err != nil {
			return err
		}
	}
	return nil
}

// A driverBuild holds the drivers of one checkout.
type driverBuild struct {
	driverFlags
	suffix string // of the labels of its rows
}

func (c *clientsConfig) builds() []driverBuild {
	builds := []driverBuild{{c.driverFlags, ""}}
	if c.baselineCheckout != "" {
		baseline := driversIn(c.baselineCheckout)
		baseline.rows = c.rows
		builds = append(builds, driverBuild{baseline, baselineSuffix})
	}
	return builds
}

func (c *clientsConfig) runClients(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	c.setDefaultSizes()
	mix, err := workload.NewMix(c.mixes[0], c.Seed, c.users, c.notes, ids)
	if err != nil {
		return err
	}
	comparison := &harness.Comparison{
		Name:        "feed pages",
		Description: c.description(c.callers, c.batch),
		Unit:        "pages",
		Rounds:      c.rounds,
		Load:        measure.Load{Duration: c.duration},
		Pairs:       clientPairs(),
	}
	systems := map[string]*harness.System{}
	for _, row := range clientRows {
		if !slices.Contains(c.rows, row.name) {
			continue
		}
		for _, build := range c.builds() {
			name := c.systemOf(row)
			if c.Baseline != "" && row.name != jdbcRow {
				name += build.suffix
			}
			if systems[name] == nil {
				if systems[name], err = h.StartLoaded(ctx, name, datasetOf(mix), false); err != nil {
					return err
				}
			}

			label := row.name + build.suffix
			command, err := build.command(row)
			if err != nil {
				return err
			}
			d, err := target.StartDriver(ctx, systems[name].Server, command, target.FeedLoad{
				Callers: c.callers,
				Users:   c.users,
				Notes:   c.notes,
				Stubs:   strings.HasSuffix(row.name, "-stubs"),
			})
			if err != nil {
				return fmt.Errorf("%s: %w", label, err)
			}
			defer d.Close()
			if err := c.prepareDriver(ctx, h, row, d, mix); err != nil {
				return fmt.Errorf("%s: %w", label, err)
			}
			comparison.Entries = append(comparison.Entries,
				&harness.Entry{Label: label, System: systems[name], Driver: d})
		}
	}
	return h.Compare(ctx, comparison)
}

func (c *clientsConfig) systemOf(row clientRow) string {
	name := "liana"
	if row.name == jdbcRow {
		name = "postgres"
	}
	if c.replicated {
		name += "-replicated"
	}
	return name
}

// clientPairs compares Java with Go, each client with its baseline and its stubs, and every row with JDBC.
func clientPairs() [][2]string {
	pairs := [][2]string{{"java-blocking", "go"}, {"java-async", "go"}}
	for _, row := range clientRows {
		pairs = append(pairs, [2]string{row.name, row.name + baselineSuffix})
		if row.stubs != "" {
			pairs = append(pairs, [2]string{row.name, row.stubs})
		}
	}
	for _, row := range clientRows {
		if row.name != jdbcRow {
			pairs = append(pairs, [2]string{row.name, jdbcRow})
		}
	}
	return pairs
}

// prepareDriver checks a driver's pages and warms it up. The check comes first, because a JIT compiler
// can discard its work when a program takes a new path. For the same reason, the warm-up consists of
// rounds like the measured ones.
func (c *clientsConfig) prepareDriver(
	ctx context.Context, h *harness.Harness, row clientRow, d *target.Driver, mix *workload.Mix,
) error {
	if err := verifyFeed(ctx, d.Feed, mix); err != nil {
		return err
	}

	warmup := c.warmup
	if row.language == "java" {
		warmup = c.jvmWarmup
	}
	for done := time.Duration(0); done < warmup; done += c.duration {
		r, err := d.Run(ctx, c.duration)
		if err != nil {
			return err
		}
		h.Progress.Logf("%s · warm-up: %s pages/s", row.name, report.Number(r.Rate()))
	}

	if row.name != jdbcRow {
		return nil
	}
	return c.choosePoolSize(ctx, h, d)
}

// choosePoolSize gives the JDBC driver the fastest number of connections, unless --pool sets one.
func (c *clientsConfig) choosePoolSize(ctx context.Context, h *harness.Harness, d *target.Driver) error {
	best := c.PoolSize
	bestRate := 0.0
	for size := 2; c.PoolSize == 0 && size <= max(2, min(c.callers, 64)); size *= 2 {
		if err := d.Connect(ctx, size); err != nil {
			return err
		}

		// New connections are slow until they have prepared the query and mapped PostgreSQL's buffers.
		if _, err := d.Run(ctx, c.duration/5); err != nil {
			return err
		}

		r, err := d.Run(ctx, c.duration/2)
		if err != nil {
			return err
		}

		h.Progress.Logf("%s · pool of %d: %s pages/s", jdbcRow, size, report.Number(r.Rate()))
		if r.Rate() > bestRate {
			best, bestRate = size, r.Rate()
		}
	}

	if err := d.Connect(ctx, best); err != nil {
		return err
	}
	_, err := d.Run(ctx, c.duration/2)
	return err
}

// verifiedFeedPages is the number of pages of each driver that are compared with the loaded data.
const verifiedFeedPages = 50

// verifyFeed compares pages with the loaded data. All drivers get the same pages. Half of a page's notes
// are ones that the viewer likes, because random notes rarely are.
func verifyFeed(
	ctx context.Context, feed func(context.Context, uint64, []uint64) ([]workload.Note, error), mix *workload.Mix,
) error {
	notes := mix.InitialNotes()
	rng := rand.New(rand.NewPCG(mix.Seed, 0))

	for range verifiedFeedPages {
		user := rng.IntN(mix.Users)
		viewer := mix.IDs.Space(mix.Users).ID(user)
		liked := mix.InitialLikes(user)
		ids := slices.Clone(liked[:workload.PageSize/2])
		for len(ids) < workload.PageSize {
			ids = append(ids, 1+rng.Uint64N(uint64(mix.Notes)))
		}

		page, err := feed(ctx, viewer, ids)
		if err != nil {
			return err
		}

		for i, id := range ids {
			want := notes[id]
			want.Favorites = 0
			want.Liked = slices.Contains(liked, id)
			if page[i] != want {
				return fmt.Errorf("user %d sees note %d as %+v, want %+v", viewer, id, page[i], want)
			}
		}
	}
	return nil
}
