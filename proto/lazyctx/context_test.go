package lazyctx

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

func wantContextError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestLazyContextExpires(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		polled := &Context{Parent: t.Context(), Until: time.Now().Add(time.Second)}
		child, cancel := context.WithCancel(&Context{Parent: t.Context(), Until: polled.Until})
		defer cancel()
		wantContextError(t, "before the deadline", errors.Join(polled.Err(), child.Err()), nil)
		<-child.Done()
		wantContextError(t, "derived context", child.Err(), context.DeadlineExceeded)
		wantContextError(t, "polled context", polled.Err(), context.DeadlineExceeded)
	})
}

func TestLazyTimeoutStartsAtTheFirstWait(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		ctx := &Context{Parent: t.Context(), Timeout: time.Second}
		time.Sleep(time.Minute)
		wantContextError(t, "before waiting", ctx.Err(), nil)
		start := time.Now()
		<-ctx.Done()
		if time.Since(start) != time.Second {
			t.Errorf("waited for %v, want 1s", time.Since(start))
		}
		wantContextError(t, "after waiting", ctx.Err(), context.DeadlineExceeded)
	})
}

func TestLazyContextIsCanceled(t *testing.T) {
	parent, cancel := context.WithCancel(t.Context())
	direct, inherited := &Context{Parent: t.Context()}, &Context{Parent: parent, Timeout: time.Hour}
	direct.Cancel()
	cancel()
	for name, ctx := range map[string]context.Context{"directly": direct, "through its parent": inherited} {
		wantContextError(t, name, ctx.Err(), context.Canceled)
		<-ctx.Done()
	}
}
