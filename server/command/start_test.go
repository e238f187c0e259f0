package command

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func TestSuperviseBoundsTheShutdown(t *testing.T) {
	const timeout = time.Minute
	injected := errors.New("injected")
	for _, c := range []struct {
		name             string
		signalsAt        []time.Duration
		taskTime         time.Duration
		taskErr, wantErr error
		wantElapsed      time.Duration
	}{
		{"finishes in time", []time.Duration{0}, time.Second, nil, nil, time.Second},
		{"fails in time", []time.Duration{0}, time.Second, injected, injected, time.Second},
		{"hangs", []time.Duration{0}, time.Hour, nil, errForcedStop, timeout},
		{"hangs after stopping on its own", nil, time.Hour, nil, errForcedStop, timeout},
		{"second signal", []time.Duration{0, time.Second}, time.Hour, nil, errForcedStop, time.Second},
		{"duplicate signal", []time.Duration{0, duplicateSignalPeriod / 2}, time.Second, nil, nil, time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				start, signals := time.Now(), make(chan os.Signal, 2)
				for _, delay := range c.signalsAt {
					time.AfterFunc(delay, func() { signals <- syscall.SIGTERM })
				}
				err := supervise(timeout, signals, slog.New(slog.DiscardHandler),
					func(ctx context.Context, stopping func()) error {
						if c.signalsAt == nil {
							stopping()
						}
						<-ctx.Done()
						time.Sleep(c.taskTime)
						return c.taskErr
					})
				if elapsed := time.Since(start); !errors.Is(err, c.wantErr) || elapsed != c.wantElapsed {
					t.Errorf("got %v after %v, want %v after %v", err, elapsed, c.wantErr, c.wantElapsed)
				}
				time.Sleep(c.taskTime) // Let an abandoned task finish.
			})
		})
	}
}
