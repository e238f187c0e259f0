package callmux

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// fillStream starts as many calls as one stream can carry. Each takes the given time.
func (e *env) fillStream(t *testing.T, duration string) <-chan string {
	results := make(chan string, maxStreamCalls)
	for range maxStreamCalls {
		go func() { results <- e.call(t.Context(), duration) }()
	}
	synctest.Wait()
	return results
}

// overflow makes a call for which no stream has room, at a time when the client may open another.
func (e *env) overflow(t *testing.T) {
	t.Helper()
	time.Sleep(reopenInterval)
	want(t, "call that finds no room", e.call(t.Context(), "x"), "declined")
	synctest.Wait()
}

func wantAll(t *testing.T, results <-chan string, result string) {
	t.Helper()
	for range maxStreamCalls {
		if got := <-results; got != result {
			t.Fatalf("call on a full stream: got %s, want %s", got, result)
		}
	}
}

func TestClientOpensALimitedNumberOfStreams(t *testing.T) {
	run(t, func(t *testing.T, e *env) {
		var all []<-chan string
		for n := range int64(maxClientStreams) {
			all = append(all, e.fillStream(t, "5s"))
			want(t, "open streams", e.streams.Load(), n+1)
			e.overflow(t)
		}
		want(t, "opened streams", e.opened.Load(), maxClientStreams)
		for _, results := range all {
			wantAll(t, results, "5s")
		}

		for range time.Minute / time.Second {
			want(t, "later call", e.call(t.Context(), "1s"), "1s")
		}
		want(t, "open streams under a light load", e.streams.Load(), 1)
	})
}

func TestBrokenStreamDoesNotAffectTheOthers(t *testing.T) {
	run(t, func(t *testing.T, e *env) {
		var breakNewest context.CancelFunc
		e.client.cfg.StreamContext = func() context.Context {
			ctx, cancel := context.WithCancel(t.Context())
			breakNewest = cancel
			return ctx
		}

		first := e.fillStream(t, "5s")
		e.overflow(t)

		// A broken stream must not count toward the limit.
		for range 2 * maxClientStreams {
			result := e.start(t.Context(), "5s")
			breakNewest()
			want(t, "call on the broken stream", <-result, "Unavailable")
			e.overflow(t)
		}

		want(t, "call on the replacement", e.call(t.Context(), "x"), "x")
		wantAll(t, first, "5s")
	})
}

func TestCloseAndDrainEndAllStreams(t *testing.T) {
	for result, stop := range map[string]func(*Client){"Unavailable": (*Client).Close, "5s": (*Client).Drain} {
		run(t, func(t *testing.T, e *env) {
			first := e.fillStream(t, "5s")
			e.overflow(t)
			other := e.start(t.Context(), "5s")

			stop(e.client)
			e.overflow(t)
			wantAll(t, first, result)
			want(t, "call on the second stream", <-other, result)
			synctest.Wait()
			want(t, "open streams", e.streams.Load(), 0)
		})
	}
}
