package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/cmd/conformance/protocol"
	"github.com/lianadb/liana/proto/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A pageReader reads one random feed page and returns the sum of its values.
type pageReader func(context.Context) (sum int64, err error)

// bench calls read in closed loops.
func bench(req protocol.Request, read pageReader) (protocol.Response, error) {
	if min(req.Callers, req.Millis, req.Users, req.Notes, req.Page) < 1 {
		return protocol.Response{}, errors.New("callers, millis, users, notes and page must be positive")
	}

	var calls, total atomic.Int64 // The total keeps the compiler from omitting the reads of the values.
	start := time.Now()
	duration := time.Duration(req.Millis) * time.Millisecond
	callers, ctx := errgroup.WithContext(context.Background())

	for range req.Callers {
		callers.Go(func() error {
			for more := true; more; more = time.Since(start) < duration {
				ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
				sum, err := read(ctx)
				cancel()
				if err != nil {
					return err
				}

				calls.Add(1)
				total.Add(sum)
			}
			return nil
		})
	}

	err := callers.Wait()
	return protocol.Response{Calls: calls.Load(), Millis: time.Since(start).Seconds() * 1000}, err
}

func randomID(limit int) string { return strconv.Itoa(1 + rand.IntN(limit)) }

func benchClient(c *client.Client, req protocol.Request) (protocol.Response, error) {
	return bench(req, func(ctx context.Context) (sum int64, err error) {
		notes := make([]client.Vertex, req.Page)
		for i := range notes {
			notes[i] = client.V("note", randomID(req.Notes))
		}
		rows, err := c.GetVertices(ctx, notes, feedQuery(client.V("user", randomID(req.Users)), "like", "views"))
		for _, row := range rows {
			sum += row.Counts[0] + row.Metrics[0]
			if row.ViewerEdges[0].Exists {
				sum++
			}
		}
		return sum, err
	})
}

func benchStubs(req protocol.Request) (protocol.Response, error) {
	if len(req.Addrs) == 0 {
		return protocol.Response{}, errors.New("addrs must not be empty")
	}

	conn, err := grpc.NewClient(req.Addrs[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return protocol.Response{}, err
	}
	defer conn.Close()

	graph := pb.NewGraphClient(conn)
	return bench(req, func(ctx context.Context) (sum int64, err error) {
		notes := make([]uint64, req.Page)
		for i := range notes {
			notes[i] = uint64(1 + rand.IntN(req.Notes))
		}

		resp, err := graph.GetVertices(ctx, &pb.GetVerticesRequest{
			Vertices:    &pb.VertexBatch{Types: []string{"note"}, PackedIds: notes},
			Counts:      []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}},
			Metrics:     []string{"views"},
			Viewer:      &pb.Vertex{Type: "user", Id: randomID(req.Users)},
			ViewerEdges: []string{"like"},
		})
		if err != nil {
			return 0, err
		}

		for i := range notes {
			sum += resp.Counts[0].Values[i] + resp.Metrics[0].Values[i]
			if resp.ViewerEdges[0].Exists[i] {
				sum++
			}
		}
		return sum, nil
	})
}
