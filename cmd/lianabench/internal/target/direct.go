package target

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/rueidis"

	"github.com/lianadb/liana/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// A LianaNode gives a benchmark the interfaces of one node, for the calls that a Session does not have.
type LianaNode struct {
	*lianaServer
	transport *http.Transport
}

// AsLianaNode returns the interfaces of a system that consists of one Liana node.
func AsLianaNode(s Server) LianaNode {
	const keptConnections = 256

	server := s.(*lianaServer)
	return LianaNode{server, &http.Transport{
		TLSClientConfig:     server.opts.tls,
		MaxIdleConnsPerHost: keptConnections,
		DisableCompression:  true,
	}}
}

// Server returns the system that was passed to AsLianaNode.
func (n LianaNode) Server() Server { return n.lianaServer }

// Client returns the Go client, which a restart of the node replaces.
func (n LianaNode) Client() *client.Client { return n.conns[0] }

// Command returns a liana command that connects to the node.
func (n LianaNode) Command(ctx context.Context, args ...string) *exec.Cmd {
	return n.command(ctx, args...)
}

// HTTP returns the body of the response to a GET request, or to a POST request if body is not empty. It keeps its
// connections until the node stops.
func (n LianaNode) HTTP(ctx context.Context, path, body string) ([]byte, error) {
	return n.request(ctx, n.transport, path, body)
}

// StartEmpty starts a node with the same options, which waits for a restore.
func (n LianaNode) StartEmpty(ctx context.Context, name, dir string) (Server, error) {
	return n.startOther(ctx, name, dir, n.opts.Shards, "--await-init")
}

// StartMember starts a node that joins the cluster of n.
func (n LianaNode) StartMember(ctx context.Context, name, dir string) (Server, error) {
	return n.startOther(ctx, name, dir, 0, "--join", n.peer)
}

// StartNew starts another cluster of one node, with the same options and schema. Its configuration file also has the
// YAML sections in settings, which that of n must lack.
func (n LianaNode) StartNew(ctx context.Context, name, dir, settings string) (Server, error) {
	// A node reads only the last configuration file.
	var config []byte
	for i, arg := range n.opts.Args {
		if arg != "--config" {
			continue
		}

		var err error
		if config, err = os.ReadFile(n.opts.Args[i+1]); err != nil {
			return nil, err
		}
	}

	path := filepath.Join(dir, "liana.yaml")
	if err := os.WriteFile(path, fmt.Appendf(config, "\n%s\n", settings), 0o600); err != nil {
		return nil, err
	}

	other := &lianaServer{name: name, dir: dir, opts: n.opts}
	other.opts.Args = slices.Concat(n.opts.Args, []string{"--config", path})
	return other, other.Restart(ctx)
}

func (n LianaNode) startOther(ctx context.Context, name, dir string, shards int, args ...string) (Server, error) {
	other := &lianaServer{name: name, dir: dir, opts: n.opts}
	other.opts.Shards = shards
	other.opts.Args = slices.Concat(args, n.opts.Args)
	return other, other.Restart(ctx)
}

// Replicate asks for three replicas of each shard, and waits until they vote.
func (n LianaNode) Replicate(ctx context.Context, interval, timeout time.Duration) error {
	// The request fails until the other nodes have joined.
	err := Poll(ctx, interval, startTimeout, func(ctx context.Context) error {
		request := &lianav1.SetReplicationRequest{Replicas: replicas}
		_, err := lianav1.NewClusterClient(n.Client().Conn()).SetReplication(ctx, request)
		return err
	})
	if err != nil {
		return err
	}

	cluster := &Cluster{lianaServer: n.lianaServer, nodes: []*lianaServer{n.lianaServer}}
	return Poll(ctx, interval, timeout, func(ctx context.Context) error {
		overview, err := cluster.overview(ctx)
		if err == nil && !cluster.isStable(overview) {
			return errors.New("a shard lacks a replica")
		}
		return err
	})
}

// DialRedis returns a client for the Redis protocol of a Liana node or of Redis. Each concurrent call has a connection
// of its own. The caller must close the client.
func DialRedis(s Server) (rueidis.Client, error) {
	options := rueidis.ClientOption{ForceSingleClient: true, DisableCache: true, DisableAutoPipelining: true}
	if node, ok := s.(*lianaServer); ok {
		options.InitAddress = []string{node.resp}
		options.TLSConfig = node.opts.tls
		options.Password = node.opts.apiKey
	} else {
		options.InitAddress = []string{RedisAddr(s)}
	}
	return rueidis.NewClient(options)
}

// RedisAddr returns the address of a Redis system.
func RedisAddr(s Server) string { return s.(*redisServer).addr }

// Postgres gives a benchmark the interfaces of PostgreSQL, for the calls that a Session does not have.
type Postgres struct{ *postgresServer }

// AsPostgres returns the interfaces of a PostgreSQL system.
func AsPostgres(s Server) Postgres { return Postgres{s.(*postgresServer)} }

// Pool returns the connections, which SetPoolSize replaces.
func (p Postgres) Pool() *pgxpool.Pool { return p.pool }

// Psql returns a command that runs a statement, and prints its times in UTC.
func (p Postgres) Psql(ctx context.Context, statement string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(p.bin, "psql"), "--no-psqlrc", "--tuples-only",
		"--dbname", p.url(), "--command", statement)
	cmd.Env = append(cmd.Environ(), "PGTZ=UTC")
	return cmd
}

// BaseBackup returns a command that copies the data, so that Start can open the copy in the empty directory dir.
func (p Postgres) BaseBackup(ctx context.Context, dir string) (*exec.Cmd, error) {
	data := filepath.Join(dir, "data")
	cmd := exec.CommandContext(ctx, filepath.Join(p.bin, "pg_basebackup"), "--checkpoint=fast",
		"--dbname", p.url(), "--pgdata", data)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.account}
	cmd.Dir = dir
	return cmd, p.makeDataDir(data)
}
