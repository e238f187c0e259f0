package node

import (
	"fmt"
	"log/slog"
	"syscall"

	"github.com/lianadb/liana/server"
)

const (
	// maxOpenTables limits the memory of the state store's open tables. It is enough for 500 GB of the smallest
	// tables, which a bulk load creates.
	maxOpenTables = 128 << 10
	// reservedFiles is the number of file descriptors set aside for the Raft logs, peers and Redis.
	reservedFiles = 3 << 10
)

// fileBudget divides the file descriptors that the process may open.
type fileBudget struct{ total, tables, connections int }

func readFileBudget() (fileBudget, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fileBudget{}, fmt.Errorf("read the open file limit: %w", err)
	}
	return newFileBudget(int(min(limit.Cur, 1<<30))), nil // Go has already raised the soft limit to the hard limit.
}

// newFileBudget gives up to half of the descriptors to tables, because a read of a closed table must reopen it.
func newFileBudget(total int) fileBudget {
	tables := min(total/2, maxOpenTables)
	return fileBudget{total: total, tables: tables, connections: total - tables - min(reservedFiles, total/8)}
}

// fitConnectionLimits lowers the connection limits to fit the budget. Otherwise unauthenticated
// clients could use up all descriptors, which is fatal to the storage engines.
func (b fileBudget) fitConnectionLimits(cfg *server.Config, log *slog.Logger) {
	needed := 2*cfg.Limits.MaxConnections + cfg.RESP.MaxConnections // gRPC, HTTP and RESP
	if needed <= b.connections {
		return
	}
	cfg.Limits.MaxConnections = max(1, cfg.Limits.MaxConnections*b.connections/needed)
	cfg.RESP.MaxConnections = max(1, cfg.RESP.MaxConnections*b.connections/needed)
	log.Info("lowered the connection limits to fit the open file limit; to allow more connections, "+
		"raise the file limit with ulimit -n or LimitNOFILE",
		"files", b.total, "limits.max_connections", cfg.Limits.MaxConnections, "resp.max_connections",
		cfg.RESP.MaxConnections)
}
