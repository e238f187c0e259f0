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

// maxRememberedVertices limits the memory of an ErasureCheck to some tens of megabytes.
const maxRememberedVertices = 1 << 20

// An ErasureCheck finds the rows that would bring back the data of a deleted vertex. Add the rows, and then call Run.
// It can then take further rows.
type ErasureCheck struct {
	Schema *graph.Schema
	// DefaultTime is Info.DefaultTime. A row with that time, or without one, may be of any age.
	DefaultTime int64
	// Restoring limits the check to the edges that cannot be brought back, because their type still remembers the
	// deletion and lets it win.
	Restoring bool
	// Frozen says that no vertex can be deleted between two calls of Run, so the answers of the cluster stay valid.
	Frozen bool

	mentions  []mention
	asked     map[graph.Vertex]struct{}
	deletedAt map[graph.Vertex]int64 // of those vertices in asked that have been deleted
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
	all := c.mentions
	c.mentions = all[:0]
	if c.asked == nil {
		c.asked = map[graph.Vertex]struct{}{}
		c.deletedAt = map[graph.Vertex]int64{}
	}

	erased := map[int]string{}
	for mentions := range slices.Chunk(all, graph.MaxBatch) {
		if !c.Frozen || len(c.asked) > maxRememberedVertices {
			c.forget()
		}

		err := c.ask(ctx, t, mentions)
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

		if len(c.deletedAt) == 0 {
			continue
		}
		for _, m := range mentions {
			v, ok := cli.InternalVertex(c.Schema, m.vertexType, m.id)
			if at := c.deletedAt[v]; ok && at > m.since && m.time <= at {
				erased[m.row] = cli.FormatVertex(&lianav1.Vertex{Type: m.vertexType, Id: m.id})
			}
		}
	}
	return erased, nil
}

func (c *ErasureCheck) forget() {
	clear(c.asked)
	clear(c.deletedAt)
}

// ask adds the vertices of the mentions to c.asked, and their deletions to c.deletedAt.
func (c *ErasureCheck) ask(ctx context.Context, t Target, mentions []mention) error {
	vertices := new(toolsv1.InternalVertices)
	for _, m := range mentions {
		v, ok := cli.InternalVertex(c.Schema, m.vertexType, m.id)
		if !ok || v.ID > graph.MaxID {
			continue // The write reports the row.
		}

		if _, isAsked := c.asked[v]; !isAsked {
			c.asked[v] = struct{}{}
			vertices.Types = append(vertices.Types, uint32(v.Type))
			vertices.Ids = append(vertices.Ids, v.ID)
		}
	}
	if len(vertices.Ids) == 0 {
		return nil
	}

	resp, err := t.Backup.GetDeletions(ctx, &toolsv1.GetDeletionsRequest{Vertices: vertices})
	if err == nil && len(resp.Times) != len(vertices.Ids) {
		err = fmt.Errorf("the server returned %d times for %d vertices", len(resp.Times), len(vertices.Ids))
	}
	if err != nil {
		c.forget()
		return err
	}

	for i, at := range resp.Times {
		if at != 0 {
			c.deletedAt[graph.Vertex{Type: graph.VertexType(vertices.Types[i]), ID: vertices.Ids[i]}] = at
		}
	}
	return nil
}
