// This example client demonstrates edges, pagination, consistency tokens, counters, retries and
// change streams. See docs/clients.md.
//
//	go run ./docs/examples/go [ADDR]
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func main() {
	addr := "127.0.0.1:7400"
	if len(os.Args) > 1 {
		addr = os.Args[1]
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := run(ctx, addr); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addr string) error {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := addAndReadLikes(ctx, lianav1.NewGraphClient(conn)); err != nil {
		return fmt.Errorf("edges: %w", err)
	}
	if err := incrementCounter(ctx, lianav1.NewCountersClient(conn)); err != nil {
		return fmt.Errorf("counters: %w", err)
	}
	if err := watchLikes(ctx, conn); err != nil {
		return fmt.Errorf("changes: %w", err)
	}
	return nil
}

func user(id uint64) *lianav1.Vertex { return &lianav1.Vertex{Type: "user", Id: lianav1.FormatID(id)} }
func note(id uint64) *lianav1.Vertex { return &lianav1.Vertex{Type: "note", Id: lianav1.FormatID(id)} }

// addAndReadLikes adds five likes to a note and reads them back.
func addAndReadLikes(ctx context.Context, g lianav1.GraphClient) error {
	var token string // consistency token of the last write
	for id := range uint64(5) {
		err := retry(ctx, func() error {
			added, err := g.AddEdge(ctx, &lianav1.AddEdgeRequest{
				Edge: &lianav1.Edge{Src: user(101 + id), Type: "like", Dst: note(9)},
			})
			token = added.GetToken()
			return err
		})
		if err != nil {
			return err
		}
	}
	// A read with this token sees the write on any node.
	consistency := &lianav1.Consistency{Token: token}

	has, err := g.HasEdges(ctx, &lianav1.HasEdgesRequest{
		Type: "like", SrcIds: []string{"105"}, DstIds: []string{"9", "10"}, Consistency: consistency,
	})
	if err != nil {
		return err
	}
	fmt.Println("user 105 likes notes 9 and 10:", has.GetExists())

	count, err := g.CountEdges(ctx, &lianav1.CountEdgesRequest{
		Vertex: note(9), Type: "like", Direction: lianav1.Direction_IN, Consistency: consistency,
	})
	if err != nil {
		return err
	}
	fmt.Println("likes of note 9:", count.GetCount())
	return listLikes(ctx, g, consistency)
}

// listLikes prints all likes of the note, oldest first, one page at a time.
func listLikes(ctx context.Context, g lianav1.GraphClient, consistency *lianav1.Consistency) error {
	req := &lianav1.ListEdgesRequest{
		Vertex: note(9), Type: "like", Direction: lianav1.Direction_IN,
		Order: lianav1.Order_OLDEST_FIRST, PageSize: 2, Consistency: consistency,
	}
	for {
		page, err := g.ListEdges(ctx, req)
		if err != nil {
			return err
		}
		var ids []uint64
		for _, e := range page.GetEdges() {
			ids = append(ids, lianav1.IntID(e.GetSrc().GetId()))
		}
		fmt.Println("page of users:", ids)
		if page.GetNextPageToken() == "" {
			return nil
		}
		req.PageToken = page.GetNextPageToken()
	}
}

// incrementCounter shows that an increment with a request ID is applied only once.
func incrementCounter(ctx context.Context, c lianav1.CountersClient) error {
	id := fmt.Sprintf("view-%x", rand.Uint64())
	req := &lianav1.IncrByRequest{
		Increment: &lianav1.Increment{Counter: &lianav1.CounterRef{Key: "example:" + id}, Delta: 3}, RequestId: id,
	}
	for range 2 { // The second iteration simulates a retry.
		err := retry(ctx, func() error {
			sum, err := c.IncrBy(ctx, req)
			if err == nil {
				fmt.Println("counter:", sum.GetValue())
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// retry runs call until it succeeds, fails permanently or ctx is done. Use it only for idempotent
// requests: reads, edge writes and increments with a request ID.
func retry(ctx context.Context, call func() error) error {
	for {
		err := call()
		delay, retryable := retryDelay(err)
		if !retryable {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(delay + rand.N(delay)): // Jitter keeps clients from retrying in lockstep.
		}
	}
}

// retryDelay reports whether to retry an idempotent request after err, and how long to wait.
func retryDelay(err error) (delay time.Duration, retryable bool) {
	delay = 50 * time.Millisecond
	st := status.Convert(err)
	switch st.Code() {
	case codes.OK:
		return 0, false
	case codes.Unknown, codes.Aborted: // OUTCOME_UNKNOWN, INVERSE_PENDING or SLOW_WATCHER
		retryable = true
	case codes.Unavailable: // This includes connection failures, which have no details.
		retryable = true
	}
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			retryable = retryable || d.GetMetadata()["retryable"] == "true"
		case *errdetails.RetryInfo:
			delay = d.GetRetryDelay().AsDuration()
		}
	}
	return delay, retryable
}
