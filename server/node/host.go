package node

import (
	"log/slog"
	"net"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/node/internal/storage"
	"github.com/lianadb/liana/server/peer"
)

// Host holds settings that only the embedding Go program can set. They are absent from the configuration
// file, so that fault injection cannot be enabled in production. The zero value is valid.
type Host struct {
	// Version is reported to clients and peers.
	Version string
	// Logger receives the node's log; nil discards it. The node logs every occurrence of a
	// failure, so the logger should be rate limited. See NewLogger.
	Logger *slog.Logger
	// OnFatal is called when a storage engine cannot continue. It runs with the engine's locks held
	// and should exit the process. The engine panics if OnFatal is nil or if the call returns.
	OnFatal func(error)
	// OnEmpty is called during Start if the node has no data and finds no cluster to join. The node then waits for
	// one, and accepts Cluster.InitCluster at the given addresses.
	OnEmpty func(Info)

	// The remaining fields override defaults in tests.

	Clock        clock.Source
	FS           pebblekv.FS
	Listen       server.ListenFunc
	Dial         peer.DialFunc // connects to peers and to Redis
	DialKafka    peer.DialFunc
	DiskFree     func(dir string) (bytes uint64, err error)
	Lists        edgelist.Options                           // page sizes of edge lists
	CacheBytes   int64                                      // replaces the page cache's share of the memory
	StringIDHash func(t graph.VertexType, id string) uint64 // forces hash collisions
	// WrapRemote intercepts deliveries to other nodes. A network fault rarely reorders them, because they
	// share a connection.
	WrapRemote func(replica.Remote) replica.Remote
	// WrapEngine intercepts the calls to the storage engines. Unlike FS, it can delay them on a fake clock,
	// because it runs outside the locks of the engines.
	WrapEngine func(Engine) Engine
}

// Engine is a storage engine of a node.
type Engine = storage.Engine

func (h Host) remote(r replica.Remote) replica.Remote {
	if h.WrapRemote == nil {
		return r
	}
	return h.WrapRemote(r)
}

// clock returns the wall clock and the monotonic clock of the machine.
func (h Host) clock() clock.Source {
	if h.Clock == nil {
		return clock.System()
	}
	return h.Clock
}

func (h Host) listen(network, addr string) (net.Listener, error) {
	if h.Listen == nil {
		return net.Listen(network, addr)
	}
	return h.Listen(network, addr)
}
