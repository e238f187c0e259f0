package main

import (
	"os"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

func TestOverloadVerdicts(t *testing.T) {
	healthy := report.OverloadPhase{Unit: unitLikes, Goodput: 28_000, Reads: report.Calls{Succeeded: 100}, LeaderChanges: new(0)}
	for _, c := range []struct {
		phase report.OverloadPhase
		want  [3]report.Grade // goodput, leader changes, reads
	}{
		{healthy, [3]report.Grade{report.Aim, report.Aim, report.Aim}},
		{report.OverloadPhase{Unit: unitLikes, LeaderChanges: new(2)}, [3]report.Grade{report.Below, report.Below, report.Below}},
		{report.OverloadPhase{Unit: unitLikes, Goodput: 21_000, Reads: healthy.Reads}, [3]report.Grade{report.Least, report.Absent, report.Aim}},
	} {
		r := report.Report{Overload: []report.OverloadPhase{healthy, c.phase}}
		setSharesOfPeak(r.Overload)
		for i, v := range overloadVerdicts(r.Overload) {
			if v.Grade != c.want[i] {
				t.Errorf("%+v: want grade %q", v, c.want[i])
			}
		}
		var page strings.Builder
		if err := r.WriteHTML(&page); err != nil || !strings.Contains(page.String(), "28,000 likes/s") {
			t.Errorf("the HTML report lacks the phases (error %v)", err)
		}
	}
}

// The command is only exercised, unless LIANA_LONG is set. Then it must meet its targets.
func TestOverloadCommand(t *testing.T) {
	binary := os.Getenv("LIANAD")
	if testing.Short() || binary == "" {
		t.Skip("needs a cluster, and a server binary in LIANAD")
	}
	args := []string{"overload", "--lianad", binary}
	if os.Getenv("LIANA_LONG") == "" {
		r := bench(t, append(args, "--writers", "2", "--batch", "20", "--traversers", "0", "--warmup", "0s", "--duration", "2s")...)
		if len(r.Overload) != 1 || r.Overload[0].LeaderChanges == nil {
			t.Errorf("phases %+v, notes %q", r.Overload, r.Notes)
		}
		return
	}
	for _, v := range bench(t, args...).Verdicts {
		if v.Grade == report.Below || v.Grade == report.Absent {
			t.Errorf("%+v", v)
		}
	}
}
