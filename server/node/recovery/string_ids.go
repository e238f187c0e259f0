package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/peer"
)

const (
	// unknownIDPrefix precedes the internal ID of a vertex whose string ID is not available.
	unknownIDPrefix = "unknown#"
	// maxLookupIDs limits the size of a request to another node.
	maxLookupIDs = 1000
)

// stringIDs finds the string IDs of vertices. It asks the promoted nodes for those that belong to the shards of other
// nodes.
type stringIDs struct {
	local    kv.Reader
	plan     *cluster.Recovery
	endpoint func(*catalog.Node) peer.Endpoint

	clients map[string]*peer.Client // by node ID
	missing int                     // IDs that were not found
}

// wantedID is a vertex and the place for its string ID.
type wantedID struct {
	vertex graph.Vertex
	text   *string
}

// annotate fills in the string IDs of changes to counters and forward edges.
func (s *stringIDs) annotate(ctx context.Context, schema *graph.Schema, changes []graph.Change) error {
	var wanted []wantedID
	for i := range changes {
		c := &changes[i]
		if c.Kind == graph.CounterChanged {
			wanted = append(wanted, wantedID{c.Counter.Vertex, &c.StringID})
		} else if def, ok := schema.EdgeTypeByID(c.List.Type); ok {
			neighbor := graph.Vertex{Type: def.To, ID: c.Edge.Neighbor}
			wanted = append(wanted, wantedID{c.List.Vertex, &c.StringID}, wantedID{neighbor, &c.NeighborStringID})
		}
	}
	return s.find(ctx, schema, wanted)
}

// find fills in the string IDs of the vertices whose types have them.
func (s *stringIDs) find(ctx context.Context, schema *graph.Schema, wanted []wantedID) (err error) {
	wanted = slices.DeleteFunc(wanted, func(w wantedID) bool { return !schema.StringIDs(w.vertex.Type) })

	remote := map[uint32][]wantedID{}
	for _, w := range wanted {
		if *w.text, err = replica.ReadStringID(s.local, w.vertex); err != nil {
			return err
		}
		if *w.text == "" {
			id := s.plan.Map.ShardOf(uint16(graph.SlotOf(w.vertex))).ID
			remote[id] = append(remote[id], w)
		}
	}

	for id, ids := range remote { // any order: the shards are independent
		for part := range slices.Chunk(ids, maxLookupIDs) {
			if err := s.fetch(ctx, part); err != nil {
				return fmt.Errorf("read the string IDs of shard %d from the promoted nodes: %w", id, err)
			}
		}
	}
	return nil
}

// fetch asks the survivors in turn, because the replicas may have moved since the promotion.
func (s *stringIDs) fetch(ctx context.Context, wanted []wantedID) (err error) {
	vertices := make([]graph.Vertex, len(wanted))
	for i, w := range wanted {
		vertices[i] = w.vertex
	}

	texts := make([]string, len(wanted))
	for _, survivor := range s.plan.Survivors {
		if err = s.lookUp(ctx, survivor.Node, vertices, texts); err == nil {
			break
		}
	}
	if err != nil {
		return err
	}

	for i, w := range wanted {
		if *w.text = texts[i]; *w.text == "" {
			*w.text = fmt.Sprint(unknownIDPrefix, w.vertex.ID)
			s.missing++
		}
	}
	return nil
}

func (s *stringIDs) lookUp(ctx context.Context, node string, vertices []graph.Vertex, texts []string) error {
	if s.clients[node] == nil {
		to := s.endpoint(s.plan.Map.Node(node))
		client, err := peer.DialClient(to.Addr, to.Dial, to.TLS)
		if err != nil {
			return err
		}
		s.clients[node] = client
	}

	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	err := s.clients[node].LookupStrings(ctx, graph.ReadOptions{}, vertices, texts)
	return err
}

func (s *stringIDs) close() {
	for _, client := range s.clients { // any order: the clients are independent
		_ = client.Close()
	}
}
