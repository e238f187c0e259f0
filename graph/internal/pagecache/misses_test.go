package pagecache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/lianadb/liana/proto/clocktest"
)

func saturatedMisses() *Misses {
	m := newMisses()
	for range m.limit() {
		m.Begin()
	}
	return m
}

func TestRequestsWaitUntilAMissEnds(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := saturatedMisses()
		started := make(chan error, 3)
		for range cap(started) {
			go func() { started <- m.Admit(t.Context()) }()
		}
		synctest.Wait()
		if len(started) > 0 {
			t.Fatal("a request started while the store was saturated")
		}

		// None of these requests misses the cache, so one free place is enough for all of them.
		m.End()
		for range cap(started) {
			if err := <-started; err != nil {
				t.Error(err)
			}
		}
		if m.delaysRequests() {
			t.Error("new requests still wait after the queue has emptied")
		}
	})
}

func TestCanceledRequestLeavesTheQueue(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := saturatedMisses()
		ctx, cancel := context.WithCancel(t.Context())
		results := make(chan error)
		for _, ctx := range []context.Context{ctx, ctx, t.Context()} {
			go func() { results <- m.Admit(ctx) }()
			synctest.Wait()
		}

		cancel()
		for range 2 {
			if err := <-results; !errors.Is(err, context.Canceled) {
				t.Errorf("Admit returned %v after its context was canceled", err)
			}
		}

		m.End()
		if err := <-results; err != nil {
			t.Errorf("the request behind the canceled ones failed: %v", err)
		}
	})
}
