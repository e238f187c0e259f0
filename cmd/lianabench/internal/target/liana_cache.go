package target

import (
	"context"
	"fmt"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// StartGateway starts a gateway-only node that joins the given storage node's cluster.
func StartGateway(ctx context.Context, name, dir string, storage Server, o LianaOptions) (Server, error) {
	node, ok := storage.(*lianaServer)
	if !ok || node.peer == "" {
		return nil, fmt.Errorf("cannot join %s: it is not a Liana node started by this benchmark", storage.Name())
	}
	o.Args = append([]string{"--roles", "gateway"}, o.Args...)
	s, err := startLiana(ctx, &lianaServer{name: name, dir: dir, opts: o, join: node.peer})
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return s, nil
}

// RedisAddr returns the address at which s serves the Redis protocol.
func RedisAddr(s Server) (string, error) {
	r, ok := s.(respServer)
	if !ok {
		return "", fmt.Errorf("%s does not speak the Redis protocol", s.Name())
	}
	return r.respAddr()
}

// CacheStatsProvider is implemented by servers that report cache statistics.
type CacheStatsProvider interface {
	// CacheStats returns cluster-wide totals keyed by tier and name, such as "redis hits_total".
	// Misses are summed over all reasons.
	CacheStats(ctx context.Context) (map[string]float64, error)
}

// CacheStats implements CacheStatsProvider.
func (s *lianaServer) CacheStats(ctx context.Context) (map[string]float64, error) {
	stats, err := lianav1.NewCacheClient(s.conns[0]).GetCacheStats(ctx, &lianav1.GetCacheStatsRequest{})
	if err != nil {
		return nil, err
	}
	if len(stats.GetUnreachableNodes()) > 0 {
		return nil, fmt.Errorf("read cache stats: nodes %v are unreachable", stats.GetUnreachableNodes())
	}
	sums := map[string]float64{}
	for _, n := range stats.GetNodes() {
		for _, f := range n.GetStats() {
			sums[f.GetTier()+" "+f.GetName()] += f.GetValue()
		}
	}
	return sums, nil
}
