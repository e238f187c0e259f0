package diskmon

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestStallEndsWithItsCall(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := New(time.Second)
		timers := m.NewTimers(7)
		_ = timers.Stable.Do(func() error {
			for range 100 {
				time.Sleep(m.CheckInterval())
				m.Now()
			}
			problem := m.Check(timers)
			if !timers.RaftStalled() || !strings.Contains(problem, "of shard 7") {
				t.Errorf("Check = %q, want a stall of shard 7", problem)
			}
			return nil
		})
		if problem := m.Check(timers); problem != "" || timers.RaftStalled() {
			t.Errorf("Check after the call = %q, want no problem", problem)
		}
	})
}

func TestProcessPauseIsNotADiskStall(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := New(time.Minute)
		timers := m.NewTimers(7)
		time.Sleep(time.Hour) // Nothing reads the clock, as in a suspended process.
		timers.Log.Start()
		if !timers.Log.Running() {
			t.Error("Running = false after Start")
		}
		start := m.Now()
		time.Sleep(time.Hour)
		if problem := m.Check(timers); problem != "" {
			t.Errorf("Check after a pause = %q, want no problem", problem)
		}
		if elapsed := time.Duration(m.Now() - start); elapsed != 0 {
			t.Errorf("the clock advanced by %v during a pause", elapsed)
		}
	})
}
