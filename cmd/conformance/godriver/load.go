package main

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/cmd/conformance/protocol"
	"github.com/lianadb/liana/proto/clients/go/client"
)

// load starts calls at a fixed rate, whether or not the earlier ones have returned.
func load(c *client.Client, req protocol.Request) protocol.Response {
	var calls sync.WaitGroup
	var successes, failures atomic.Int64
	start := time.Now()
	for i := range req.Rate * int(req.Millis) / 1000 {
		due := time.Duration(i) * time.Second / time.Duration(req.Rate)
		time.Sleep(due - time.Since(start))

		calls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout(req))
			defer cancel()
			if loadCall(ctx, c, i+1) == nil {
				successes.Add(1)
			} else {
				failures.Add(1)
			}
		})
	}

	calls.Wait()
	return protocol.Response{Calls: successes.Load(), Failures: failures.Load()}
}

func loadCall(ctx context.Context, c *client.Client, n int) error {
	note := client.V("note", strconv.Itoa(n))
	if n%10 == 0 {
		_, err := c.AddEdge(ctx, client.E(client.V("user", note.ID), "like", note))
		return err
	}
	_, err := c.CountEdges(ctx, note.In("like"))
	return err
}
