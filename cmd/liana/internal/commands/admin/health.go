package admin

import (
	"cmp"
	"fmt"
	"io"
	"math"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// exitDegraded is the exit code of the status commands if the cluster still serves requests but has
// reduced redundancy.
const exitDegraded = 3

const healthHelp = `The node at --addr polls all nodes and reports the health of the whole cluster.

Exit codes: 0 healthy, 3 degraded (requests succeed, but redundancy is reduced),
1 unhealthy, unknown or no response.`

// healthState returns the health state that a server sent, or "unknown" if it sent none.
func healthState(state string) string { return cmp.Or(state, health.Unknown.String()) }

// printHealth prints the health state, the recoverable range, and the state of the checks and the standbys.
func printHealth(w io.Writer, h *lianav1.Health) {
	fmt.Fprintf(w, "health\t%s\n", healthState(h.GetState()))
	for _, n := range health.Notices(h) {
		fmt.Fprintf(w, "%s\t%s\n", n.Subject, n.Text)
	}
	for _, s := range h.GetStandbys() {
		fmt.Fprintf(w, "standby\t%s: %s\n", s.GetRegion(), describeStandby(s))
	}
	fmt.Fprintln(w)
}

func describeStandby(s *lianav1.StandbyStatus) string {
	const precision = 10 // The lag is an upper bound, so it is rounded up.
	lag := math.Ceil(s.GetLagSeconds()*precision) / precision

	switch known := s.LagSeconds != nil; {
	case s.GetReady() && known:
		return fmt.Sprintf("ready; a promotion would lose at most %.1fs of writes", lag)
	case s.GetReady():
		return "ready; it is unknown how much a promotion would lose"
	case known:
		return fmt.Sprintf("NOT READY (%s); at most %.1fs behind", s.GetProblem(), lag)
	}
	return fmt.Sprintf("NOT READY (%s)", s.GetProblem())
}

// printProblems prints a table of the problems in the health report h, if there are any.
func printProblems(w io.Writer, h *lianav1.Health) {
	if len(h.GetProblems()) > 0 {
		fmt.Fprintln(w, "\nPROBLEM\tNODE\tDETAILS")
	}
	for _, p := range h.GetProblems() {
		fmt.Fprintf(w, "%s\t%s\t%s\n", p.GetCondition(), shortNodeID(p.GetNode(), "-"), p.GetMessage())
	}
}

// healthExit returns the error that sets the exit code of a status command.
func healthExit(h *lianav1.Health) error {
	switch h.GetState() {
	case health.Healthy.String():
		return nil
	case health.Degraded.String():
		return &cli.ExitError{Code: exitDegraded}
	}
	return &cli.ExitError{Code: cli.ExitFailed}
}
