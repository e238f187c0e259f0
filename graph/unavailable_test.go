package graph

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/kv"
)

func TestRouterStopsRetryingWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &Store{Metadata: NewMetadata(0, InitialOwners(1), nil, time.Now)}
		g.ObserveSchema(DefaultSchema())
		r := NewRouter(RouterConfig{
			Local: g, Self: "gateway",
			Replicas: func(uint32) []string { return []string{"dead"} },
			Service:  func(string) (Service, error) { return nil, ErrUnreachable },
		})
		for name, call := range map[string]func(context.Context) error{
			"write": func(ctx context.Context) error {
				_, err := r.SetCounter(ctx, CounterRef{Key: "k"}, 1, 0)
				return err
			},
			"batch read": func(ctx context.Context) error {
				_, err := r.HasEdges(ctx, ReadOptions{}, 1, []uint64{1}, []uint64{2}, make([]bool, 1))
				return err
			},
			"cache validation": func(ctx context.Context) error { return r.LastChanges(ctx, []Slot{0}, nil) },
			"changes": func(ctx context.Context) error {
				_, err := r.ChangeRows(ctx, ChangesRequest{})
				return err
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			start := time.Now()
			err := call(ctx)
			cancel()
			if took := time.Since(start); !errors.Is(err, ErrUnreachable) || took < 2*time.Second || took >= 3*time.Second {
				t.Errorf("%s: %v after %v, want ErrUnreachable after 2 to 3 s", name, err, took)
			}
		}
	})
}

func TestWriteStopsWaitingForInverseWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sender{o: &outbox{views: &Publisher{}}, to: 1}
		done := make(chan error, 1)
		go func() { done <- s.WaitAcked(t.Context(), 1, 0) }()
		failFor := func(d time.Duration) {
			for start := time.Now(); time.Since(start) < d; time.Sleep(resendLast) {
				s.note(fmt.Errorf("shard 1: %w", kv.ErrNotLeader))
			}
		}
		failFor(2 * time.Second)
		s.ack(0) // A response proves that the election is over.
		failFor(2 * time.Second)
		if len(done) > 0 {
			t.Fatalf("the write did not wait for an election: %v", <-done)
		}
		failFor(time.Second)
		if len(done) == 0 {
			t.Fatal("the write still waits after 3 s")
		}
		if err := <-done; !errors.Is(err, ErrInversePending) {
			t.Errorf("got %v, want ErrInverseLate", err)
		}
	})
}
