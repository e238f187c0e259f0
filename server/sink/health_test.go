package sink

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestHealthReportsErrorUntilStreamAdvances(t *testing.T) {
	c := startRedis(t)
	if err := c.Set(t.Context(), "s:0", "not a stream", 0).Err(); err != nil {
		t.Fatal(err)
	}
	s, _ := run(t, Config{Source: sourceOf(openGraph(t, graph.Retention{})), Client: c})
	eventually(t, "only the first stream is stalled", func() bool {
		h := s.Health()
		return len(h) == 2 && h[0].Err != nil && h[1].Err == nil && h[0].Stalled > h[1].Stalled+errorRetryDelay
	})
	if err := c.Del(t.Context(), "s:0").Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the stream recovers", func() bool {
		h := s.Health()
		return len(h) == 2 && h[0].Err == nil
	})
}
