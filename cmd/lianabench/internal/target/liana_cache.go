package target

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// startGateway starts a gateway-only node that joins the given storage node's cluster.
func startGateway(ctx context.Context, name, dir string, storage Server, o LianaOptions) (Server, error) {
	node, ok := storage.(*lianaServer)
	if !ok || node.peer == "" {
		return nil, fmt.Errorf("cannot join %s: it is not a Liana node started by this benchmark", storage.Name())
	}
	o.Shards = 0
	o.Args = append([]string{"--roles", "gateway", "--join", node.peer}, o.Args...)
	s, err := startLiana(ctx, &lianaServer{name: name, dir: dir, opts: o})
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return s, nil
}

// CacheStatsProvider is implemented by servers that report cache statistics.
type CacheStatsProvider interface {
	// CacheStats returns cluster-wide totals keyed by tier and name, such as "redis hits_total".
	// Misses are summed over all reasons.
	CacheStats(ctx context.Context) (map[string]float64, error)
}

// CacheStats implements CacheStatsProvider.
func (s *lianaServer) CacheStats(ctx context.Context) (map[string]float64, error) {
	stats, err := lianav1.NewCacheClient(s.conns[0].Conn()).GetCacheStats(ctx, &lianav1.GetCacheStatsRequest{})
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

// Tiers is a Server that consists of a storage node, a gateway and, optionally, a Redis cache. Its
// sessions use the gateway.
type Tiers struct {
	*lianaServer          // the gateway
	Parts        []Server // the storage node, the gateway and then Redis
	label        string
}

// Gateway returns the node that the sessions use.
func (t *Tiers) Gateway() Server { return t.lianaServer }

// gatewayMemoryMiB is the memory limit of the gateway in Tiers.
const gatewayMemoryMiB = 1024

func startTiers(ctx context.Context, name, dir string, cached bool, o LianaOptions) (_ *Tiers, err error) {
	t := &Tiers{}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.Stop())
		}
	}()

	if cached {
		redis, err := startRedis(ctx, "Redis", dir, redisMode{})
		if err != nil {
			return nil, err
		}
		t.Parts = []Server{redis}
		o.Args = append([]string{"--redis", redis.addr}, o.Args...)
	}

	storage, err := startLiana(ctx, &lianaServer{name: "storage", dir: dir, opts: o})
	if err != nil {
		return nil, err
	}
	t.Parts = slices.Insert(t.Parts, 0, storage)

	o.MemoryMiB = gatewayMemoryMiB
	gateway, err := startGateway(ctx, "gateway", filepath.Join(dir, "gateway"), storage, o)
	if err != nil {
		return nil, err
	}

	t.Parts = slices.Insert(t.Parts, 1, gateway)
	t.lianaServer = gateway.(*lianaServer)
	t.label = name
	return t, nil
}

func (t *Tiers) Name() string { return t.label }

func (t *Tiers) Settings() []string { return t.Parts[0].Settings() }

func (t *Tiers) PIDs() (pids []int) {
	for _, s := range t.Parts {
		pids = append(pids, s.PIDs()...)
	}
	return pids
}

// Load implements Loader.
func (t *Tiers) Load(ctx context.Context, d Data) error { return t.Parts[0].(Loader).Load(ctx, d) }

// Stop stops the gateway first, because it needs the storage node to leave the cluster.
func (t *Tiers) Stop() (err error) {
	if t.lianaServer != nil {
		err = t.lianaServer.Stop()
	}
	for _, s := range t.Parts {
		err = errors.Join(err, s.Stop())
	}
	return err
}
