package report

import (
	"fmt"
	"strings"
)

// OverloadPhase holds the results of one overload workload and of the point reads that ran alongside it.
type OverloadPhase struct {
	Name string `json:"name"`
	// Goodput is the throughput per second, counting only calls that fully succeeded before their
	// timeout. Unit names what is counted, such as "likes".
	Goodput float64 `json:"goodput"`
	Unit    string  `json:"unit"`
	// ShareOfPeak is Goodput divided by the highest goodput of the phases with the same unit.
	ShareOfPeak float64 `json:"share_of_peak"`
	Calls       Calls   `json:"calls"`
	Reads       Calls   `json:"point_reads"`
	// LeaderChanges is how much the Raft terms of all data shards increased in total during the
	// phase, or nil if unknown.
	LeaderChanges *int `json:"leader_changes"`
}

// Calls counts calls by result. The latencies are those of successful calls.
type Calls struct {
	Succeeded int64 `json:"succeeded"`
	// Rejected counts the calls that the server refused with a retry delay (gRPC RetryInfo).
	// Failed counts the calls that timed out or returned another error.
	Rejected   int64   `json:"rejected"`
	Failed     int64   `json:"failed"`
	FirstError string  `json:"first_error,omitempty"`
	P50        float64 `json:"p50_us"`
	P99        float64 `json:"p99_us"`
}

// SuccessRate is the share of calls that succeeded, or 0 if there were none.
func (c Calls) SuccessRate() float64 {
	return float64(c.Succeeded) / float64(max(c.Succeeded+c.Rejected+c.Failed, 1))
}

func (p OverloadPhase) row() []string {
	changes := "unknown"
	if p.LeaderChanges != nil {
		changes = fmt.Sprint(*p.LeaderChanges)
	}
	return []string{
		p.Name, Number(p.Goodput) + " " + p.Unit + "/s", fmt.Sprintf("%.0f%%", 100*p.ShareOfPeak), Micros(p.Calls.P99),
		fmt.Sprint(p.Calls.Rejected), fmt.Sprint(p.Calls.Failed), changes,
		fmt.Sprintf("%.1f%%", 100*p.Reads.SuccessRate()), Micros(p.Reads.P50), Micros(p.Reads.P99),
	}
}

func (t *tableWriter) writeOverload(phases []OverloadPhase) {
	var rows []string
	for _, p := range phases {
		rows = append(rows, strings.Join(p.row(), "\t"))
	}
	t.writeTable("Overload",
		"load\tgoodput\tof peak\tp99\trejected\tfailed\tleader changes\treads served\tread p50\tread p99", rows)
}
