package target

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// These are the roles of a Member. A follower is any storage node that leads no data shard.
const (
	RoleLeader   = "leader"
	RoleFollower = "follower"
	RoleGateway  = "gateway"
	RoleRedis    = "redis"
)

// A Member is one process of a Cluster.
type Member struct {
	Server
	Role string
}

// ResumeCluster is like StartCluster, but dir holds the data of a stopped cluster of the same size.
func ResumeCluster(ctx context.Context, name, dir string, nodes int, o LianaOptions) (*Cluster, error) {
	return startCluster(ctx, name, dir, nodes, o, func(*Cluster) error { return nil })
}

// AddGateway starts a gateway. After the next SetClients, sessions use only the gateways.
func (c *Cluster) AddGateway(ctx context.Context) error {
	o := c.opts
	o.Shards = 0
	o.Args = slices.Concat([]string{"--roles", "gateway", "--join", c.nodes[0].peer}, o.Args)

	name := fmt.Sprintf("%s-gateway-%d", c.name, len(c.gateways)+1)
	gateway, err := startLiana(ctx, &lianaServer{name: name, dir: filepath.Join(c.dir, name), opts: o})
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}

	c.gateways = append(c.gateways, gateway.(*lianaServer))
	c.addr = joinAddrs(c.gateways)
	return nil
}

func joinAddrs(nodes []*lianaServer) string {
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.addr)
	}
	return strings.Join(addrs, ",")
}

// Members returns the processes of the cluster with their present roles.
func (c *Cluster) Members(ctx context.Context) (members []Member, _ error) {
	o, err := c.overview(ctx)
	if err != nil {
		return nil, err
	}

	for _, n := range c.nodes {
		role := RoleFollower
		leads := func(s *lianav1.ClusterShard) bool { return !s.GetCatalog() && s.GetLeader() == nodeID(o, n) }
		if slices.ContainsFunc(o.GetShards(), leads) {
			role = RoleLeader
		}
		members = append(members, Member{n, role})
	}

	for _, n := range c.gateways {
		members = append(members, Member{n, RoleGateway})
	}
	if c.redis != nil {
		members = append(members, Member{c.redis, RoleRedis})
	}
	return members, nil
}

// Metrics returns the metrics of a node, or the fields of INFO STATS for Redis.
func (m Member) Metrics(ctx context.Context) (Metrics, error) {
	redis, ok := m.Server.(*redisServer)
	if !ok {
		return ReadMetrics(ctx, m.Server)
	}

	info, err := redis.client.Do(ctx, redis.client.B().Info().Section("stats").Build()).ToString()
	return Metrics{m.Name(), strings.NewReplacer(":", " ", "\r", "").Replace(info)}, err
}
