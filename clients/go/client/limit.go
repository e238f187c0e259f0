package client

import (
	"fmt"
	"strconv"
	"sync/atomic"

	"google.golang.org/grpc/codes"
)

const (
	defaultMaxWaitingCalls = 1000
	stallAfterTicks        = 8
)

// callLimit bounds the calls that pile up while the client is stalled, which means that calls have been pending
// for a second and none has had a conclusive answer.
type callLimit struct {
	pending    atomic.Int64 // calls that have started and not returned
	quietTicks atomic.Int64 // since the last conclusive answer, or since no call was pending
}

// enter counts a new call as pending, or rejects it. Unless it fails, the caller must call leave.
func (l *callLimit) enter(limit int) error {
	if l.pending.Add(1) <= int64(limit) || l.quietTicks.Load() < stallAfterTicks {
		return nil
	}

	l.pending.Add(-1)
	return &Error{
		Code:   codes.Unavailable,
		Reason: "TOO_MANY_WAITING_CALLS",
		Message: fmt.Sprintf("the call was not sent, because %d calls are already waiting for the cluster "+
			"(Config.MaxWaitingCalls)", limit),
		Metadata: map[string]string{"limit": strconv.Itoa(limit)},
	}
}

// leave records that a call has returned err.
func (l *callLimit) leave(err error) {
	l.pending.Add(-1)
	if e, _ := asError(err); e.conclusive() && l.quietTicks.Load() != 0 {
		l.quietTicks.Store(0)
	}
}

func (l *callLimit) tick() {
	if l.pending.Load() == 0 {
		l.quietTicks.Store(0)
	} else {
		l.quietTicks.Add(1)
	}
}
