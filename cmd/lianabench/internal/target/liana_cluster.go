package target

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// Cluster is a Server made of several local lianad processes. Each shard has three voters.
// Nodes are numbered from 0.
type Cluster struct {
	*lianaServer        // has no process, and holds the clients that know all nodes
	layout       string // the placement of replicas and leaders that Prepare saw last
	nodes        []*lianaServer
	gateways     []*lianaServer
	redis        *redisServer // nil without a cache
}

// bootstrapTimeout limits the wait for a new cluster to place its replicas and leaders.
const bootstrapTimeout = 3 * time.Minute

// replicas is the number of replicas of each shard in a Cluster.
const replicas = 3

// StartCluster starts nodes with empty stores and the same flags, as docs/scale.md recommends. It
// waits until the replicas and leaders have settled.
func StartCluster(ctx context.Context, name, dir string, nodes int, o LianaOptions) (*Cluster, error) {
	return startCluster(ctx, name, dir, nodes, o, func(c *Cluster) error {
		_, err := lianav1.NewClusterClient(c.conns[0].Conn()).InitCluster(ctx, &lianav1.InitClusterRequest{})
		return err
	})
}

// startCluster is like StartCluster, but calls create to make a cluster of the empty nodes.
func startCluster(
	ctx context.Context, name, dir string, nodes int, o LianaOptions, create func(*Cluster) error,
) (*Cluster, error) {
	c := &Cluster{lianaServer: &lianaServer{name: name, dir: dir, opts: o}}

	var peers []string
	for range nodes {
		peers = append(peers, freeport.Addr())
	}

	if o.Cached {
		redis, err := startRedis(ctx, "Redis", dir, redisMode{})
		if err != nil {
			return nil, err
		}
		c.redis = redis
		o.Args = append([]string{"--redis", redis.addr}, o.Args...)
		c.opts = o
	}

	o.Addr = ""
	o.Args = append([]string{"--replication", strconv.Itoa(replicas), "--join", strings.Join(peers, ",")}, o.Args...)
	for i, peer := range peers {
		n := strconv.Itoa(i + 1)
		c.nodes = append(c.nodes, &lianaServer{
			name: name + "-" + n,
			dir:  filepath.Join(dir, n),
			opts: o,
			peer: peer,
		})
	}

	err := c.Restart(ctx)
	if err == nil {
		err = create(c)
	}
	if err == nil {
		err = c.forEachNode(func(n *lianaServer) error { return n.awaitServing(ctx) })
	}
	if err == nil {
		err = c.Prepare(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// settleTime is how long the replicas and leaders must stay in place after a change.
const settleTime = 3 * time.Second

// Prepare waits until every node holds data, and the replicas and leaders have stopped moving.
func (c *Cluster) Prepare(ctx context.Context) error {
	var changed time.Time
	return Poll(ctx, 200*time.Millisecond, bootstrapTimeout, func(ctx context.Context) error {
		o, err := c.overview(ctx)
		if err != nil {
			return err
		}

		held := map[string]int{}
		led := map[string]int{}
		for _, s := range o.GetShards() {
			if !s.GetCatalog() {
				led[s.GetLeader()]++
				for _, r := range slices.Concat(s.GetReplicas(), s.GetReadReplicas()) {
					held[r.GetNode()]++
				}
			}
		}

		layout := "replicas (leaders) per node:"
		for _, n := range o.GetNodes() {
			if slices.Contains(n.GetRoles(), "storage") {
				layout += fmt.Sprintf(" %d (%d)", held[n.GetId()], led[n.GetId()])
			}
		}

		if layout != c.layout || !c.isStable(o) || len(held) < len(c.nodes) {
			c.layout, changed = layout, time.Now()
		}
		if time.Since(changed) < settleTime {
			return fmt.Errorf("the cluster has not settled with data on every node; %s", layout)
		}
		return nil
	})
}

// awaitServing waits until the node reports that it is ready. The nodes of a new cluster become
// ready for writes at different times.
func (s *lianaServer) awaitServing(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	for {
		res, err := healthpb.NewHealthClient(s.conns[0].Conn()).Check(ctx, &healthpb.HealthCheckRequest{})
		if err != nil {
			return err
		}
		if res.GetStatus() == healthpb.HealthCheckResponse_SERVING {
			return nil
		}

		time.Sleep(50 * time.Millisecond)
	}
}

// overview returns the cluster status as seen by the first node that has not exited.
func (c *Cluster) overview(ctx context.Context) (*lianav1.GetClusterResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	first := slices.IndexFunc(c.nodes, func(n *lianaServer) bool { return n.proc == nil || !n.proc.hasExited() })
	conn, err := client.Dial(client.Config{
		Addrs:    []string{c.nodes[max(first, 0)].addr},
		TLS:      c.opts.tls,
		APIKey:   c.opts.apiKey,
		FailFast: true,
	})
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return lianav1.NewClusterClient(conn).GetCluster(ctx, &lianav1.GetClusterRequest{})
}

func (c *Cluster) isStable(o *lianav1.GetClusterResponse) bool {
	shards := 0
	for _, s := range o.GetShards() {
		if s.GetLeader() == "" || s.GetMovingFrom()+s.GetMovingTo() != "" {
			return false
		}

		for _, r := range s.GetReplicas() {
			if !r.GetVoter() || r.GetFault() != "" {
				return false
			}
		}
		if slices.ContainsFunc(s.GetReadReplicas(), (*lianav1.ClusterReplica).GetCatchingUp) {
			return false
		}

		if !s.GetCatalog() {
			shards++
			if len(s.GetReplicas()) != replicas {
				return false
			}
		}
	}
	return shards > 0
}

// CrashNode kills a node with SIGKILL.
func (c *Cluster) CrashNode(node int) error { return c.nodes[node].Crash() }

func (c *Cluster) Settings() []string {
	return append([]string{fmt.Sprintf("%d nodes", len(c.nodes)), c.layout}, c.nodes[0].Settings()[1:]...)
}

// PIDs returns the processes of the storage nodes.
func (c *Cluster) PIDs() []int {
	var all []int
	for _, n := range c.nodes {
		all = append(all, n.PIDs()...)
	}
	return all
}

func (c *Cluster) Crash() error {
	return c.forEachNode((*lianaServer).Crash)
}

func (c *Cluster) Restart(ctx context.Context) error {
	if err := c.forEachNode(func(n *lianaServer) error { return n.Restart(ctx) }); err != nil {
		return err
	}
	c.addr = joinAddrs(c.nodes)
	return c.connect()
}

// Stop kills the nodes. In a graceful shutdown, they would try to hand their shards to each other.
func (c *Cluster) Stop() error {
	c.disconnect()
	for _, n := range slices.Concat(c.nodes, c.gateways) {
		n.disconnect()
		if n.proc != nil {
			n.proc.kill()
		}
	}
	if c.redis != nil {
		return c.redis.Stop()
	}
	return nil
}

// forEachNode calls do for all nodes concurrently, because starting nodes wait for each other.
func (c *Cluster) forEachNode(do func(*lianaServer) error) error {
	errs := make([]error, len(c.nodes))
	var wg sync.WaitGroup
	for i, n := range c.nodes {
		wg.Go(func() { errs[i] = do(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
