package console

import (
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// longestLists is the table of the longest edge lists. It gives a user vertices to start from.
type longestLists struct {
	Rows       []longListRow // longest first
	IsCut      bool          // there may be more lists than Rows
	More       string        // the URL of a longer table, if any
	Error      string        // why the lists are unknown
	Incomplete bool          // a node did not respond
}

type longListRow struct {
	*toolsv1.LongList
	Name, Link string
	Percent    float64 // of the length of the longest list
}

// newLongestLists builds the table from the response to a request with the given limit. schema may be nil.
func newLongestLists(resp *toolsv1.ListLongestResponse, schema *graph.Schema, limit int) *longestLists {
	out := &longestLists{Incomplete: len(resp.GetUnreachableNodes()) > 0, IsCut: len(resp.GetLists()) == limit}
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
