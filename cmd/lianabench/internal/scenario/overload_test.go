package scenario

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func TestOverloadSharesOfPeak(t *testing.T) {
	r := report.Report{Overload: []report.OverloadPhase{
		{Unit: unitLikes, Goodput: 28_000}, {Unit: unitLikes, Goodput: 21_000}, {Unit: unitLikes},
		{Unit: unitTraversals, Goodput: 40},
	}}
	setSharesOfPeak(r.Overload)
	for i, want := range []float64{1, 0.75, 0, 1} {
		if got := r.Overload[i].ShareOfPeak; got != want {
			t.Errorf("phase %d: share of peak = %v, want %v", i, got, want)
		}
	}
	var table strings.Builder
	if err := r.WriteTable(&table); err != nil || !strings.Contains(table.String(), "28,000 likes/s") {
		t.Errorf("WriteTable = %q, %v; want a row per phase", table.String(), err)
	}
}

// This is a smoke test by default. With LIANA_LONG, it also checks that the cluster withstands
// overload.
func TestOverloadCommand(t *testing.T) {
	binary := lianadBinary(t)
	args := []string{"overload", "--lianad", binary}
	if !testscale.Long() {
		r := runCommand(t, append(args, "--writers", "2", "--batch", "20", "--traversers", "2", "--warmup", "0s",
			"--duration", "2s", "--users", "100", "--degree", "5")...)
		if len(r.Overload) != 2 || r.Overload[0].LeaderChanges == nil ||
			r.Overload[1].Calls.Succeeded == 0 || r.Overload[1].Reads.Succeeded == 0 {
			t.Errorf("phases %+v, notes %q", r.Overload, r.Notes)
		}
		return
	}
	for i, p := range runCommand(t, args...).Overload {
		if i > 0 && p.Unit == unitLikes && p.ShareOfPeak < 0.7 {
			t.Errorf("%s: share of peak = %v, want at least 0.7", p.Name, p.ShareOfPeak)
		}
		if p.LeaderChanges == nil || *p.LeaderChanges > 0 {
			t.Errorf("%s: leader changes are nonzero or unknown, want 0", p.Name)
		}
		if got := p.Reads.SuccessRate(); got < 0.99 {
			t.Errorf("%s: point read success rate = %v, want at least 0.99", p.Name, got)
		}
	}
}
