package datasource

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// An ErasureCheck finds the rows that would bring back the data of a deleted vertex. Add the rows, and then call Run.
type ErasureCheck struct {
	Schema *graph.Schema
	// DefaultTime is Info.DefaultTime. A row with that time, or without one, may be of any age.
	DefaultTime int64
	// Restoring limits the check to the edges that cannot be brought back, because their type still remembers the
	// deletion and lets it win.
	Restoring bool

	mentions []mention
}

// A mention is a vertex that a row names.
type mention struct {
	row            int
	vertexType, id string
	time           int64
	since          int64 // deletions before this time do not count
}

// AddEdge adds the row of an edge. The caller chooses the number of the row.
func (c *ErasureCheck) AddEdge(row int, m *lianav1.Mutation) {
	def, ok := c.Schema.EdgeType(m.Type)
	if !ok {
		return
	}

	var since int64
	at := m.Time
	switch {
	case c.Restoring && (def.ConflictWindow == 0 || at == 0):
		return
	case c.Restoring:
		since = time.Now().Add(-def.ConflictWindow).UnixMicro()
	case at == c.DefaultTime:
		at = 0
	}

	c.mentions = append(c.mentions,
		mention{row, c.Schema.VertexTypeName(def.From), m.SrcId, at, since},
		mention{row, cmp.Or(m.DstType, c.Schema.VertexTypeName(def.To)), m.DstId, at, since})
}

// AddCounter adds the row of a counter. Its value may include increments of any age.
func (c *ErasureCheck) AddCounter(row int, ref *lianav1.CounterRef) {
	if v := ref.GetVertex(); v != nil && !c.Restoring {
		c.mentions = append(c.mentions, mention{row: row, vertexType: v.Type, id: v.Id})
	}
}

// Run maps each row that is older than the deletion of one of its vertices to the name of that vertex.
func (c *ErasureCheck) Run(ctx context.Context, t Target) (map[int]string, error) {
	erased := map[int]string{}
	for mentions := range slices.Chunk(c.mentions, graph.MaxBatch) {
		times, err := c.deletionTimes(ctx, t, mentions)
		if status.Code(err) == codes.Unimplemented {
			if c.Restoring {
				return nil, nil
			}
			return nil, fmt.Errorf("the server is too old to tell which vertices have been deleted; "+
				"upgrade it, or add --restore-erased: %w", err)
		}
		if err != nil {
			return nil, cli.Annotate(err, "looking for deleted vertices")
		}

		for i, m := range mentions {
			if times[i] > m.since && m.time <= times[i] {
				erased[m.row] = cli.FormatVertex(&lianav1.Vertex{Type: m.vertexType, Id: m.id})
			}
		}
	}
	return erased, nil
}

// deletionTimes returns when the vertex of each mention was last deleted, or 0.
func (c *ErasureCheck) deletionTimes(ctx context.Context, t Target, mentions []mention) ([]int64, error) {
	vertices := new(toolsv1.InternalVertices)
	numbers := make(map[graph.Vertex]int, len(mentions)) // the position in vertices, starting at 1
	asked := make([]int, len(mentions))                  // the number of each mention's vertex
	for i, m := range mentions {
		v, ok := cli.InternalVertex(c.Schema, m.vertexType, m.id)
		if !ok || v.ID > graph.MaxID {
			continue // The write reports the row.
		}

		if numbers[v] == 0 {
			vertices.Types = append(vertices.Types, uint32(v.Type))
			vertices.Ids = append(vertices.Ids, v.ID)
			numbers[v] = len(vertices.Ids)
		}
		asked[i] = numbers[v]
	}

	times := make([]int64, len(mentions))
	if len(numbers) == 0 {
		return times, nil
	}

	resp, err := t.Backup.GetDeletions(ctx, &toolsv1.GetDeletionsRequest{Vertices: vertices})
	if err != nil {
		return nil, err
	}
	if len(resp.Times) != len(numbers) {
		return nil, fmt.Errorf("the server returned %d times for %d vertices", len(resp.Times), len(numbers))
	}

	for i, number := range asked {
		if number > 0 {
			times[i] = resp.Times[number-1]
		}
	}
	return times, nil
}
