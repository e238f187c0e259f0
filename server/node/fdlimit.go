package node

import (
	"fmt"
	"log/slog"
	"syscall"

	"github.com/lianadb/liana/server"
)

// reservedFiles is the number of file descriptors set aside for storage, peers and Redis.
const reservedFiles = 5 << 10

// fitConnectionLimits lowers the connection limits to fit the file descriptor limit. Otherwise
// unauthenticated clients could use up all descriptors, which is fatal to the storage engines.
func fitConnectionLimits(cfg *server.Config, log *slog.Logger) error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("read the open file limit: %w", err)
	}
	files := int(min(limit.Cur, 1<<30)) // Go has already raised the soft limit to the hard limit.
	available := files - min(reservedFiles, files/2)
	needed := 2*cfg.Limits.MaxConnections + cfg.RESP.MaxConnections // gRPC, HTTP and RESP
	if needed <= available {
		return nil
	}
	cfg.Limits.MaxConnections = max(1, cfg.Limits.MaxConnections*available/needed)
	cfg.RESP.MaxConnections = max(1, cfg.RESP.MaxConnections*available/needed)
	log.Info("lowered the connection limits to fit the open file limit; to allow more connections, "+
		"raise the file limit with ulimit -n or LimitNOFILE",
		"files", files, "limits.max_connections", cfg.Limits.MaxConnections, "resp.max_connections",
		cfg.RESP.MaxConnections)
	return nil
}
