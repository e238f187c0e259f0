package shard

import (
	"testing"
	"time"
)

// WasPaused must report a process pause even before the detector's next tick, and until ReadIndex succeeds.
func TestPauseIsDetected(t *testing.T) {
	p := newPauseDetector(time.Minute)
	p.lastTick.Store(p.now())
	if p.lastPause() != 0 {
		t.Error("detected a pause that did not happen")
	}
	p.start = p.start.Add(-time.Hour) // Simulate an hour without a tick.
	s := &Shard{node: &Node{pauses: p}}
	if !s.WasPaused() {
		t.Error("WasPaused = false after a pause")
	}
	p.lastTick.Store(p.now())
	if !s.WasPaused() {
		t.Error("WasPaused = false after the next tick")
	}
	s.verifiedAt.Store(p.now())
	if s.WasPaused() {
		t.Error("WasPaused = true after leadership was verified")
	}
}

func TestRunningProcessIsNotPaused(t *testing.T) {
	p := newPauseDetector(10 * time.Second)
	stop, done := make(chan struct{}), make(chan struct{})
	p.limit = 5 * time.Second
	go func() {
		p.run(stop, func(time.Duration) bool { return false })
		close(done)
	}()
	close(stop)
	<-done
	if p.lastPause() != 0 {
		t.Error("detected a pause that did not happen")
	}
}
