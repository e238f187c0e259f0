package check

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/proto/clocktest"
)

// startOutbox starts the outbox of shard 0 with the given streams.
func startOutbox(t *testing.T, host fakeHost, p graphtest.Transport, streams ...*codec.Stream) {
	r := host[0]
	sender := outbox.NewSender(p)
	t.Cleanup(sender.Close)
	r.Outbox = outbox.New(r.Views, sender)
	r.Outbox.Start(streams)
	t.Cleanup(r.Outbox.Stop)
}

func TestCheckReportsStuckOutbox(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		clocktest.Run(t, func(t *testing.T) {
			m := graphtest.NewMachine(t, 0, 2)
			defer m.Close()
			host, start := hostOf(m), time.Now()
			startOutbox(t, host, func(uint32, []byte) codec.DeliverResult {
				if recovers && time.Since(start) >= 5*time.Second {
					return codec.DeliverResult{Cursor: 1}
				}
				return codec.DeliverResult{Rejected: "another schema"}
			}, &codec.Stream{Remote: 1, Last: 1, Reach: 1})
			r := mustCheck(t, host)
			found := strings.Contains(strings.Join(r.Findings, "\n"),
				"outbox to shard 1 has been stuck for 10s: delivery from shard 0 to 1 was rejected: another schema")
			if found == recovers || (r.Faults == 0) != recovers {
				t.Errorf("recovers %v: %d faults: %q", recovers, r.Faults, r.Findings)
			}
		})
	}
}
