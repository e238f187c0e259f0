package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/internal/diskspace"
	"github.com/lianadb/liana/server/internal/reclaim"
	"github.com/lianadb/liana/server/internal/schemachange"
	"github.com/lianadb/liana/server/node/internal/quorum"
	"github.com/lianadb/liana/server/node/internal/storage"
	"github.com/lianadb/liana/server/node/memory"
	"github.com/lianadb/liana/server/peer"
)

// errRestart ends an instance that another one must replace.
var errRestart = errors.New("the node must restart its components")

// restartInterval is the least time between two restarts after I/O errors, in case the error persists.
const restartInterval = 20 * time.Second

// instance holds the components of a node. They all belong to one epoch, so a node changes its epoch by
// replacing its instance. It also does that to recover from an I/O error.
type instance struct {
	memory memory.Budget
	files  fileBudget
	cfg    Config
	log    *slog.Logger

	promotions *quorum.State
	previous   *discovery // of the instance that this one replaces; nil for the first

	// lifetime is canceled when the instance fails, must be replaced or is closed.
	lifetime   context.Context
	cancel     context.CancelCauseFunc
	background sync.WaitGroup // goroutines that exit when the lifetime context is canceled
	attached   atomic.Bool    // set once the sink and the cluster member may be used
	restartAt  time.Time      // the earliest time at which an I/O error ends the instance

	// Components, in the order in which they are opened.
	server    *server.Server
	peerPort  *peer.Server       // nil if a standalone node has none
	peerCerts *auth.Certificates // nil without cluster.tls
	discovery *discovery
	dir       *datadir.Dir // outlives the instance
	agent     *quorum.Agent
	clock     *clock.Clock
	disk      *diskspace.Monitor // nil if the node has no data directory
	stores    *storage.Stores
	member    *cluster.Member
	graph     *store.Store
	router    *router.Router
	cache     *cacheStack
	sink      *changeSink // nil if disabled
	reclaimer *reclaim.Reclaimer
}

func newInstance(cfg Config) *instance {
	return &instance{
		cfg:        cfg,
		memory:     cfg.MemoryBudget(),
		log:        cmp.Or(cfg.Host.Logger, slog.New(slog.DiscardHandler)),
		promotions: new(quorum.State),
	}
}

// successor returns an instance that has the ports, the data directory and the clock of n.
func (n *instance) successor() *instance {
	cfg := n.cfg
	cfg.GRPCAddr = withPortOf(cfg.GRPCAddr, n.server.GRPCAddr())
	cfg.HTTPAddr = withPortOf(cfg.HTTPAddr, n.server.HTTPAddr())
	cfg.RESPAddr = withPortOf(cfg.RESPAddr, n.server.RESPAddr())
	if bound := n.discovery.self.PeerAddr; cfg.PeerAddr != "" && bound != "" {
		cfg.PeerAddr = withPortOf(cfg.PeerAddr, bound)
	}

	next := newInstance(cfg)
	next.dir = n.dir
	next.clock = n.clock // The cluster time must not fall back to a wall clock that may be wrong.
	next.promotions = n.promotions
	next.previous = n.discovery
	next.restartAt = time.Now().Add(restartInterval)
	return next
}

func withPortOf(configured, bound string) string {
	host, _, _ := net.SplitHostPort(configured)
	_, port, _ := net.SplitHostPort(bound)
	return net.JoinHostPort(host, port)
}

// start opens the components. If it fails, only the data directory may remain open.
func (n *instance) start(ctx context.Context, schema *graph.Schema) (err error) {
	if n.files, err = readFileBudget(); err != nil {
		return err
	}
	n.files.fitConnectionLimits(&n.cfg.Config, n.log)

	if n.server, err = server.Listen(n.cfg.Host.listen, n.cfg.Config, n.log); err != nil {
		return err
	}

	n.lifetime, n.cancel = context.WithCancelCause(context.Background())
	if err := n.open(ctx, schema); err != nil {
		return storage.ExplainFullDisk(errors.Join(err, n.abort()), n.cfg.DataDir)
	}

	n.background.Go(n.monitor)
	n.background.Go(n.finishSchemaChanges)
	return nil
}

func (n *instance) finishSchemaChanges() {
	finisher := schemachange.Finisher{Catalog: n.member.Admin(), Shards: n.router, Now: n.clock.Now}
	finisher.Run(n.lifetime, n.graph.Meta(), n.member.LeadsCatalog, n.log)
}

// monitor logs why the node is not ready yet. It fails the node if a listener breaks or the data directory disappears.
func (n *instance) monitor() {
	ready := n.server.Ready()
	firstMap := n.discovery.maps.NewerThan(0)
	ticker := time.NewTicker(10 * time.Second)
	defer ticker.Stop()
	dirCheck := time.NewTicker(time.Second)
	defer dirCheck.Stop()

	for {
		select {
		case <-dirCheck.C:
			if err := n.dir.CheckPresent(); err != nil {
				n.cancel(err)
			}
		case <-firstMap:
			firstMap = nil
			if err := n.dir.SaveJoined(); err != nil {
				n.cancel(err)
			}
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

// onReplicaFault replaces the instance if a replica has failed without damage. The replica cannot continue, because
// its state in memory may be incomplete. The next instance reloads the stored state and replays the log.
func (n *instance) onReplicaFault(_ uint32, err error) {
	if !shard.IsTransient(err) {
		return
	}

	go func() {
		if wait.Sleep(n.lifetime, time.Until(n.restartAt)) == nil {
			n.cancel(fmt.Errorf("%w: %w", errRestart, err))
		}
	}()
}

// abort is like shutdown, but does not wait for slow requests.
func (n *instance) abort() error {
	if err := n.shutdown(time.Second); !errors.Is(err, ErrRequestsAborted) {
		return err
	}
	return nil
}

func (n *instance) shutdown(drainTimeout time.Duration) error {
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
func (n *instance) closeComponents() error {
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

	return errors.Join(errs...)
}
