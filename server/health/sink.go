package health

import (
	"fmt"
	"time"
)

// SinkState says what the publisher of a shard is doing. Its value appears in the API and in metrics.
type SinkState string

// The sink states. docs/changes.md describes each one.
const (
	SinkStarting     SinkState = "starting"
	SinkPublishing   SinkState = "publishing"
	SinkPartial      SinkState = "partial"
	SinkSnapshot     SinkState = "snapshot"
	SinkWaiting      SinkState = "waiting"
	SinkRetrying     SinkState = "retrying"
	SinkTrimmed      SinkState = "trimmed"
	SinkWrongCluster SinkState = "wrong_cluster"
)

// NeedsResume reports whether the shard has stopped publishing until an operator resumes it.
func (s SinkState) NeedsResume() bool { return s == SinkTrimmed || s == SinkWrongCluster }

// Sink describes the publishing of changes, for one shard that the node leads.
type Sink struct {
	Shard uint32
	State SinkState
	// The shard has been published up to Position.
	Position uint64
	// Stalled is the time since the sink last made progress or found the destination up to date.
	Stalled time.Duration
	// Lag is the time since the destination was last known to be up to date.
	Lag time.Duration
	// Err explains the state SinkPartial, or why the sink is not publishing if that is known.
	Err error
}

const (
	// sinkStoppedAfter is how long a sink may stall before that is reported. It allows time for several retries.
	sinkStoppedAfter = 10 * time.Second
	// sinkLaggingAfter is the lag at which a sink that is making progress is reported.
	sinkLaggingAfter = time.Minute
)

// problem returns the sink's condition and its description, or "" if there is no problem.
func (s Sink) problem() (c Condition, message string) {
	switch {
	case s.State.NeedsResume():
		return SinkResumeRequired, fmt.Sprintf("the sink has stopped: %v; run `liana sink resume`", s.Err)
	case s.Stalled >= sinkStoppedAfter:
		c, message = SinkStopped, fmt.Sprintf("the sink has not advanced for %v", s.Stalled.Round(time.Second))
	case s.Lag >= sinkLaggingAfter:
		c, message = SinkLagging, fmt.Sprintf("the sink is %v behind (state: %s)", s.Lag.Round(time.Second), s.State)
	}
	if c != "" && s.Err != nil {
		message += ": " + s.Err.Error()
	}
	return c, message
}
