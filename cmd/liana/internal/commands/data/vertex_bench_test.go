package data_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// BenchmarkModeration compares the commands that hide, unhide and delete 10,000 accounts with batches that delete
// the same likes. It uses three nodes with LIANA_SHARDS shards, and takes about a minute on two cores.
func BenchmarkModeration(b *testing.B) {
	const accounts, likesEach, notes = 10_000, 10, 20_000
	shards, err := strconv.Atoi(cmp.Or(os.Getenv("LIANA_SHARDS"), "1"))
	if err != nil {
		b.Fatalf("LIANA_SHARDS: %v", err)
	}
	nodes := clitest.StartThreeNodesWithShards(b, shards)
	first := nodes[0]
	client := lianav1.NewGraphClient(first.Dial())

	rng := rand.New(rand.NewPCG(1, 1))
	var file strings.Builder
	var likes []*lianav1.Mutation
	for id := range uint64(accounts) {
		fmt.Fprintf(&file, "user:%d\n", id)
		for i := range uint64(likesEach) {
			note := rng.Uint64N(notes/likesEach)*likesEach + i
			likes = append(likes,
				&lianav1.Mutation{Type: "like", SrcId: lianav1.FormatID(id), DstId: lianav1.FormatID(note)})
		}
	}
	path := clitest.WriteTempFile(b, file.String())

	// The batches run before and after the jobs, because the load of the machine may change.
	seconds := map[string]float64{}
	visible := 0
	for _, op := range []string{"batches", "hide", "unhide", "delete", "batches"} {
		if visible == 0 && op != "unhide" {
			mutateInBatches(b, client, lianav1.MutationOp_ADD, likes)
		}

		startCPU := totalCPUSeconds(b, nodes)
		start := time.Now()
		if op == "batches" {
			mutateInBatches(b, client, lianav1.MutationOp_DELETE, likes)
		} else {
			first.Run("vertex " + op + " --wait --vertices-file " + path)
		}
		elapsed := time.Since(start).Seconds()
		seconds[op] += elapsed
		b.Logf("%-7s %5.2f s, %5.2f s of CPU time on all nodes", op, elapsed, totalCPUSeconds(b, nodes)-startCPU)

		visible = 0
		if op == "unhide" {
			visible = len(likes)
		}
		if got := countLikesOfNotes(b, client, notes); got != visible {
			b.Fatalf("%d of %d likes are visible after %s", got, len(likes), op)
		}
	}

	batches := seconds["batches"] / 2
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(batches, "s/batches")
	for _, op := range []string{"hide", "unhide", "delete"} {
		b.ReportMetric(seconds[op]/batches, op+"/batches")
	}
}

// totalCPUSeconds returns the CPU time that the nodes have used.
func totalCPUSeconds(b *testing.B, nodes []*clitest.Process) (total float64) {
	for _, node := range nodes {
		total += clitest.CPUSeconds(b, node.Cmd.Process)
	}
	return total
}

// mutateInBatches applies op to all edges, in four concurrent batches of 1,000.
func mutateInBatches(b *testing.B, client lianav1.GraphClient, op lianav1.MutationOp, edges []*lianav1.Mutation) {
	for _, m := range edges {
		m.Op = op
	}

	var calls errgroup.Group
	calls.SetLimit(4)
	for batch := range slices.Chunk(edges, 1000) {
		calls.Go(func() error {
			return clitest.Poll.Retry(func() error {
				resp, err := client.MutateEdges(b.Context(), &lianav1.MutateEdgesRequest{Mutations: batch})
				if len(resp.GetErrors()) > 0 {
					return fmt.Errorf("a mutation failed: %v", resp.Errors[0])
				}
				return err
			})
		})
	}
	if err := calls.Wait(); err != nil {
		b.Fatal(err)
	}
}

// countLikesOfNotes returns the likes of the notes with IDs below n.
func countLikesOfNotes(b *testing.B, client lianav1.GraphClient, n uint64) (likes int) {
	ids := make([]uint64, n)
	for i := range ids {
		ids[i] = uint64(i)
	}

	for batch := range slices.Chunk(ids, 10_000) {
		resp, err := client.BatchCountEdges(b.Context(), &lianav1.BatchCountEdgesRequest{
			Vertices:    &lianav1.VertexBatch{Types: []string{"note"}, PackedIds: batch},
			Lists:       []*lianav1.ListKind{{Type: "like", Direction: lianav1.Direction_IN}},
			Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
		})
		if err != nil {
			b.Fatal(err)
		}
		for _, count := range resp.Counts {
			likes += int(count)
		}
	}
	return likes
}
