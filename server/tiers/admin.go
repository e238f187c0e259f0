package tiers

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/countcopy"
	"github.com/lianadb/liana/cache/rediscache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// Admin implements the cache administration API. It sends each request to all nodes and lists those
// that did not respond.
type Admin struct {
	Graph      *store.Store
	Dictionary *dictionary.Dictionary
	// These fields are nil unless the node is a gateway.
	Storage  *Storage
	Follower *cache.LogFollower
	Copies   *countcopy.Copies
	// These fields are nil unless the node is a gateway with Redis.
	Reader  *cache.Reader
	Memory  *cache.MemoryTier
	Auditor *cache.Auditor
	Tier    *rediscache.Tier
	// Feeder pushes changes to the Redis cache. It is nil unless the node has the storage role.
	Feeder *rediscache.Feeder

	// IsStandby reports whether this node is outside the primary region.
	IsStandby func() bool

	Self string // this node's ID
	// Peers returns a new map of clients for the other nodes, keyed by node ID.
	Peers func() map[string]peerv1.CacheClient
}

var _ backend.Cache = (*Admin)(nil)

// peerService handles requests for this node's caches only.
type peerService struct {
	peerv1.UnimplementedCacheServer
	admin *Admin
}

// Local returns the handler for cache requests from other nodes.
func (a *Admin) Local() peerv1.CacheServer { return &peerService{admin: a} }

// HotKeys implements peerv1.CacheServer.
func (s *peerService) HotKeys(_ context.Context, req *peerv1.HotKeysRequest) (*peerv1.HotKeysResponse, error) {
	switch {
	case s.admin.Memory == nil:
		return &peerv1.HotKeysResponse{}, nil
	case req.GetHotSet():
		return hotKeysToProto(s.admin.Memory.HotSet(int(req.GetLimit()))), nil
	}
	return hotKeysToProto(s.admin.Memory.Top(int(req.GetLimit()))), nil
}

// CacheStats implements peerv1.CacheServer.
func (s *peerService) CacheStats(context.Context, *peerv1.CacheStatsRequest) (*peerv1.CacheStatsResponse, error) {
	out := &peerv1.CacheStatsResponse{}
	for _, f := range s.admin.LocalStats() {
		out.Stats = append(out.Stats, &peerv1.CacheStat{Tier: f.Tier, Name: f.Name, Reason: f.Reason, Value: f.Value})
	}
	return out, nil
}

// InvalidateVertex implements peerv1.CacheServer.
func (s *peerService) InvalidateVertex(
	_ context.Context, req *peerv1.InvalidateVertexRequest,
) (*peerv1.InvalidateVertexResponse, error) {
	slot := graph.SlotOf(graph.Vertex{Type: graph.VertexType(req.GetVertexType()), ID: req.GetVertexId()})
	if s.admin.Memory != nil {
		s.admin.Memory.InvalidateSlot(slot)
	}
	if s.admin.Copies != nil {
		s.admin.Copies.Discard(slot)
	}
	return &peerv1.InvalidateVertexResponse{}, nil
}

// ListCopies implements peerv1.CacheServer.
func (s *peerService) ListCopies(_ context.Context, req *peerv1.ListCopiesRequest) (*peerv1.ListCopiesResponse, error) {
	if s.admin.Copies == nil {
		return &peerv1.ListCopiesResponse{}, nil
	}

	ids, next := s.admin.Copies.List(req.GetShape(), int(req.GetCursor()))
	return &peerv1.ListCopiesResponse{VertexIds: ids, Cursor: uint32(next)}, nil
}

// CopyListers returns a countcopy.ListFunc for each of the other nodes, in random order.
func (a *Admin) CopyListers() (listers []countcopy.ListFunc) {
	for _, node := range a.Peers() { // any order: shuffled below
		listers = append(listers, func(ctx context.Context, shape string, cursor int) ([]uint64, int, error) {
			resp, err := node.ListCopies(ctx, &peerv1.ListCopiesRequest{Shape: shape, Cursor: uint32(cursor)})
			return resp.GetVertexIds(), int(resp.GetCursor()), err
		})
	}

	rand.Shuffle(len(listers), func(i, j int) { listers[i], listers[j] = listers[j], listers[i] })
	return listers
}

