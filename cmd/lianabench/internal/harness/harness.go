// Package harness manages the servers, clients and report of a benchmark run.
//
// [Run] creates a [Harness] and cleans up after it. A typical scenario starts servers with
// [Harness.Start], loads data with [Harness.Preload] and measures with [Harness.Compare].
//
// A shared machine can be slow for minutes at a time. Compare therefore alternates between systems
// (A B C A B C) and computes ratios within each round. After its round, each system gets time to
// finish background work, so that the next system does not pay for it.
package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// Harness owns the servers, temporary directory and report of one benchmark run. It is not safe for
// concurrent use.
type Harness struct {
	Config      *Config
	Dir         string
	dirCount    int
	failedSteps int
	running     []*System
	Progress    *Progress
	Report      report.Report
	systems     map[string]*report.System

	// Turns is set if other processes run the other systems of each comparison. It waits until the step may start,
	// and returns the highest Turn.Issued of all processes.
	Turns func(Turn) (int64, error)
}

// System is a running system under test.
type System struct {
	target.Server
	Dir     string
	sampler *measure.Sampler
}

// newHarness creates the temporary directory and inspects the machine. The caller must call close.
func newHarness(cfg *Config, title string) (*Harness, error) {
	dir, err := os.MkdirTemp(cfg.WorkDir, "lianabench-")
	if err != nil {
		return nil, fmt.Errorf("create the work directory: %w", err)
	}
	h := &Harness{Config: cfg, Dir: dir, Progress: newProgress(cfg.Quiet), systems: map[string]*report.System{}}

	// PostgreSQL may run under another account, which needs access to its data directory.
	if err := os.Chmod(dir, 0o755); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}

	machine, err := measure.Inspect(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	h.Report = report.Report{Title: title, Command: strings.Join(os.Args, " "), Started: time.Now(), Machine: machine}
	if machine.FileSystem == "tmpfs" {
		h.Notef("The data is on tmpfs, where fsync does nothing, so results for durable writes are invalid. " +
			"Use --work-dir.")
	}
	return h, nil
}

// Record adds a metric with the median and range of samples to the report. It does nothing if
// there are no samples.
func (h *Harness) Record(name, unit string, samples ...float64) {
	if len(samples) > 0 {
		h.Report.Metrics = append(h.Report.Metrics,
			report.Metric{Name: name, Unit: unit, Value: measure.SpreadOf(samples)})
	}
}

// Notef adds a note for the reader to the report.
func (h *Harness) Notef(format string, args ...any) {
	h.Report.Notes = append(h.Report.Notes, fmt.Sprintf(format, args...))
}

// Start starts and registers the named system with an empty store.
func (h *Harness) Start(ctx context.Context, name string) (*System, error) {
	dir, err := h.NewDir(name)
	if err != nil {
		return nil, err
	}
	return h.startIn(ctx, name, dir)
}

// HideUsers gives a Liana system its hidden users. It must follow any bulk load, which they would prevent.
func (h *Harness) HideUsers(ctx context.Context, s target.Server) error {
	hider, ok := s.(target.UserHider)
	if !ok || target.HasOption(s.Name(), "unhidden") || h.Config.Liana.Addr != "" {
		return nil
	}
	return hider.HideUsers(ctx, h.Config.HiddenUsers)
}

func (h *Harness) startIn(ctx context.Context, name, dir string) (*System, error) {
	h.Progress.Logf("starting %s", name)
	server, err := target.Start(ctx, name, dir, h.Config.Options)
	if err != nil {
		return nil, err
	}
	return h.Register(server, dir), nil
}

// ConfigureLiana gives a configuration file with the given contents to the Liana nodes that start later.
func (h *Harness) ConfigureLiana(yaml string) error {
	path := filepath.Join(h.Dir, "liana.yaml")
	h.Config.Liana.Args = []string{"--config", path}
	return os.WriteFile(path, []byte(yaml), 0o644)
}

