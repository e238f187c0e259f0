package backend

import (
	"context"
	"slices"
	"sync"
	"time"
)

// FanOutTimeout is how long FanOut waits for a node.
const FanOutTimeout = 2 * time.Second

// FanOut calls all nodes concurrently and passes each response to merge, one at a time. It returns
// the sorted IDs of the nodes that failed or did not respond within two seconds.
func FanOut[N, R any](
	ctx context.Context, nodes map[string]N, call func(context.Context, N) (R, error), merge func(node string, r R),
) (unreachable []string) {
	return FanOutWithin(ctx, FanOutTimeout, nodes, call, merge)
}

// FanOutWithin is like FanOut, but waits for the given time.
func FanOutWithin[N, R any](
	ctx context.Context, timeout time.Duration, nodes map[string]N, call func(context.Context, N) (R, error),
	merge func(node string, r R),
) (unreachable []string) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, n := range nodes { // any order: callers sort the responses
		wg.Go(func() {
			r, err := call(ctx, n)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unreachable = append(unreachable, id)
				return
			}
			merge(id, r)
		})
	}
	wg.Wait()

	slices.Sort(unreachable)
	return unreachable
}