func hotKeysToProto(keys []cache.HotKey) *peerv1.HotKeysResponse {
	out := &peerv1.HotKeysResponse{}
	for _, h := range keys {
		out.Keys = append(out.Keys, &peerv1.HotKey{
			Kind:       uint32(h.Key.Kind),
			VertexType: uint32(h.Key.Vertex.Type),
			VertexId:   h.Key.Vertex.ID,
			Type:       uint32(h.Key.Type),
			In:         h.Key.Dir == graph.In,
			Chunk:      h.Key.Block,
			Accesses:   h.Count,
		})
	}
	return out
}

func keyFromProto(k *peerv1.HotKey) cache.Key {
	v := graph.Vertex{Type: graph.VertexType(k.GetVertexType()), ID: k.GetVertexId()}
	dir := graph.Out
	if k.GetIn() {
		dir = graph.In
	}
	return cache.Key{
		Slot:   graph.SlotOf(v),
		Kind:   cache.Kind(k.GetKind()),
		Vertex: v,
		Type:   graph.EdgeType(k.GetType()),
		Dir:    dir,
		Block:  k.GetChunk(),
	}
}

// callAllNodes sends a request to all nodes concurrently. local serves it on this node, and remote is the same method
// of the client for another node.
func callAllNodes[Req, Res any](
	ctx context.Context, a *Admin, req Req,
	local func(context.Context, Req) (Res, error),
	remote func(peerv1.CacheClient, context.Context, Req, ...grpc.CallOption) (Res, error),
	collect func(node string, r Res),
) (unreachable []string) {
	nodes := a.Peers()
	nodes[a.Self] = nil

	return backend.FanOut(ctx, nodes, func(ctx context.Context, node peerv1.CacheClient) (Res, error) {
		if node == nil {
			return local(ctx, req)
		}
		return remote(node, ctx, req)
	}, collect)
}

// hottest returns the most frequently read keys across all gateways in descending order.
func (a *Admin) hottest(ctx context.Context, req *peerv1.HotKeysRequest) (top []cache.HotKey, unreachable []string) {
	counts := map[cache.Key]uint64{}
	unreachable = callAllNodes(ctx, a, req, a.Local().HotKeys, peerv1.CacheClient.HotKeys,
		func(_ string, r *peerv1.HotKeysResponse) {
			for _, k := range r.GetKeys() {
				counts[keyFromProto(k)] += k.GetAccesses()
			}
		})
	for k, t := range counts { // any order: sorted below
		if isLoadable(a.Graph.Meta().Schema(), k) {
			top = append(top, cache.HotKey{Key: k, Count: t})
		}
	}
	slices.SortFunc(top, func(a, b cache.HotKey) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Key.String(), b.Key.String()))
	})
	return top[:min(int(req.GetLimit()), len(top))], unreachable
}

// HotKeys implements backend.Cache.
func (a *Admin) HotKeys(ctx context.Context, n int) (*pb.ListHotKeysResponse, error) {
	top, unreachable := a.hottest(ctx, &peerv1.HotKeysRequest{Limit: uint32(n)})
	out := &pb.ListHotKeysResponse{UnreachableNodes: unreachable}

	s := a.Graph.Meta().Schema()
	var named []graph.Vertex
	for _, h := range top {
		if s.StringIDs(h.Key.Vertex.Type) {
			named = append(named, h.Key.Vertex)
		}
	}
	texts, err := a.Dictionary.Strings(ctx, named)
	if err != nil {
		return nil, err
	}

	for _, h := range top {
		id := pb.FormatID(h.Key.Vertex.ID)
		if s.StringIDs(h.Key.Vertex.Type) {
			if id, texts = texts[0], texts[1:]; id == "" {
				continue // The reads were for an ID that has never been written.
			}
		}

		stringPeers := false
		k := &pb.HotKey{Vertex: &pb.Vertex{Type: s.VertexTypeName(h.Key.Vertex.Type), Id: id}, Reads: h.Count}
		if h.Key.Kind == cache.KindCounts {
			k.Kind = "row"
		} else {
			k.Kind = "window"
			k.Direction = pb.Direction_OUT
			if h.Key.Dir == graph.In {
				k.Direction = pb.Direction_IN
			}
			if def, ok := s.EdgeTypeByID(h.Key.Type); ok {
				k.Type, k.NeighborType = def.Name, s.VariantLabel(h.Key.List())
				stringPeers = s.StringIDs(def.OppositeList(h.Key.List(), 0).Vertex.Type)
			}
		}

		if h.Key.Kind == cache.KindBitmap {
			k.Kind = "chunk"
			if !stringPeers {
				k.FirstId = h.Key.Block * cache.BitmapNeighbors
			}
		}

		out.Keys = append(out.Keys, k)
	}

	return out, nil
}

