package check

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
)

// scriptedPeers responds to each delivery with the result for its destination shard.
type scriptedPeers func(to uint32) codec.DeliverResult

func (p scriptedPeers) Send(_ context.Context, to uint32, _ []byte) (outbox.Future, bool, error) {
	return outbox.Completed{Value: p(to)}, false, nil
}
func (scriptedPeers) ProposeLocal(uint32, []byte) error { return nil }
func (scriptedPeers) ObserveOwners(graph.Owners)        {}

// startOutbox starts the outbox of shard 0 with the given streams.
func startOutbox(t *testing.T, host fakeHost, p scriptedPeers, streams ...*codec.Stream) {
	r := host[0]
	r.Outbox = outbox.New(r.Views, p)
	r.Outbox.Start(0, streams)
	t.Cleanup(r.Outbox.Stop)
}

func TestCheckReportsStuckOutbox(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := graphtest.NewMachine(t, 0, 2)
			defer m.Close()
			host, start := hostOf(m), time.Now()
			startOutbox(t, host, func(uint32) codec.DeliverResult {
				if recovers && time.Since(start) >= 5*time.Second {
					return codec.DeliverResult{Cursor: 1}
				}
				return codec.DeliverResult{Rejected: "another epoch"}
			}, &codec.Stream{Peer: 1, Last: 1, Reach: 1})
			r := mustCheck(t, host)
			found := strings.Contains(strings.Join(r.Findings, "\n"), "outbox to shard 1 has been stuck for 10s: delivery from shard 0 to 1 was rejected: another epoch")
			if found == recovers || (r.Faults == 0) != recovers {
				t.Errorf("recovers %v: %d faults: %q", recovers, r.Faults, r.Findings)
			}
		})
	}
}
