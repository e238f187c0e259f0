package sink_test

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/sink"
)

func TestHealthReportsErrorUntilStreamAdvances(t *testing.T) {
	t.Parallel()
	c := startRedis(t)
	if err := c.Set(t.Context(), "s:1", "not a stream", 0).Err(); err != nil {
		t.Fatal(err)
	}
	s, _ := run(t, openGraph(t, graph.Retention{}), sink.Config{Destination: streams(c)})
	poll.Until(t, "only the second stream is stalled", func() bool {
		h := s.Health()
		return len(h) == 2 && h[1].Err != nil && h[0].Err == nil && h[1].Stalled > h[0].Stalled+time.Second/2
	})
	if err := c.Del(t.Context(), "s:1").Err(); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the stream recovers", func() bool {
		h := s.Health()
		return len(h) == 2 && h[1].Err == nil
	})
}
