package backend

import (
	"context"
	"slices"
	"sync"
	"time"
)

// fanOutTimeout bounds the wait for another node.
const fanOutTimeout = 2 * time.Second

// FanOut asks all nodes at once and returns the ids of those that did not answer in time. take
// is called by one goroutine at a time.
func FanOut[N, R any](ctx context.Context, nodes map[string]N, call func(context.Context, N) (R, error), merge func(node string, r R)) (unreachable []string) {
	ctx, cancel := context.WithTimeout(ctx, fanOutTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, n := range nodes { // any order: answers are sorted by who takes them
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
