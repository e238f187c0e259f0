package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/lianadb/liana/proto/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

// RetryDelay returns the delay that the server suggested in err, and whether there is one.
func RetryDelay(err error) (time.Duration, bool) {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.RetryAfter, e.RetryAfter > 0
	}
	return 0, false
}

// discardingCodec receives responses without decoding them. Decoding large responses would take CPU
// time from the servers, and delay the other calls of the benchmark.
type discardingCodec struct{ protocodec.GRPC }

func (discardingCodec) Unmarshal(mem.BufferSlice, any) error { return nil }

// Traverse runs a four-hop traversal from a user, alternating between liked notes and their likers.
// It requests the largest result that the API allows, and picks the cluster node round-robin.
func (c *Cluster) Traverse(ctx context.Context, user uint64) error {
	node := c.nodes[c.roundRobin.Add(1)%uint64(len(c.nodes))]
	conn := node.conns[node.roundRobin.Add(1)%uint64(len(node.conns))]
	out := &lianav1.Step{Type: likeType, NeighborType: noteType}
	in := &lianav1.Step{Type: likeType, Direction: lianav1.Direction_IN}
	stream, err := lianav1.NewGraphClient(conn.Conn()).Traverse(ctx, &lianav1.TraverseRequest{
		Start: idFormat{}.user(user),
		Steps: []*lianav1.Step{out, in, out, in},
		Limit: 100_000,
	}, grpc.ForceCodecV2(discardingCodec{}))
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// Terms returns the sum of the Raft terms of all data shards. Every leader change raises the sum,
// so comparing two results detects a change even if the original leader has since been reelected.
func (c *Cluster) Terms(ctx context.Context) (int, error) {
	terms := map[int]int{}
	for _, n := range c.nodes {
		text, err := n.metrics(ctx)
		if err != nil {
			return 0, fmt.Errorf("read the metrics of %s: %w", n.name, err)
		}

		for line := range strings.Lines(text) {
			var shard, term int
			if _, err := fmt.Sscanf(line, `liana_shard_term{shard="%d"} %d`, &shard, &term); err == nil {
				terms[shard] = max(terms[shard], term)
			}
		}
	}
	if len(terms) == 0 {
		return 0, errors.New("no node exports the Raft term metric liana_shard_term")
	}

	sum := 0
	for _, term := range terms { // any order: a sum
		sum += term
	}
	return sum, nil
}