// These constants limit how long Warm waits for the slot headers in Redis to be recreated. Shard
// leaders check for missing headers once per second.
const (
	warmAttempts   = 5
	warmRetryDelay = 500 * time.Millisecond
)

// checkReadsCache returns an error unless this node reads through the cache.
func (a *Admin) checkReadsCache() error {
	switch {
	case a.IsStandby():
		return fmt.Errorf("a standby region reads without the cache; "+
			"send the request to a gateway in the primary region%.0w", backend.ErrCacheDisabled)
	case a.Tier == nil:
		return fmt.Errorf("%w: this node is not a gateway; send the request to a node with the gateway role",
			backend.ErrCacheDisabled)
	}
	return nil
}

// Warm implements backend.Cache.
func (a *Admin) Warm(ctx context.Context, n int) (*pb.WarmCacheResponse, error) {
	if err := a.checkReadsCache(); err != nil {
		return nil, err
	}

	top, unreachable := a.hottest(ctx, &peerv1.HotKeysRequest{Limit: uint32(n), HotSet: true})
	keys := make([]cache.Key, len(top))
	for i := range top {
		keys[i] = top[i].Key
	}

	// Redis accepts entries only for slots that have a header key. After Redis has lost its data,
	// wait until the shard leaders have recreated the headers.
	uninitialized := &a.Tier.Stats().Uninitialized
	for attempt := 1; ; attempt++ {
		before := uninitialized.Load()
		warm, err := cache.Warm(ctx, a.Storage, a.Tier.StoredOnly(), keys)
		resp := &pb.WarmCacheResponse{Hot: uint32(len(keys)), Warm: uint32(warm), UnreachableNodes: unreachable}
		if err != nil {
			return resp, err
		}
		if uninitialized.Load() == before || attempt == warmAttempts {
			return resp, nil
		}

		if err := wait.Sleep(ctx, warmRetryDelay); err != nil {
			return nil, err
		}
	}
}

// isLoadable reports whether storage can load k. A hot key can outlive its edge type.
func isLoadable(s *graph.Schema, k cache.Key) bool {
	if k.Kind != cache.KindNewestEdges && k.Kind != cache.KindBitmap {
		return k.Kind == cache.KindCounts
	}
	_, err := s.Resolve(k.List())
	return err == nil
}

// Stats implements backend.Cache.
func (a *Admin) Stats(ctx context.Context) (*pb.GetCacheStatsResponse, error) {
	out := &pb.GetCacheStatsResponse{}
	req := &peerv1.CacheStatsRequest{}
	out.UnreachableNodes = callAllNodes(ctx, a, req, a.Local().CacheStats, peerv1.CacheClient.CacheStats,
		func(node string, r *peerv1.CacheStatsResponse) {
			n := &pb.NodeCacheStats{Node: node}
			for _, f := range r.GetStats() {
				n.Stats = append(n.Stats, &pb.CacheStat{
					Tier:   f.GetTier(),
					Name:   f.GetName(),
					Reason: f.GetReason(),
					Value:  f.GetValue(),
				})
			}
			out.Nodes = append(out.Nodes, n)
		})

	slices.SortFunc(out.Nodes, func(a, b *pb.NodeCacheStats) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return out, nil
}

// Drop removes a vertex from the caches of all nodes. It starts with Redis, because gateways would
// otherwise refill their in-memory caches from the stale Redis entries. It empties the in-memory caches even if Redis
// fails, because they would keep serving their copies.
func (a *Admin) Drop(ctx context.Context, v graph.Vertex) (*pb.DropCachedResponse, error) {
	if err := a.checkReadsCache(); err != nil {
		return nil, err
	}

	redisErr := a.Tier.InvalidateSlot(ctx, graph.SlotOf(v))
	req := &peerv1.InvalidateVertexRequest{VertexType: uint32(v.Type), VertexId: v.ID}
	unreachable := callAllNodes(ctx, a, req, a.Local().InvalidateVertex, peerv1.CacheClient.InvalidateVertex,
		func(string, *peerv1.InvalidateVertexResponse) {})
	if redisErr != nil {
		return nil, fmt.Errorf("%w: %w", backend.ErrCacheUnavailable, redisErr)
	}
	return &pb.DropCachedResponse{UnreachableNodes: unreachable}, nil
}
