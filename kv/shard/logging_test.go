package shard

import (
	"errors"
	"log/slog"
	"math"
	"strings"
	"sync"
	"testing"
	"time"
)

// logBuffer collects log output from several goroutines.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func (b *logBuffer) capture(c *NodeConfig) { c.Logger = slog.New(slog.NewTextHandler(b, nil)) }

func TestShutdownLogsNoErrors(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		var logs logBuffer
		tc := newCluster(t, 3, logs.capture).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		tc.close(tc.nodes[0])
		if got := logs.String(); strings.Contains(got, "level=ERROR") {
			t.Errorf("got errors in the log:\n%s", got)
		}
	})
}

func TestPeerOutageLogsOneWarning(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		var logs logBuffer
		tc := newCluster(t, 3, logs.capture).bootstrap()
		tc.close(tc.nodes[2])
		tc.add("a")
		time.Sleep(2 * time.Second)
		tc.open(tc.nodes[2])
		tc.startJoined(tc.nodes[2])
		time.Sleep(time.Second)
		for text, want := range map[string]int{
			"level=ERROR": 0, "level=WARN": 1, "is unreachable": 1, "is reachable again": 1,
		} {
			if got := strings.Count(logs.String(), text); got != want {
				t.Errorf("got %q %d times, want %d:\n%s", text, got, want, &logs)
			}
		}
	})
}

func TestCatalogIsLoggedByName(t *testing.T) {
	var logs logBuffer
	r := newMemNode(t, logs.capture)
	r.open()
	r.startShard(math.MaxUint32)
	r.shards[math.MaxUint32].Fail(errors.New("test failure"))
	<-r.shards[math.MaxUint32].done
	if got := logs.String(); !strings.Contains(got, "shard=catalog") || strings.Contains(got, "4294967295") {
		t.Errorf("want shard=catalog and no numeric ID in the log:\n%s", got)
	}
}
