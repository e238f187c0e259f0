package resp

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/internal/capacity"
)

func TestOutputLimitIncludesTheWriteInProgress(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		conn, _ := net.Pipe() // The client never reads.
		cfg := Config{MaxOutputBytes: 1000, WriteTimeout: time.Second}
		limit := capacity.NewLimit("buffers", "buffers", 1<<30)
		memory := &budget{share: limit.Share(capacity.Unauthenticated, capacity.Read)}
		out := newOutputBuffer(conn, &cfg, memory, new(atomic.Uint64), false)

		for _, size := range []int{900, 100} {
			if err := out.write(make([]byte, size)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}

		if err := out.write(make([]byte, 1)); !errors.Is(err, errSlowReader) {
			t.Errorf("a write beyond the limit returned %v, want %v", err, errSlowReader)
		}
		_ = out.close()
	})
}
