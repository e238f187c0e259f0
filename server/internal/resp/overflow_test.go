package resp

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestReadOfOverflowedSumNamesItsCause(t *testing.T) {
	s := newTestServer(t, nil)
	s.backend.withLock(func() { s.backend.lookupErr = graph.ErrSumOverflowed })
	c := s.dial()

	want := "-ERR " + graph.ErrSumOverflowed.Error()
	for _, line := range []string{"HGET user:1 likes_received", "HMGET user:1 likes_received", "HGETALL user:1"} {
		if got := c.doLine(line); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
