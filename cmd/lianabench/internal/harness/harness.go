package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// Harness is a run of the benchmark: the directory that its servers live in, the
// servers, and the report that grows.
type Harness struct {
	Config      *Config
	Dir         string
	dirCount    int
	failedSteps int
	running     []*System
	Progress    *Progress
	Report      report.Report
	systems     map[string]*report.System
}

// System is a running system under test.
type System struct {
	target.Server
	Dir     string
	sampler *measure.Sampler
}

// newHarness makes the directory, measures the machine and needs a close.
func newHarness(cfg *Config, title string) (*Harness, error) {
	dir, err := os.MkdirTemp(cfg.WorkDir, "lianabench-")
	if err != nil {
		return nil, fmt.Errorf("make a directory for the servers: %w", err)
	}
	h := &Harness{Config: cfg, Dir: dir, Progress: newProgress(cfg.Quiet), systems: map[string]*report.System{}}
	// PostgreSQL runs under another account, which must get through to its data.
	if err := os.Chmod(dir, 0o755); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	machine, err := measure.Inspect(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	h.Report = report.Report{Title: title, Command: strings.Join(os.Args, " "), Started: time.Now(), Machine: machine}
	if machine.FileSystem == "tmpfs" {
		h.Notef("The data lies on tmpfs, where an fsync costs nothing: figures of durable writes mean nothing. Use --work-dir.")
	}
	return h, nil
}

// Record adds a metric with the median and range of samples to the report. It does nothing if
// there are no samples.
func (h *Harness) Record(name, unit string, samples ...float64) {
	if len(samples) > 0 {
		h.Report.Metrics = append(h.Report.Metrics, report.Metric{Name: name, Unit: unit, Value: measure.SpreadOf(samples)})
	}
}

// Notef adds a note for the reader to the report.
func (h *Harness) Notef(format string, args ...any) {
	h.Report.Notes = append(h.Report.Notes, fmt.Sprintf(format, args...))
}

// Start runs a system with an empty store.
func (h *Harness) Start(ctx context.Context, name string, lists bool) (*System, error) {
	dir, err := h.NewDir(name)
	if err != nil {
		return nil, err
	}
	server, err := target.Start(ctx, name, dir, target.Options{Lists: lists, Liana: h.Config.Liana})
	if err != nil {
		return nil, err
	}
	return h.Register(server, dir), nil
}

// NewDir makes a directory for a system that is about to start.
func (h *Harness) NewDir(name string) (string, error) {
	h.dirCount++
	dir := filepath.Join(h.Dir, fmt.Sprintf("%d-%s", h.dirCount, strings.NewReplacer(" ", "-", ",", "").Replace(name)))
	return dir, os.Mkdir(dir, 0o755)
}

// Register takes a started system into the lab's care.
func (h *Harness) Register(server target.Server, dir string) *System {
	s := &System{Server: server, Dir: dir}
	s.StartSampling()
	h.running = append(h.running, s)
	name := server.Name()
	if h.systems[name] == nil {
		h.systems[name] = &report.System{Name: name}
	}
	h.systems[name].Settings = server.Settings()
	return s
}

// Step is a part of a run that measures several things.
type Step struct {
	Name string
	Run  func(context.Context) error
}

// steps goes through the parts and returns how many failed. A part that fails is
// noted, and the others are measured all the same. Systems of a part end with it.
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
			h.Notef("Not measured, %s: %v", p.Name, err)
		}
	}
	return nil
}

// StartSampling begins to sample the memory of the system's processes; unwatch ends it
// and returns the most that was seen.
func (s *System) StartSampling() { s.sampler = measure.StartSampler(s.PIDs()...) }

func (s *System) stopSampling() uint64 {
	if s.sampler == nil {
		return 0
	}
	peak := s.sampler.Stop()
	s.sampler = nil
	return peak
}

// PeakMemory tells the most memory that the system has taken since it was watched.
func (s *System) PeakMemory() uint64 {
	if s.sampler == nil {
		return 0
	}
	return s.sampler.Peak()
}

// RecordPeakMemory adds what the sampler saw to the system's line of the report.
func (h *Harness) RecordPeakMemory(s *System) uint64 {
	peak := s.stopSampling()
	system := h.systems[s.Name()]
	system.PeakResident = max(system.PeakResident, peak)
	return peak
}

// Stop ends a system and removes its data.
func (h *Harness) Stop(s *System) error {
	h.RecordPeakMemory(s)
	err := s.Stop()
	h.running = slices.DeleteFunc(h.running, func(other *System) bool { return other == s })
	return errors.Join(err, os.RemoveAll(s.Dir))
}

// close stops what still runs and removes the directory, whatever happened before.
func (h *Harness) close() error {
	var errs []error
	for len(h.running) > 0 {
		errs = append(errs, h.Stop(h.running[0]))
	}
	return errors.Join(append(errs, os.RemoveAll(h.Dir))...)
}

// writeReport completes the report and writes it where the flags say.
func (h *Harness) writeReport(out io.Writer) error {
	h.Report.Seconds = time.Since(h.Report.Started).Seconds()
	h.Report.Systems = nil
	for _, s := range h.systems {
		h.Report.Systems = append(h.Report.Systems, *s)
	}
	sort.Slice(h.Report.Systems, func(i, j int) bool { return h.Report.Systems[i].Name < h.Report.Systems[j].Name })
	if h.Config.Output == "json" {
		return h.Report.WriteJSON(out)
	}
	return h.Report.WriteTable(out)
}

// Run runs an experiment in a lab of its own and writes the report. The lab
// is closed in any case.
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
	if h.failedSteps > 0 {
		return fmt.Errorf("%d of the steps failed; see the notes in the report", h.failedSteps)
	}
	return nil
}
