package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// attributesConfig holds the flags of the attributes command.
type attributesConfig struct {
	harness.Config
	edges    int
	rounds   int
	duration time.Duration
}

func newAttributesCommand() *cobra.Command {
	var c attributesConfig
	c.Liana.MemoryMiB = 256
	cmd := &cobra.Command{
		Use:   "attributes",
		Short: "Measure what properties add to the cost of a page",
		Long: `Give one node three lists of edges with random times. The first has no
properties, and the second has 13 bytes for each edge. The third is twice as long
and has 200 bytes, so by default it does not fit in the cache. Read pages at
random offsets in alternating rounds, and compare the server's CPU time.`,
		Example: `  lianabench attributes`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)

	f := cmd.Flags()
	f.IntVar(&c.edges, "edges", 200_000, "length of the first two lists")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each kind of page")
	f.DurationVar(&c.duration, "duration", time.Second, "measured duration of each round")
	return cmd
}

func (c *attributesConfig) check() error {
	if c.edges < 100 || c.rounds < 1 || c.duration <= 0 {
		return errors.New("--edges must be at least 100, and --rounds and --duration must be positive")
	}
	return nil
}

// attributeList describes a list of the attributes command.
type attributeList struct {
	owner     uint64
	edges     int
	dataBytes int
}

func (c *attributesConfig) run(ctx context.Context, h *harness.Harness, _ workload.IDs) error {
	c.Liana.Links = true
	system, err := h.Start(ctx, "liana")
	if err != nil {
		return err
	}
	if err := h.HideUsers(ctx, system.Server); err != nil {
		return err
	}
	graph := lianav1.NewGraphClient(target.LianaConn(system.Server))

	plain := attributeList{owner: 1, edges: c.edges}
	small := attributeList{owner: 2, edges: c.edges, dataBytes: 13}
	large := attributeList{owner: 3, edges: 2 * c.edges, dataBytes: 200}
	for _, list := range []attributeList{plain, small, large} {
		h.Progress.Logf("adding %d edges with %d bytes", list.edges, list.dataBytes)
		if err := list.load(ctx, graph, c.Seed); err != nil {
			return err
		}
	}
	measure.WaitIdle(system.PIDs(), harness.IdleTimeout)

	entry := func(label string, list attributeList, order lianav1.Order, size int32) *harness.Entry {
		pool := &harness.Pool{}
		for range 4 {
			pool.Workers = append(pool.Workers, &pageReader{graph: graph, list: list, order: order, size: size})
		}
		return &harness.Entry{Label: label, System: system, Pool: pool}
	}

	err = c.compare(ctx, h, "100 edges by time",
		entry("13 bytes", small, lianav1.Order_NEWEST_FIRST, 100),
		entry("no properties", plain, lianav1.Order_NEWEST_FIRST, 100))
	if err != nil {
		return err
	}
	return c.compare(ctx, h, "10,000 edges with 200 bytes",
		entry("by time", large, lianav1.Order_NEWEST_FIRST, 10_000),
		entry("by ID", large, lianav1.Order_ID_ASCENDING, 10_000))
}

func (c *attributesConfig) compare(ctx context.Context, h *harness.Harness, name string, es ...*harness.Entry) error {
	return h.Compare(ctx, &harness.Comparison{
		Name:        name,
		Description: "4 callers, random offsets",
		Unit:        "reads",
		Rounds:      c.rounds,
		Load:        measure.Load{Warmup: c.duration / 10, Duration: c.duration},
		Entries:     es,
	})
}

// load adds the edges of l.
func (l attributeList) load(ctx context.Context, graph lianav1.GraphClient, seed uint64) error {
	const batchSize = 1000
	rng := rand.New(rand.NewPCG(seed, l.owner))
	newest := time.Now().UnixMicro()

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	for first := 0; first < l.edges; first += batchSize {
		batch := make([]*lianav1.Mutation, min(batchSize, l.edges-first))
		for i := range batch {
			batch[i] = &lianav1.Mutation{
				Op:    lianav1.MutationOp_ADD,
				Type:  target.LinkType(0),
				SrcId: lianav1.FormatID(l.owner),
				DstId: lianav1.FormatID(uint64(first + i)),
				Time:  newest - rng.Int64N((50 * 24 * time.Hour).Microseconds()),
			}
			if l.dataBytes > 0 {
				batch[i].Properties = map[string]string{"d": workload.RandomText(rng, l.dataBytes)}
			}
		}

		group.Go(func() error {
			resp, err := graph.MutateEdges(ctx, &lianav1.MutateEdgesRequest{Mutations: batch})
			if len(resp.GetErrors()) > 0 {
				return fmt.Errorf("add an edge: %s", resp.Errors[0].GetMessage())
			}
			return err
		})
	}
	return group.Wait()
}

// pageReader is a measure.Worker that reads a number of consecutive edges from a random offset.
type pageReader struct {
	graph lianav1.GraphClient
	list  attributeList
	order lianav1.Order
	size  int32
}

func (r *pageReader) Prepare() {}

func (r *pageReader) Run(ctx context.Context) (measure.Outcome, error) {
	owner := target.LinkVertex(r.list.owner)
	size := min(int(r.size), r.list.edges)
	req := &lianav1.ListEdgesRequest{
		Vertex:      &lianav1.Vertex{Type: owner.Type, Id: owner.ID},
		Type:        target.LinkType(0),
		Order:       r.order,
		PageSize:    int32(size),
		Skip:        rand.Uint64N(uint64(r.list.edges - size + 1)),
		AllowPacked: true,
	}

	// A page also ends at a size in bytes, so a read may need several.
	for req.PageSize > 0 {
		resp, err := r.graph.ListEdges(ctx, req)
		if err != nil {
			return measure.Outcome{}, err
		}

		req.PageSize -= int32(len(resp.Edges) + len(resp.GetPacked().GetNeighborIds()))
		req.PageToken = resp.NextPageToken
		req.Skip = 0
		if req.PageSize > 0 && req.PageToken == "" {
			return measure.Outcome{}, fmt.Errorf("the list of %v ended %d edges early", owner, req.PageSize)
		}
	}
	return measure.Outcome{Units: 1}, nil
}
