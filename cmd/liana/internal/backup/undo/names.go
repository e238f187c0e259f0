package undo

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// nameVertices returns the names that vertices have in the cluster. An ID is empty if the string ID is lost.
//
// The cluster keeps the string ID of an empty vertex for a while, and the history has those that it has erased since.
// In the backup, each neighbor's would be in another block.
func (u *Undo) nameVertices(ctx context.Context, vertices []graph.Vertex) (map[graph.Vertex]*lianav1.Vertex, error) {
	names := map[graph.Vertex]*lianav1.Vertex{}
	var unknown []graph.Vertex
	for _, v := range vertices {
		if names[v] != nil {
			continue
		}
		names[v] = &lianav1.Vertex{Type: u.live.VertexTypeName(v.Type)}
		if u.live.StringIDs(v.Type) {
			unknown = append(unknown, v)
			names[v].Id = u.history.retiredIDs[v]
		} else {
			names[v].Id = lianav1.FormatID(v.ID)
		}
	}

	for batch := range slices.Chunk(unknown, batchSize) {
		row := restore.RowMentioning(u.live, batch)
		if len(row) == 0 {
			continue
		}

		req := &toolsv1.DecodeChangesRequest{Rows: [][]byte{row}}
		err := cli.Receive(ctx, stallTimeout, u.opts.Backup.DecodeChanges, req, func(r *lianav1.WatchResponse) error {
			for _, c := range r.Changes {
				if c.Position == 0 || c.Position > uint64(len(batch)) {
					return fmt.Errorf("the cluster returned the unknown position %d", c.Position)
				}
				name := names[batch[c.Position-1]]
				name.Id = cmp.Or(mentionedID(c, name.Type), name.Id)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return names, nil
}

// mentionedID returns the ID of the first vertex in c that has the given type.
func mentionedID(c *lianav1.Change, vertexType string) string {
	v := cmp.Or(c.GetCounter().GetVertex(), c.GetEdge().GetSrc())
	if v.GetType() != vertexType {
		v = c.GetEdge().GetDst()
	}
	return v.GetId()
}

func namedEdge(src *lianav1.Vertex, edgeType string, dst *lianav1.Vertex, v *version) (*lianav1.Edge, error) {
	attributes, err := graph.DecodeAttributes(v.props)
	if err != nil {
		return nil, err
	}

	return &lianav1.Edge{
		Src:        src,
		Type:       edgeType,
		Dst:        dst,
		Time:       v.time,
		Properties: attributes.Properties,
		Labels:     attributes.Labels,
		ExpireAt:   attributes.ExpireAt,
	}, nil
}
