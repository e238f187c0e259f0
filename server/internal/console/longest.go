package console

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// longestLists is the table of the longest edge lists. It gives a user vertices to start from.
type longestLists struct {
	Rows       []longListRow // longest first
	Unknown    bool
	Incomplete bool // a node did not respond
}

type longListRow struct {
	*toolsv1.LongList
	Name, Link string
	Percent    float64 // of the length of the longest list
}

const (
	frontPageLists = 12
	// frontPageListsTimeout allows for the 2-second wait for an unreachable node.
	frontPageListsTimeout = 3 * time.Second
)

// loadFrontPageLists returns the table for the front page. It gives up early and returns no error, because
// that page must report an outage even if no data can be read.
func (c *Console) loadFrontPageLists(ctx context.Context) *longestLists {
	ctx, cancel := context.WithTimeout(ctx, frontPageListsTimeout)
	defer cancel()

	waitLongest := start(ctx, c.activity.ListLongest, &toolsv1.ListLongestRequest{Limit: frontPageLists})
	schema, _, _ := c.loadSchema(ctx) // Without it, the table does not use inverse names.
	resp, err := waitLongest()
	if err != nil {
		return &longestLists{Unknown: true}
	}
	return newLongestLists(resp, schema)
}

// newLongestLists builds the table from a response. schema may be nil.
func newLongestLists(resp *toolsv1.ListLongestResponse, schema *graph.Schema) *longestLists {
	out := &longestLists{Incomplete: len(resp.GetUnreachableNodes()) > 0}
	for _, l := range resp.GetLists() {
		out.Rows = append(out.Rows, longListRow{
			LongList: l,
			Name:     listName(schema, l.GetType(), l.GetDirection()),
			Link:     exploreLink(l.GetVertex(), "list", l.GetType()+":"+formatDirection(l.GetDirection())),
			Percent:  100 * float64(l.GetCount()) / float64(resp.GetLists()[0].GetCount()),
		})
	}
	return out
}

// listName returns the name by which commands select an edge list, such as like, liked_by or
// block:in. schema may be nil.
func listName(schema *graph.Schema, edgeType string, d pb.Direction) string {
	if d != pb.Direction_IN {
		return edgeType
	}
	if schema != nil {
		if def, ok := schema.EdgeType(edgeType); ok && def.Inverse != "" {
			return def.Inverse
		}
	}
	return edgeType + ":in"
}
