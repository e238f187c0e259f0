package transport

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// acceptingReplica accepts connections for snapshots and waits until they are closed.
type acceptingReplica struct {
	Replica
	conns *Conns
}

func (r acceptingReplica) Conns() *Conns            { return r.conns }
func (acceptingReplica) ReceiveSnapshot(c net.Conn) { _, _ = c.Read(make([]byte, 1)) }

// dialRig is a node that dials itself. It counts the dials, each of which stands for a TLS handshake.
type dialRig struct {
	host   *Host
	dials  atomic.Int64
	exists func(shard uint32) bool // reports whether a shard has a replica to connect to
}

// newDialRig returns a rig whose dials first call handshake.
func newDialRig(t *testing.T, handshake func(context.Context) error) *dialRig {
	r := &dialRig{exists: func(uint32) bool { return true }}
	r.host = NewHost(Config{
		NodeID:           "n",
		ClusterID:        "one",
		HeartbeatTimeout: time.Second,
		Logger:           slog.New(slog.DiscardHandler),
		Dial: func(ctx context.Context, _ string) (net.Conn, error) {
			r.dials.Add(1)
			if err := handshake(ctx); err != nil {
				return nil, err
			}
			return connect(t, r.host), nil
		},
		Lookup: func(shard uint32, replica string) (Replica, error) {
			if !r.exists(shard) {
				return nil, errors.New("no such replica")
			}
			return acceptingReplica{conns: r.host.NewConns(shard, replica)}, nil
		},
	})
	t.Cleanup(r.host.Close)
	return r
}

// dial connects a new replica.
func (r *dialRig) dial(ctx context.Context, shard int) error {
	return dialFrom(ctx, r.host.NewConns(uint32(shard), "n-2"))
}

// dialFrom connects one replica, with the timeout of a probe.
func dialFrom(ctx context.Context, conns *Conns) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	conn, err := conns.Dial(ctx, "n-1", ForSnapshot)
	if err != nil {
		return err
	}
	return conn.Close()
}

// connectAll lets each replica redial until it is connected, for up to a minute. It returns the time taken.
func (r *dialRig) connectAll(t *testing.T, replicas int) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	start := time.Now()
	var all sync.WaitGroup
	for shard := range replicas {
		all.Go(func() {
			for r.dial(ctx, shard) != nil && ctx.Err() == nil {
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	all.Wait()
	return time.Since(start)
}

func TestHandshakesThatShareOneCPUAreNotWasted(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		const replicas, slices, slice = 96, 5, 10 * time.Millisecond
		cpu := make(chan struct{}, 1)
		r := newDialRig(t, func(ctx context.Context) error {
			for range slices {
				select {
				case cpu <- struct{}{}:
				case <-ctx.Done():
					return ctx.Err()
				}
				time.Sleep(slice)
				<-cpu
			}
			return nil
		})

		took := r.connectAll(t, replicas)
		if want := replicas*slices*slice + time.Second; took > want {
			t.Errorf("connecting took %v, want at most %v", took, want)
		}
		if n := r.dials.Load(); n > replicas+maxDials {
			t.Errorf("%d replicas needed %d handshakes", replicas, n)
		}
	})
}

func TestDialsDuringAnOutageAreSharedAndResumePromptly(t *testing.T) {
	const replicas, outage = 96, 12 * time.Second
	for _, c := range []struct {
		name     string
		fail     func(context.Context) error
		maxDials int64
		maxDelay time.Duration
	}{
		{
			name:     "refused",
			fail:     func(context.Context) error { return syscall.ECONNREFUSED },
			maxDials: 160,
			maxDelay: 120 * time.Millisecond,
		},
		{
			name:     "silent",
			fail:     func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
			maxDials: 50,
			maxDelay: 1200 * time.Millisecond,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				end := time.Now().Add(outage)
				var failed atomic.Int64
				r := newDialRig(t, func(ctx context.Context) error {
					if !time.Now().Before(end) {
						return nil
					}
					failed.Add(1)
					return c.fail(ctx)
				})

				if delay := r.connectAll(t, replicas) - outage; delay > c.maxDelay {
					t.Errorf("the replicas connected %v after the outage, want at most %v", delay, c.maxDelay)
				}
				if n := failed.Load(); n > c.maxDials {
					t.Errorf("got %d dials during the outage, want at most %d", n, c.maxDials)
				}
			})
		})
	}
}

func TestDialDoesNotReportAnEarlierFailure(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var up atomic.Bool
		r := newDialRig(t, func(context.Context) error {
			if !up.Load() {
				return syscall.ECONNREFUSED
			}
			return nil
		})

		if err := r.dial(t.Context(), 1); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("got %v, want ECONNREFUSED", err)
		}
		up.Store(true)
		if err := r.dial(t.Context(), 1); err != nil {
			t.Errorf("dial after the restart: %v", err)
		}
	})
}

func TestFailoverToADistantNodeDialsConcurrently(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		const roundTrips = 100 * time.Millisecond
		r := newDialRig(t, func(context.Context) error { time.Sleep(roundTrips); return nil })

		if took := r.connectAll(t, 16); took != roundTrips {
			t.Errorf("connecting took %v, want %v", took, roundTrips)
		}
	})
}

func TestPipesShareOneHandshake(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		r := newDialRig(t, func(context.Context) error { time.Sleep(time.Millisecond); return nil })
		ctx, cancel := context.WithTimeout(t.Context(), Timeout)
		defer cancel()

		var all sync.WaitGroup
		for shard := range uint32(32) {
			all.Go(func() {
				if _, err := r.host.NewConns(shard, "n-2").OpenPipe(ctx, "n-1"); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()

		if n := r.dials.Load(); n != 1 {
			t.Errorf("got %d handshakes, want 1", n)
		}
	})
}

func TestRejectedReplicasBackOffTogetherAndDelayNoOthers(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		const replicas, duration = 32, 10 * time.Second
		r := newDialRig(t, func(context.Context) error { return nil })
		created := time.Now().Add(duration)
		r.exists = func(shard uint32) bool { return shard >= replicas || !time.Now().Before(created) }

		var all sync.WaitGroup
		for shard := range uint32(replicas) {
			all.Go(func() {
				conns := r.host.NewConns(shard, "n-2")
				for err := dialFrom(t.Context(), conns); err != nil; err = dialFrom(t.Context(), conns) {
					if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrRejected) {
						t.Errorf("got %v, want the reason for the wait", err)
					}
					time.Sleep(10 * time.Millisecond)
				}
			})
		}

		time.Sleep(duration / 2)
		start := time.Now()
		if err := r.dial(t.Context(), replicas); err != nil || time.Since(start) > 0 {
			t.Errorf("another replica waited for %v and got error %v", time.Since(start), err)
		}

		all.Wait()
		if delay := time.Since(created); delay > 2*maxDialDelay {
			t.Errorf("the replicas connected %v after their targets were created", delay)
		}
		if n, want := r.dials.Load(), int64(4*replicas+duration/maxDialDelay); n > want {
			t.Errorf("got %d handshakes, want at most %d", n, want)
		}
	})
}
