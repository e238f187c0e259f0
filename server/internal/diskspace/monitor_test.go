package diskspace

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/polltest"
)

var poll = polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}

func TestDiskLevels(t *testing.T) {
	const reserve = 1600
	cases := []struct {
		free   uint64
		before Level
		want   Level
	}{
		{1600, OK, OK},
		{1599, OK, Low},
		{800, OK, Low},
		{799, OK, Exhausted},
		{1650, Low, Low}, // Recovery needs an extra sixteenth of the reserve.
		{1700, Low, OK},
		{850, Exhausted, Exhausted},
		{900, Exhausted, Low},
		{1700, Exhausted, OK},
		{0, OK, Exhausted},
	}
	for _, c := range cases {
		if got := nextLevel(c.free, reserve, c.before); got != c.want {
			t.Errorf("nextLevel(free=%d, before=%d) = %d, want %d", c.free, c.before, got, c.want)
		}
	}
	if got := nextLevel(0, 0, OK); got != OK {
		t.Errorf("level without a reserve = %d, want OK", got)
	}
}

func TestMonitorRejectsWritesUntilSpaceIsFreed(t *testing.T) {
	var free atomic.Uint64
	var broken atomic.Bool
	free.Store(10_000)
	g := newMonitor(func() (uint64, error) {
		if broken.Load() {
			return 0, errors.New("injected")
		}
		return free.Load(), nil
	}, 1000, time.Millisecond, slog.New(slog.DiscardHandler))
	defer g.Close()
	rejects := func(isDelete bool) bool {
		err := g.Admit(isDelete)
		if err != nil && !errors.Is(err, graph.ErrDiskFull) {
			t.Fatalf("unexpected error: %v", err)
		}
		return err != nil
	}
	if rejects(false) || rejects(true) {
		t.Fatal("a write was rejected despite enough free space")
	}
	free.Store(999)
	poll.Until(t, "writes to be rejected", func() bool { return rejects(false) })
	if rejects(true) {
		t.Error("a delete was rejected with more than half the reserve free")
	}
	free.Store(499)
	poll.Until(t, "deletes to be rejected", func() bool { return rejects(true) })
	broken.Store(true)
	time.Sleep(10 * time.Millisecond)
	if !rejects(true) {
		t.Error("a delete was accepted after reading the free space failed")
	}
	broken.Store(false)
	free.Store(10_000)
	poll.Until(t, "writes to be accepted again", func() bool { return !rejects(false) })
}

func TestFreeBytesReadsTheFileSystem(t *testing.T) {
	if free, err := freeBytes(t.TempDir()); err != nil || free == 0 {
		t.Errorf("%d, %v", free, err)
	}
	if _, err := freeBytes("/does/not/exist"); err == nil {
		t.Error("freeBytes succeeded for a nonexistent path")
	}
}
