package peer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/wait"
)

// A node is considered unresponsive if a probe gets no response within probeIntervals *
// probeInterval. A hung node is therefore detected in 1.5 to 2 seconds, which is about how long its
// shards take to elect new leaders.
const (
	probeInterval  = 500 * time.Millisecond
	probeIntervals = 3
	// recoveryInterval is the time between probes of an unresponsive node.
	recoveryInterval = 50 * time.Millisecond
)

// liveness detects a node that keeps its connections open but does not respond, because it is
// paused or partitioned. gRPC keepalive is too slow for this purpose, because its minimum interval
// is 10 seconds.
type liveness struct {
	conn *grpc.ClientConn // only for probes, so that they never queue behind calls
	// responsive holds a context that is canceled when the node stops responding. A new context
	// replaces it when the node responds again.
	responsive atomic.Pointer[responsivePeriod]
	// confirmed is true from a successful probe until one fails or gets no response in time.
	confirmed atomic.Bool
	// failingSince is when the first probe started that has failed or is overdue. A successful probe resets it to nil.
	failingSince atomic.Pointer[time.Time]
	// late is signaled when a probe has waited for one probeInterval.
	late chan struct{}
	stop context.CancelFunc
	done sync.WaitGroup
}

type responsivePeriod struct {
	ctx context.Context
	end context.CancelFunc
}

// newLiveness takes ownership of conn and probes it until close is called.
func newLiveness(conn *grpc.ClientConn) *liveness {
	ctx, stop := context.WithCancel(context.Background())
	l := &liveness{conn: conn, late: make(chan struct{}, 1), stop: stop}
	l.markResponsive()
	l.done.Go(func() { l.run(ctx) })
	return l
}

func (l *liveness) close() error {
	l.stop()
	l.done.Wait()
	return l.conn.Close()
}

func (l *liveness) markResponsive() {
	ctx, end := context.WithCancel(context.Background())
	l.responsive.Store(&responsivePeriod{ctx, end})
}

func (l *liveness) unresponsive() bool { return l.responsive.Load().ctx.Err() != nil }

func (l *liveness) run(ctx context.Context) {
	for ctx.Err() == nil {
		// Ignore connection errors, which calls detect on their own. Marking the node as unresponsive
		// would cancel the calls in flight, which a node that is shutting down can still complete.
		start := time.Now()
		err := l.probe(ctx, start)
		if status.Code(err) != codes.Unavailable && l.unresponsive() {
			l.markResponsive()
		}
		l.record(start, err == nil)

		pause := probeInterval
		if l.unresponsive() {
			pause = recoveryInterval
		}
		_ = wait.Sleep(ctx, pause)
	}
}

// record notes whether the probe that began at start has succeeded.
func (l *liveness) record(start time.Time, ok bool) {
	l.confirmed.Store(ok)
	if ok {
		l.failingSince.Store(nil)
	} else {
		l.failingSince.CompareAndSwap(nil, &start)
	}
}

// probe sends a health check and marks the node as unresponsive if the response is late. It uses
// several short timers instead of one deadline, so that a pause of the local process expires only
// one timer and is not mistaken for a failure of the remote node.
func (l *liveness) probe(ctx context.Context, start time.Time) error {
	result := make(chan error, 1)
	go func() {
		_, err := healthpb.NewHealthClient(l.conn).Check(ctx, &healthpb.HealthCheckRequest{})
		result <- err
	}()

	for i := range probeIntervals {
		select {
		case err := <-result:
			return err
		case <-time.After(probeInterval):
		}
		if i == 0 {
			wait.Signal(l.late)
		}
	}

	// Ending the period cancels the calls that wait for the node, so that their callers can try another one.
	// The probe stays in flight, because its response is the first sign that the node is back.
	l.record(start, false)
	l.responsive.Load().end()
	return <-result
}

// failFastConn is a connection whose unary calls do not wait for an unresponsive node.
type failFastConn struct {
	grpc.ClientConnInterface
	liveness *liveness
}

// Invoke cancels the call if the node stops responding, and does not send it if the node is
// already unresponsive. In both cases it returns the status UNAVAILABLE.
func (c failFastConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	if period := c.liveness.responsive.Load().ctx; period.Err() == nil {
		inner, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(period, cancel)()

		err := c.ClientConnInterface.Invoke(inner, method, in, out, opts...)
		if status.Code(err) != codes.Canceled || ctx.Err() != nil || period.Err() == nil {
			return err
		}
	}

	return status.Error(codes.Unavailable, "no response to liveness probes")
}
