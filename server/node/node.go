package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/internal/diskspace"
	"github.com/lianadb/liana/server/internal/reclaim"
	"github.com/lianadb/liana/server/node/internal/storage"
	"github.com/lianadb/liana/server/node/memory"
	"github.com/lianadb/liana/server/peer"
)

var (
	// ErrClosed is returned by the Wait methods after Close.
	ErrClosed = errors.New("node is closed")
	// ErrRequestsAborted is returned by Close if in-flight requests did not finish in time.
	ErrRequestsAborted = errors.New("in-flight requests were aborted")
)

// Node is a running node. Its methods are safe for concurrent use.
type Node struct {
	memory memory.Budget
	files  fileBudget
	cfg    Config
	log    *slog.Logger

	// lifetime is canceled when the node fails or is closed.
	lifetime   context.Context
	cancel     context.CancelCauseFunc
	background sync.WaitGroup // goroutines that exit when the lifetime context is canceled
	closeOnce  func() error
	attached   atomic.Bool // set once the sink and the cluster member may be used

	// Components, in the order in which they are opened.
	server    *server.Server
	peerPort  *peer.Server       // nil if a standalone node could not bind the default port
	peerCerts *auth.Certificates // nil without cluster.tls
	discovery *discovery
	dir       *datadir.Dir
	clock     *clock.Clock
	disk      *diskspace.Monitor // nil if the node has no data directory
	stores    *storage.Stores
	member    *cluster.Member
	graph     *store.Store
	router    *router.Router
	cache     *cacheStack // nil if disabled
	sink      *changeSink // nil if disabled
	reclaimer *reclaim.Reclaimer
}

// Info describes a running node. The addresses contain the ports that were actually bound.
type Info struct {
	GRPCAddr, HTTPAddr, RESPAddr string
	PeerAddr                     string // empty if the node has no peer listener
	DataDir                      string // empty if the node has none
	InitialShards                int    // the shard count when the data directory was created
}

// Start opens a node and starts serving, without waiting for it to become ready. It returns a
// ConfigError if cfg is invalid. A new node waits until it can join or create a cluster. Canceling
// ctx interrupts that wait, but not disk I/O, and has no effect after Start returns.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	schema, err := cfg.readSchema()
	if err != nil {
		return nil, err
	}

	n := &Node{cfg: cfg, memory: cfg.MemoryBudget(), log: cmp.Or(cfg.Host.Logger, slog.New(slog.DiscardHandler))}
	if n.files, err = readFileBudget(); err != nil {
		return nil, err
	}
	n.files.fitConnectionLimits(&n.cfg.Config, n.log)

	if n.server, err = server.Listen(cfg.Host.listen, n.cfg.Config, n.log); err != nil {
		return nil, err
	}

	n.lifetime, n.cancel = context.WithCancelCause(context.Background())
	// Give in-flight requests four fifths of StopTimeout, and leave the rest for closing the stores.
	n.closeOnce = sync.OnceValue(func() error { return n.shutdown(cfg.StopTimeout * 4 / 5) })

	if err := n.open(ctx, schema); err != nil {
		if closeErr := n.shutdown(time.Second); !errors.Is(closeErr, ErrRequestsAborted) {
			err = errors.Join(err, closeErr)
		}
		return nil, storage.ExplainFullDisk(err, cfg.DataDir)
	}

	n.background.Go(n.monitor)
	return n, nil
}

// Info returns the node's addresses and data directory.
func (n *Node) Info() Info {
	return Info{
		GRPCAddr:      n.server.GRPCAddr(),
		HTTPAddr:      n.server.HTTPAddr(),
		RESPAddr:      n.server.RESPAddr(),
		PeerAddr:      n.discovery.self.PeerAddr,
		DataDir:       n.dir.Path(),
		InitialShards: n.dir.Identity().Shards,
	}
}

// WaitJoined waits until the node has a cluster map. If bootstrapping is true, the cluster is new and
// the node becomes ready only after enough nodes have joined to replicate every shard.
func (n *Node) WaitJoined(ctx context.Context) (bootstrapping bool, err error) {
	if err := n.waitFor(ctx, n.discovery.maps.NewerThan(0)); err != nil {
		return false, err
	}
	return n.discovery.maps.Map().Bootstrapping, nil
}

// WaitReady waits until the node is ready to serve requests for the first time.
func (n *Node) WaitReady(ctx context.Context) error { return n.waitFor(ctx, n.server.Ready()) }

// Wait blocks until the node fails, the node is closed or ctx is done, and returns the reason. A node
// fails if a listener breaks, or if the cluster removes it or was recovered without it. It must still be
// closed. The failure of a single replica does not fail the node.
func (n *Node) Wait(ctx context.Context) error { return n.waitFor(ctx, nil) }

func (n *Node) waitFor(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
	case <-n.lifetime.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	return context.Cause(n.lifetime)
}

// monitor logs why the node is not ready yet, and fails the node if a listener breaks.
func (n *Node) monitor() {
	ready := n.server.Ready()
	firstMap := n.discovery.maps.NewerThan(0)
	ticker := time.NewTicker(10 * time.Second)
	defer ticker.Stop()

	for {
		select {
		case <-firstMap:
			firstMap = nil
			if n.discovery.maps.Map().Bootstrapping {
				n.log.Info("node is not ready yet", "reason", n.member.Bootstrapped())
			}
		case <-ticker.C:
			n.log.Warn("node is not ready yet", "reason", n.server.Readiness())
		case <-ready:
			ready = nil
			ticker.Stop()
		case err := <-n.server.Failed():
			n.cancel(err)
		case <-n.lifetime.Done():
			return
		}
	}
}

// Close waits for in-flight requests, transfers leaderships and releases all resources. Requests that are
// still running after four fifths of Config.StopTimeout are aborted; Close then returns ErrRequestsAborted
// unless another error occurred. A stalled disk can block Close indefinitely. Close is idempotent.
func (n *Node) Close() error { return n.closeOnce() }

func (n *Node) shutdown(drainTimeout time.Duration) error {
	n.cancel(ErrClosed)
	n.background.Wait()

	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	var leaving sync.WaitGroup
	if n.member != nil {
		leaving.Go(func() { n.member.Leave(ctx) })
	}
	drainErr := n.server.Stop(ctx)
	leaving.Wait()

	if err := n.closeComponents(); err != nil {
		return err
	}
	if drainErr == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrRequestsAborted, drainErr)
}

// closeComponents closes the components that have been opened.
func (n *Node) closeComponents() error {
	var errs []error
	if n.sink != nil {
		errs = append(errs, n.sink.close())
	}
	if n.cache != nil {
		n.cache.close()
	}
	if n.member != nil {
		n.member.Stop()
	}

	if n.graph != nil {
		// Transfer leaderships before the peer port stops. A stopping peer server rejects new
		// requests, so any shard that this node still led would be unavailable.
		n.graph.Replicas.TransferLeaderships()
	}
	if n.peerPort != nil {
		n.peerPort.Stop()
	}
	if n.discovery != nil {
		n.discovery.pool.Close()
	}

	if n.reclaimer != nil {
		n.reclaimer.Close()
	}
	if n.graph != nil {
		n.graph.Close()
	}

	if n.stores != nil {
		errs = append(errs, n.stores.Close())
	}
	if n.disk != nil {
		n.disk.Close()
	}
	if n.dir != nil {
		errs = append(errs, n.dir.Close())
	}

	return errors.Join(errs...)
}