// NewDir creates a data directory for a system.
func (h *Harness) NewDir(name string) (string, error) {
	h.dirCount++
	dir := filepath.Join(h.Dir, fmt.Sprintf("%d-%s", h.dirCount, strings.NewReplacer(" ", "-", ",", "").Replace(name)))
	return dir, os.Mkdir(dir, 0o755)
}

// Register takes ownership of a running server and its directory, and starts sampling its memory.
func (h *Harness) Register(server target.Server, dir string) *System {
	s := &System{Server: server, Dir: dir}
	s.StartSampling()
	h.running = append(h.running, s)
	name := server.Name()
	if h.systems[name] == nil {
		h.systems[name] = &report.System{Name: name}
	}
	return s
}

// Step is an independent part of a scenario.
type Step struct {
	Name string
	Run  func(context.Context) error
}

// RunSteps runs the steps in order and stops all servers after each. A failed step is noted in the
// report and makes Run fail, but later steps still run. RunSteps returns an error only if ctx ends.
func (h *Harness) RunSteps(ctx context.Context, steps []Step) error {
	for _, p := range steps {
		err := p.Run(ctx)
		for len(h.running) > 0 {
			err = errors.Join(err, h.Stop(h.running[0]))
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			h.failedSteps++
			h.Progress.Logf("%s FAILED: %v", p.Name, err)
			h.Notef("Step %q failed: %v", p.Name, err)
		}
	}
	return nil
}

// StartSampling starts sampling the memory of the system's current processes.
func (s *System) StartSampling() { s.sampler = measure.StartSampler(s.PIDs()...) }

// PeakMemory returns the peak resident memory since StartSampling, in bytes.
func (s *System) PeakMemory() uint64 {
	if s.sampler == nil {
		return 0
	}
	return s.sampler.Peak()
}

// RecordPeakMemory stops sampling s and adds its peak memory to the report.
func (h *Harness) RecordPeakMemory(s *System) {
	if s.sampler == nil {
		return
	}

	system := h.systems[s.Name()]
	system.PeakResident = max(system.PeakResident, s.sampler.Stop())
	s.sampler = nil
}

// Stop stops a system and removes its data.
func (h *Harness) Stop(s *System) error {
	h.RecordPeakMemory(s)
	h.systems[s.Name()].Settings = s.Settings()
	err := s.Stop()
	h.running = slices.DeleteFunc(h.running, func(other *System) bool { return other == s })
	return errors.Join(err, removeData(s.Dir))
}

// close stops the remaining servers and removes the temporary directory.
func (h *Harness) close() error {
	var errs []error
	for len(h.running) > 0 {
		errs = append(errs, h.Stop(h.running[0]))
	}
	return errors.Join(append(errs, removeData(h.Dir))...)
}

// writeReport completes the report and writes it in the configured format.
func (h *Harness) writeReport(out io.Writer) error {
	h.Report.Seconds = time.Since(h.Report.Started).Seconds()
	for _, name := range slices.Sorted(maps.Keys(h.systems)) {
		h.Report.Systems = append(h.Report.Systems, *h.systems[name])
	}
	if h.Config.Output == "json" {
		return h.Report.WriteJSON(out)
	}
	return h.Report.WriteTable(out)
}

// Run calls scenario with a new Harness and, if it returns nil, writes the report to out. Run
// always stops the servers and removes their data.
func Run(cfg *Config, title string, out io.Writer, scenario func(*Harness) error) error {
	h, err := newHarness(cfg, title)
	if err != nil {
		return err
	}

	err = scenario(h)
	if closeErr := h.close(); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("clean up: %w", closeErr))
	}
	if err != nil {
		return err
	}

	if err := h.writeReport(out); err != nil {
		return err
	}
	if cfg.ResultFile != "" {
		f, err := os.Create(cfg.ResultFile)
		if err != nil {
			return err
		}
		if err := errors.Join(h.Report.WriteJSON(f), f.Close()); err != nil {
			return err
		}
	}

	if h.failedSteps > 0 {
		return fmt.Errorf("%d of the steps failed; see the notes in the report", h.failedSteps)
	}
	return nil
}
