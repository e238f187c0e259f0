package target

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/graph/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Cluster is a Server made of several local lianad processes. Nodes are numbered from 0, and
// sessions are assigned to them round-robin.
type Cluster struct {
	name        string
	dir         string
	opts        LianaOptions
	replication int
	nodes       []*lianaServer
	roundRobin  atomic.Uint64
}

// bootstrapTimeout limits the wait for a new cluster to place its replicas and leaders.
const bootstrapTimeout = 3 * time.Minute

// StartCluster starts nodes with empty stores and waits until each shard has its voters.
func StartCluster(ctx context.Context, name, dir string, nodes, replication int, o LianaOptions) (*Cluster, error) {
	c := &Cluster{name: name, dir: dir, opts: o, replication: replication}
	for range nodes {
		if err := c.addNode(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), c.Stop())
		}
	}
	if err := c.WaitStable(ctx, bootstrapTimeout); err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), c.Stop())
	}
	for _, node := range c.nodes {
		if err := node.awaitServing(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("start %s: %w", node.name, err), c.Stop())
		}
	}
	return c, nil
}

// awaitServing waits until the node reports that it is ready. The nodes of a new cluster become
// ready for writes at different times.
func (s *lianaServer) awaitServing(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		res, err := healthpb.NewHealthClient(s.conns[0]).Check(ctx, &healthpb.HealthCheckRequest{})
		if err != nil || res.GetStatus() == healthpb.HealthCheckResponse_SERVING {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// addNode starts another node. The first node bootstraps the cluster.
func (c *Cluster) addNode(ctx context.Context) error {
	n := len(c.nodes)
	node := &lianaServer{
		name: fmt.Sprintf("%s-%d", c.name, n+1), dir: filepath.Join(c.dir, strconv.Itoa(n+1)), opts: c.opts,
	}
	if err := os.Mkdir(node.dir, 0o755); err != nil {
		return err
	}
	if n == 0 {
		node.replication = c.replication
	} else {
		node.join = c.nodes[0].peer
	}
	if err := node.Restart(ctx); err != nil {
		return err
	}
	c.nodes = append(c.nodes, node)
	return nil
}

// overview returns the cluster status as seen by the first node.
func (c *Cluster) overview(ctx context.Context) (*lianav1.GetClusterResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := client.Dial(client.Config{Addrs: []string{c.nodes[0].addr}, FailFast: true})
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return lianav1.NewClusterClient(conn).GetCluster(ctx, &lianav1.GetClusterRequest{})
}

// Connect returns a Cluster whose sessions reach the nodes of c through new clients, so that they
// share no connection with the sessions of c. Stopping the result only closes those clients.
func (c *Cluster) Connect() (*Cluster, error) {
	clients := &Cluster{name: c.name}
	for _, n := range c.nodes {
		clients.nodes = append(clients.nodes, &lianaServer{name: n.name, opts: n.opts, addr: n.addr})
	}
	if err := clients.forEachNode((*lianaServer).connect); err != nil {
		return nil, errors.Join(err, clients.Stop())
	}
	return clients, nil
}

// WaitStable waits until every shard has a leader and a full set of healthy voters, and no replica
// is moving.
func (c *Cluster) WaitStable(ctx context.Context, timeout time.Duration) error {
	return Poll(ctx, 200*time.Millisecond, timeout, func(ctx context.Context) error {
		overview, err := c.overview(ctx)
		if err == nil && !c.isStable(overview) {
			return fmt.Errorf("cluster is not stable: %v", overview)
		}
		return err
	})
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
		if !s.GetCatalog() {
			shards++
			if len(s.GetReplicas()) != c.replication {
				return false
			}
		}
	}
	return shards > 0
}

// NodeWithMostLeaders returns the index of the node that leads the most shards.
func (c *Cluster) NodeWithMostLeaders(ctx context.Context) (int, error) {
	best, leaders := 0, -1
	o, err := c.overview(ctx)
	if err != nil {
		return 0, err
	}
	for _, n := range o.GetNodes() {
		for i, node := range c.nodes {
			if n.GetPeerAddr() == node.peer && int(n.GetLeaders()) > leaders {
				best, leaders = i, int(n.GetLeaders())
			}
		}
	}
	return best, nil
}

// CrashNode kills a node with SIGKILL.
func (c *Cluster) CrashNode(node int) error { return c.nodes[node].Crash() }

// RestartNode restarts a node with its existing data and peer address.
func (c *Cluster) RestartNode(ctx context.Context, node int) error { return c.nodes[node].Restart(ctx) }

// SessionAt opens a session on the given node.
func (c *Cluster) SessionAt(ctx context.Context, node int) (Session, error) {
	return c.nodes[node].Session(ctx)
}

func (c *Cluster) Name() string { return c.name }

func (c *Cluster) Settings() []string {
	return append([]string{fmt.Sprintf("%d nodes, each shard with %d voters", len(c.nodes), c.replication)},
		c.nodes[0].Settings()[1:]...)
}

func (c *Cluster) Session(ctx context.Context) (Session, error) {
	return c.SessionAt(ctx, int(c.roundRobin.Add(1)%uint64(len(c.nodes))))
}

func (c *Cluster) PIDs() []int {
	var all []int
	for _, n := range c.nodes {
		all = append(all, n.PIDs()...)
	}
	return all
}

func (c *Cluster) Crash() error {
	return c.forEachNode(func(n *lianaServer) error { return n.Crash() })
}

func (c *Cluster) Restart(ctx context.Context) error {
	return c.forEachNode(func(n *lianaServer) error { return n.Restart(ctx) })
}

func (c *Cluster) Stop() error {
	return c.forEachNode(func(n *lianaServer) error { return n.Stop() })
}

func (c *Cluster) forEachNode(do func(*lianaServer) error) error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, do(n))
	}
	return errors.Join(errs...)
}
