package e2e

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// onlyRedisConfig disables the memory tier and the copies of counts, which would keep reads from reaching Redis.
const onlyRedisConfig = "cache: {memory_percent: 0, max_count_copies: 0}\n"

// cacheMemoryConfig returns the path of a configuration file that sets the size of the memory tier.
func cacheMemoryConfig(t *testing.T, percent int) string {
	t.Helper()
	return testenv.WriteFile(t, "liana.yaml", fmt.Sprintf("cache: {memory_percent: %d}", percent))
}

// writeExamplePage adds edges to 20 notes, and returns the request with which the Spring example reads them.
func writeExamplePage(t *testing.T, d *daemon) *pb.GetVerticesRequest {
	t.Helper()
	page := &pb.GetVerticesRequest{
		Counts:         []*pb.ListKind{{Type: "liked_by"}, {Type: "favorite", Direction: pb.Direction_IN}},
		TopLabels:      []*pb.ListTop{{List: &pb.ListKind{Type: "reaction", Direction: pb.Direction_IN}, Limit: 5}},
		Metrics:        []string{"views", "claps"},
		Viewer:         &pb.Vertex{Type: "user", Id: "1"},
		ViewerEdges:    []string{"like", "favorite", "reaction"},
		IncludeDetails: true,
	}

	labels := []string{"fire", "heart", "laugh", "sad", "wow"}
	writes := new(pb.MutateEdgesRequest)
	for i := range 20 {
		id, src := fmt.Sprint(i+1), fmt.Sprint(i%2+1)
		page.Vertices = page.Vertices.Append(&pb.Vertex{Type: "note", Id: id})
		writes.Mutations = append(writes.Mutations,
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: src, DstId: id},
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "reaction", SrcId: src, DstId: id, Labels: labels[i%5:]})
	}

	if _, err := d.graph.MutateEdges(testCtx(t), writes); err != nil {
		t.Fatal(err)
	}
	return page
}

// viewPage counts a view of the first note and reads the page. It returns the views of that note separately.
func viewPage(t *testing.T, d *daemon, page *pb.GetVerticesRequest) (rest *pb.GetVerticesResponse, views int64) {
	t.Helper()
	counter := &pb.CounterRef{Vertex: &pb.Vertex{Type: "note", Id: "1"}, Metric: "views"}
	_, err := d.counters.IncrBy(testCtx(t), &pb.IncrByRequest{Increment: &pb.Increment{Counter: counter, Delta: 1}})
	if err != nil {
		t.Fatal(err)
	}

	resp, err := d.graph.GetVertices(testCtx(t), page)
	if err != nil {
		t.Fatal(err)
	}

	views = resp.Metrics[0].Values[0]
	resp.Metrics = resp.Metrics[1:]
	resp.Token = ""
	return resp, views
}

func TestWarmExamplePageReadsNothingFromStorage(t *testing.T) {
	for tier, percent := range map[string]int{"memory": -1, "redis": 0} {
		t.Run(tier, func(t *testing.T) {
			d := startDaemon(t, t.TempDir(), "--redis", redistest.Start(t).Addr,
				"--schema", "../../examples/spring/liana-schema.yaml",
				"--config", cacheMemoryConfig(t, percent))
			pagesFrom := func(tier string) float64 { return d.cacheMetric(tier, "pages_total", "") }

			page := writeExamplePage(t, d)
			want, _ := viewPage(t, d, page) // No slot has been polled yet, so storage serves this page.

			// A busy machine can delay a poll or the feeder, so one period without storage reads is enough.
			poll.UntilSuccess(t, "the cache alone keeps the page up to date", func() error {
				hits, misses := pagesFrom(tier), pagesFrom("storage")
				_, before := viewPage(t, d, page)
				poll.Until(t, "the page shows more views", func() bool {
					got, views := viewPage(t, d, page)
					if !proto.Equal(got, want) {
						t.Fatalf("got %v, want %v", got, want)
					}
					return views > before+10
				})

				hits, misses = pagesFrom(tier)-hits, pagesFrom("storage")-misses
				if hits == 0 || misses > 0 {
					return fmt.Errorf("got %v pages from %s and %v from storage", hits, tier, misses)
				}
				return nil
			})
		})
	}
}
