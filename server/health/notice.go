package health

import (
	"fmt"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A Notice describes a safeguard of the data. Unlike a Problem, it does not affect the State, because a
// cluster can serve requests without that safeguard.
type Notice struct {
	Subject, Text string
	// Warning is true if the safeguard is known to be missing or incomplete.
	Warning bool
}

// Notices describes the backups and the consistency checks of a cluster. h may be nil.
func Notices(h *pb.Health) []Notice {
	return []Notice{backupNotice(h), checkNotice(h.GetCheck())}
}

func backupNotice(h *pb.Health) Notice {
	const subject = "backups"
	r := h.GetRecoverable()
	switch {
	case h == nil || HasCondition(h, Unconfirmed):
		return Notice{subject, Unknown.String(), false}
	case r == nil:
		return Notice{subject, `not configured (see "liana backup run")`, true}
	case r.GetEndTime() == 0:
		return Notice{subject, "no recoverable range is confirmed", true}
	}

	text := "recoverable from " + formatTime(r.GetStartTime()) + " to " + formatTime(r.GetEndTime())
	return Notice{subject, text, false}
}

func checkNotice(c *pb.CheckStatus) Notice {
	const subject = "check"
	if c == nil {
		return Notice{subject, Unknown.String(), false}
	}

	parts := []string{"none has succeeded yet"}
	if c.GetSuccessTime() != 0 {
		parts[0] = fmt.Sprintf("last succeeded %v ago", time.Duration(c.GetSuccessAgeSeconds())*time.Second)
	}
	if since := c.GetRunningSince(); since != 0 {
		parts = append(parts, "running since "+formatTime(since))
	}
	if n := c.GetSkipped(); n > 0 {
		parts = append(parts, fmt.Sprintf("the last one skipped %d items that kept changing", n))
	}
	if n := c.GetFaults(); n > 0 {
		parts = append(parts, fmt.Sprintf(`%d faults remain (see "liana check --cluster")`, n))
	}

	warning := c.GetSuccessTime() == 0 || c.GetSkipped() > 0 || c.GetFaults() > 0
	return Notice{subject, strings.Join(parts, "; "), warning}
}

func formatTime(unixSeconds int64) string {
	return time.Unix(unixSeconds, 0).UTC().Format(time.RFC3339)
}
