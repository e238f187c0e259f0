package health

import (
	"fmt"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// MaxStandbyLag is far above the round trip between regions, so only a standby that falls behind exceeds it.
const MaxStandbyLag = 10 * time.Second

// Standby tells whether a standby region could take over.
type Standby struct {
	Region string
	// Problem says why a forced promotion would not work. It is empty if the region is ready.
	Problem string
	// If LagKnown is true, the region has every write that was acknowledged more than Lag ago.
	Lag      time.Duration
	LagKnown bool
}

// problem returns the region's condition and its description, or "" if there is no problem.
func (s Standby) problem() (c Condition, message string) {
	switch {
	case s.Problem != "":
		return StandbyNotReady, fmt.Sprintf("region %s cannot take over: %s", s.Region, s.Problem)
	case !s.LagKnown:
		return StandbyLagging, fmt.Sprintf("it is unknown how far region %s is behind", s.Region)
	case s.Lag > MaxStandbyLag:
		return StandbyLagging, fmt.Sprintf("region %s is up to %v behind", s.Region, s.Lag.Round(time.Second))
	}
	return "", ""
}

func encodeStandbys(standbys []Standby) (out []*pb.StandbyStatus) {
	for _, s := range standbys {
		status := &pb.StandbyStatus{
			Region:  s.Region,
			Ready:   s.Problem == "",
			Problem: s.Problem,
		}
		if s.LagKnown {
			status.LagSeconds = new(s.Lag.Seconds())
		}
		out = append(out, status)
	}
	return out
}

// withStandbyProblems adds the problems of the standby regions. It also replaces the severe problems of their
// nodes with mild ones, because the primary region does not depend on those nodes. c may be nil.
func (c *Cluster) withStandbyProblems(self string, problems []Problem) []Problem {
	if c == nil {
		return problems
	}

	for i := range problems {
		p := &problems[i]
		// An epoch conflict is a problem of the whole cluster, whichever node notices it.
		if c.StandbyNodes[p.Node] && p.Condition.State() > Degraded && p.Condition != EpochConflict {
			p.Message = fmt.Sprintf("%s (%s)", p.Message, p.Condition)
			p.Condition = StandbyNodeProblem
		}
	}

	for _, s := range c.Standbys {
		if condition, message := s.problem(); condition != "" {
			problems = append(problems, Problem{Condition: condition, Message: formatMessage(nil, message)})
		}
	}

	reachesVoter := slices.ContainsFunc(c.Groups, func(g Group) bool { return g.Available > 0 })
	if c.StandbyNodes[self] && !reachesVoter {
		problems = append(problems, Problem{
			Condition: PrimaryUnreachable,
			Message:   "no voter in the primary region responds; either that region or the link to it is down",
		})
	}
	return problems
}
