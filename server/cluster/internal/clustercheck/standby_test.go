package clustercheck

import (
	"context"
	"testing"
	"time"

	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/peer"
)

// delayedNode needs a fixed time for each call.
type delayedNode struct {
	peer.Checker
	delay time.Duration
}

func (n delayedNode) wait(ctx context.Context) error {
	select {
	case <-time.After(n.delay):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n delayedNode) Check(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
	return check.Report{Lists: 1}, n.wait(ctx)
}

func (n delayedNode) Checksum(ctx context.Context, _ uint32, _ uint64) (check.Checksum, error) {
	return check.Checksum{Hash: 1}, n.wait(ctx)
}

func TestCheckWaitsOnlyOnceForAStalledStandby(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		delays := map[string]time.Duration{"voter": time.Minute, "standby": time.Minute, "stalled": time.Hour}
		c := &pass{
			Topology: Topology{
				Map:      oneShardMap(0, "voter", "standby", "stalled"),
				Members:  map[uint32][]string{0: {"voter", "standby", "stalled"}},
				Learners: map[uint32][]string{0: {"standby", "stalled"}},
				Standby:  map[string]bool{"standby": true, "stalled": true},
			},
			shards: new(checkpointRecorder),
			node:   func(node string) (peer.Checker, error) { return delayedNode{delay: delays[node]}, nil },
		}

		start := time.Now()
		if uncompared, err := c.runSteps(t.Context(), true); err != nil || uncompared != nil {
			t.Fatal(uncompared, err)
		}

		if took, want := time.Since(start), 3*time.Minute+standbyGrace; took != want {
			t.Errorf("the check took %v, want %v", took, want)
		}
		if r := c.report; r.Lists != 2 || r.Faults+r.Skipped > 0 {
			t.Errorf("got %+v, want a clean report with the lists of two nodes", r)
		}
	})
}
