package matrix

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// leadingLikes precede the background work, so that it starts on a server that already has a caller.
const leadingLikes = 100

// besideCells time the likes of one caller while background work runs.
func (b *Bench) besideCells() []cell {
	return []cell{
		b.likeBeside("Like beside a hide", b.hideCell(), func() target.LianaNode { return b.liana }),
		b.likeBeside("Like beside two new replicas", b.replicasCell(), b.newestNode),
	}
}

// likeBeside turns a procedure into a cell whose cost is the median latency of the likes during it. Liana's likes go to
// the node that nodeOf returns before the procedure starts.
func (b *Bench) likeBeside(feature string, work cell, nodeOf func() target.LianaNode) cell {
	var node target.LianaNode
	likes := b.likeCell(feature, work.via, elapsedTime, 1, func(ctx context.Context, edges []client.Edge) error {
		_, err := node.Client().AddEdge(ctx, edges[0])
		return err
	})

	var median time.Duration
	liana := during(work.liana, likes.liana, &median)

	work.feature = feature
	work.cost = cost{name: "median latency", reported: func() time.Duration { return median }}
	work.peer = during(work.peer, likes.peer, &median)
	work.liana = func(ctx context.Context, input int) (answer, error) {
		node = nodeOf()
		return liana(ctx, input)
	}
	return work
}

// during returns a call that runs work in the background, and calls the function like in a loop until work returns.
// It stores the median latency of those calls in *median.
func during(work, like call, median *time.Duration) call {
	likes := 0
	timeLike := func(ctx context.Context) (time.Duration, error) {
		likes++
		start := time.Now()
		_, err := like(ctx, likes)
		return time.Since(start), err
	}

	return func(ctx context.Context, input int) (result answer, workErr error) {
		for range leadingLikes {
			if _, err := timeLike(ctx); err != nil {
				return nil, err
			}
		}

		running, finish := context.WithCancel(context.Background())
		go func() {
			defer finish()
			result, workErr = work(ctx, input)
		}()

		var latencies []time.Duration
		for len(latencies) == 0 || running.Err() == nil {
			latency, err := timeLike(ctx)
			if err != nil {
				<-running.Done()
				return nil, errors.Join(err, workErr)
			}
			latencies = append(latencies, latency)
		}

		slices.Sort(latencies)
		*median = latencies[len(latencies)/2]
		return result, workErr
	}
}
