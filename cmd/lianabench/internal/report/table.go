package report

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

// WriteTable writes the report for a terminal.
func (r *Report) WriteTable(w io.Writer) error {
	t := &tableWriter{out: w}
	t.writeLine("%s", r.Title)
	t.writeLine("%s", r.machineSummary())
	for i := range r.Loads {
		t.writeComparison(&r.Loads[i])
	}
	t.writeMatrix(r.Matrix)
	t.writeScaleOut(r.ScaleOut)
	t.writeSoak(r.Soak)
	t.writeMetrics(r.Metrics)
	t.writeSystems(r.Systems)
	for _, n := range r.Notes {
		t.writeLine("Note: %s", n)
	}
	return t.err
}

func (r *Report) machineSummary() string {
	m := r.Machine
	return fmt.Sprintf("%d cores (%s), %s, Linux %s, %s, %s; fsync of 4 KiB %s (p99 %s)", m.Cores, m.CPU,
		Bytes(m.MemoryMiB<<20), m.Kernel, m.Go, m.FileSystem, Micros(m.FsyncP50us), Micros(m.FsyncP99us))
}

// tableWriter writes text tables and remembers the first write error.
type tableWriter struct {
	out io.Writer
	err error
}

func (t *tableWriter) writeLine(format string, args ...any) {
	if t.err == nil {
		_, t.err = fmt.Fprintf(t.out, format+"\n", args...)
	}
}

// writeTable aligns tab-separated rows under a title. It writes nothing if there are no rows.
func (t *tableWriter) writeTable(title, header string, rows []string) {
	if len(rows) == 0 {
		return
	}
	t.writeLine("\n%s", title)
	w := tabwriter.NewWriter(t.out, 0, 4, 2, ' ', 0)
	_, err := fmt.Fprintln(w, header+"\n"+strings.Join(rows, "\n"))
	if err == nil {
		err = w.Flush()
	}
	if t.err == nil {
		t.err = err
	}
}

// formatSpread formats a median, followed by the range if the samples differ.
func formatSpread(s measure.Spread) string {
	if s.Min == s.Max {
		return Number(s.Median)
	}
	return fmt.Sprintf("%s (%s–%s)", Number(s.Median), Number(s.Min), Number(s.Max))
}

func (t *tableWriter) writeComparison(c *Comparison) {
	var rows []string
	for i := range c.Cells {
		cell := &c.Cells[i]
		rows = append(rows, strings.Join([]string{
			cell.Label, formatSpread(cell.Rate), Number(cell.CallRate), formatSpread(cell.ServerCPU),
			formatSpread(cell.ClientCPU), Micros(cell.Quantile(50)), Micros(cell.Quantile(99)),
			Micros(cell.Quantile(99.9)), Bytes(cell.PeakResident), cell.errorSummary(),
		}, "\t"))
	}
	t.writeTable(fmt.Sprintf("%s: %s", c.Name, c.Description),
		"system\t"+c.Unit+"/s\tcalls/s\tserver µs/call\tclient µs/call\tp50\tp99\tp99.9\tmemory\t", rows)

	rows = nil
	for _, r := range c.Ratios {
		rows = append(rows, strings.Join([]string{
			"  " + r.Name, formatSpread(r.Rate), formatSpread(r.ServerCPU), formatSpread(r.ClientCPU),
			formatSpread(r.P999),
		}, "\t"))
	}
	t.writeTable("  ratios within each round", "  systems\tthroughput\tserver CPU\tclient CPU\tp99.9", rows)

	rows = nil
	for i := range c.Cells {
		if e := c.Cells[i].Events; e != (Events{}) {
			rows = append(rows, strings.Join([]string{
				"  " + c.Cells[i].Label, Number(e.Blocks), Number(e.FileBlocks), Number(e.Flushed), Number(e.Compacted),
				Number(e.DiskRead), Number(e.DiskWritten),
			}, "\t"))
		}
	}
	t.writeTable("  events per call",
		"  system\tPebble blocks\tfrom files\tbytes flushed\tcompacted\tread from disk\twritten to disk", rows)

	rows = nil
	for i := range c.Cells {
		for _, k := range c.Cells[i].Kinds {
			rows = append(rows, fmt.Sprintf("  %s\t%s\t%s\t%s\t%s", c.Cells[i].Label, k.Kind, Number(float64(k.Calls)),
				Micros(k.P50), Micros(k.P99)))
		}
	}
	t.writeTable("  by operation", "  system\toperation\tcalls\tp50\tp99", rows)
}

// errorSummary describes the calls that failed or were scheduled but never started. It returns ""
// if there were none.
func (c *Cell) errorSummary() string {
	var s []string
	if c.Errors > 0 {
		s = append(s, fmt.Sprintf("%d errors: %s", c.Errors, c.FirstError))
	}
	if c.Missed > 0 {
		s = append(s, fmt.Sprintf("%d scheduled calls missed", c.Missed))
	}
	return strings.Join(s, "; ")
}

func (t *tableWriter) writeSystems(systems []System) {
	var rows []string
	for _, s := range systems {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s", s.Name, Bytes(s.PeakResident), strings.Join(s.Settings, "; ")))
	}
	t.writeTable("Systems", "name\tpeak memory\tsettings", rows)
}

func (t *tableWriter) writeMetrics(metrics []Metric) {
	var rows []string
	for _, m := range metrics {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s", m.Name, formatSpread(m.Value), m.Unit))
	}
	t.writeTable("Results", "metric\tmedian (range)\tunit", rows)
}
