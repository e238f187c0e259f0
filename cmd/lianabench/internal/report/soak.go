package report

import (
	"fmt"
	"strings"
)

// Soak holds the results of a long run with node failures. Times count from the start of the load.
type Soak struct {
	Likes        int      `json:"likes"`
	Rate         float64  `json:"rate"` // scheduled calls per second
	Settings     []string `json:"settings"`
	SetupSeconds float64  `json:"setup_seconds"`
	// Survivor names the node that is never killed.
	Survivor string       `json:"survivor"`
	Gateways []string     `json:"gateways"` // also never killed
	Samples  []SoakSample `json:"samples"`
	Kills    []Kill       `json:"kills"`
	Trends   []Trend      `json:"trends"`
	Checks   []Check      `json:"checks"`
}

// SoakSample describes the calls that ended in one interval, and the state at the end of that interval.
// Values that could not be read are nil.
type SoakSample struct {
	End        float64 `json:"end_seconds"`
	Rate       float64 `json:"rate"` // successful calls per second
	Errors     int64   `json:"errors"`
	FirstError string  `json:"first_error,omitempty"`
	// The latencies count from a call's scheduled time, and include failed calls.
	P50 float64 `json:"p50_us"`
	P99 float64 `json:"p99_us"`
	Max float64 `json:"max_us"`

	Health       string   `json:"health"`
	SinkLag      *float64 `json:"sink_lag_seconds,omitempty"`
	ArchiveLag   *float64 `json:"archive_lag_seconds,omitempty"`
	StandbyLag   *float64 `json:"standby_lag_seconds,omitempty"` // nil unless the standby is ready
	CacheHitRate *float64 `json:"cache_hit_rate,omitempty"`      // from 0 to 1
	// OtherLoad is the share of the machine's CPU time that other programs used, from 0 to 1.
	OtherLoad float64 `json:"other_load"`
	// Processes omits those that are down.
	Processes []ProcessSample `json:"processes"`
}

// Process returns the sample of the named process, or the zero value if it was down.
func (s *SoakSample) Process(name string) ProcessSample {
	for _, p := range s.Processes {
		if p.Name == name {
			return p
		}
	}
	return ProcessSample{}
}

// ProcessSample holds the resources of one process. Zero means unknown. Only Liana's nodes report their
// heap and goroutines.
type ProcessSample struct {
	Name       string  `json:"name"`
	Resident   uint64  `json:"resident_bytes"`
	Heap       uint64  `json:"heap_bytes,omitempty"`
	Goroutines int     `json:"goroutines,omitempty"`
	OpenFiles  int     `json:"open_files"`
	OpenTables int     `json:"open_tables,omitempty"` // the open files that are Pebble's tables
	Disk       uint64  `json:"disk_bytes,omitempty"`
	Cores      float64 `json:"cpu_cores"` // the mean over the interval
}

// Kill describes one SIGKILL of a node.
type Kill struct {
	At   float64 `json:"at_seconds"`
	Node string  `json:"node"`
	// Leader means that the node led all Raft groups when it was killed, and that others led them afterward.
	Leader bool `json:"leader"`
	// These are the terms of the first shard before and after the kill.
	Term     uint64 `json:"term"`
	NextTerm uint64 `json:"next_term"`
	// Snapshots counts those that any node applied between the kill and the recovery.
	Snapshots int `json:"snapshots"`
	// Recovery is the time from the restart until the node had caught up, or 0 if it never did.
	Recovery float64 `json:"recovery_seconds,omitempty"`
}

// Verdict says whether a series levels off.
type Verdict string

// These are the verdicts. Unknown means that the run was too short or has too few samples.
const (
	Level   Verdict = "level"
	Growing Verdict = "growing"
	Unknown Verdict = "unknown"
)

// Trend compares the typical values of a series in the middle and last thirds of a run. The series is
// level if Last is at most Limit. Name includes the unit.
type Trend struct {
	Name    string  `json:"name"`
	Middle  float64 `json:"middle,omitempty"`
	Last    float64 `json:"last,omitempty"`
	Limit   float64 `json:"limit,omitempty"`
	Verdict Verdict `json:"verdict"`
}

// Check is the result of one verification. Detail says what was verified, or why the check failed.
type Check struct {
	Name    string  `json:"name"`
	Passed  bool    `json:"passed"`
	Detail  string  `json:"detail"`
	Seconds float64 `json:"seconds"`
}

// Outcome returns "passed" or "FAILED".
func (c Check) Outcome() string {
	if c.Passed {
		return "passed"
	}
	return "FAILED"
}

// Optional formats *v like Number. Nil is shown as a dash.
func Optional(v *float64) string {
	if v == nil {
		return "–"
	}
	return Number(*v)
}

// formatKnown formats v with the given number of decimal places. Zero is shown as a dash.
func formatKnown(v float64, places int) string {
	if v == 0 {
		return "–"
	}
	return fmt.Sprintf("%.*f", places, v)
}

func (t *tableWriter) writeSoak(s *Soak) {
	if s == nil {
		return
	}

	t.writeLine("%s likes; %s calls/s; %s", Number(float64(s.Likes)), Number(s.Rate), strings.Join(s.Settings, "; "))

	var calls, processes, kills, trends, checks []string
	for _, m := range s.Samples {
		calls = append(calls, fmt.Sprintf("%.0f s\t%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%.2f\t%s",
			m.End, Number(m.Rate), m.Errors, Micros(m.P50), Micros(m.P99), Micros(m.Max),
			Optional(m.SinkLag), Optional(m.ArchiveLag), Optional(m.StandbyLag), Optional(m.CacheHitRate),
			m.OtherLoad, m.Health))
		for _, p := range m.Processes {
			processes = append(processes, fmt.Sprintf("%.0f s\t%s\t%s\t%s\t%s\t%d\t%s\t%.2f",
				m.End, p.Name, Bytes(p.Resident), Bytes(p.Heap), formatKnown(float64(p.Goroutines), 0),
				p.OpenFiles, Bytes(p.Disk), p.Cores))
		}
	}

	for _, k := range s.Kills {
		kills = append(kills, fmt.Sprintf("%.0f s\t%s\t%t\t%d to %d\t%s\t%d",
			k.At, k.Node, k.Leader, k.Term, k.NextTerm, Micros(k.Recovery*1e6), k.Snapshots))
	}

	for _, r := range s.Trends {
		trends = append(trends, fmt.Sprintf("%s\t%s\t%s\t%s\t%s",
			r.Name, formatKnown(r.Middle, 1), formatKnown(r.Last, 1), formatKnown(r.Limit, 1), r.Verdict))
	}

	for _, c := range s.Checks {
		checks = append(checks, fmt.Sprintf("%s\t%s\t%s", c.Name, c.Outcome(), c.Detail))
	}

	t.writeTable("Processes", "at\tprocess\tmemory\theap\tgoroutines\topen files\tdisk\tcores", processes)
	t.writeTable("Calls", "until\tcalls/s\terrors\tp50\tp99\tmax\tsink lag (s)\tarchive lag (s)\t"+
		"standby lag (s)\tcache hit rate\tother load\thealth", calls)
	t.writeTable("Kills", "at\tnode\tleader\tterm\trecovery\tsnapshots", kills)
	t.writeTable("Trends", "series\tmiddle third\tlast third\tlimit\tverdict", trends)
	t.writeTable("Checks", "check\tresult\tdetail", checks)
}
