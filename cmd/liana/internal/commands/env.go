package commands

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// Env is the environment of one command: its standard streams and its connection to the server.
type cli struct {
	Console
	stdin  io.Reader
	stdout io.Writer
	// Out prints the command's result to Stdout.
	out  printer
	Conn Conn
	// StallTimeout is the value of --timeout if the user set it, and otherwise 0. Streaming
	// commands have longer defaults, because one message can take a long time to produce.
	StallTimeout time.Duration
}

// Activity returns a client for the Activity service.
func (e *cli) Activity() lianav1.ActivityClient { return lianav1.NewActivityClient(&e.Conn) }

// Admin returns a client for the Admin service.
func (e *cli) Admin() lianav1.AdminClient { return lianav1.NewAdminClient(&e.Conn) }

// Auth returns a client for the Auth service.
func (e *cli) Auth() lianav1.AuthClient { return lianav1.NewAuthClient(&e.Conn) }

// Backup returns a client for the Backup service.
func (e *cli) Backup() lianav1.BackupClient { return lianav1.NewBackupClient(&e.Conn) }

// Cache returns a client for the Cache service.
func (e *cli) Cache() lianav1.CacheClient { return lianav1.NewCacheClient(&e.Conn) }

// Changes returns a client for the Changes service.
func (e *cli) Changes() lianav1.ChangesClient { return lianav1.NewChangesClient(&e.Conn) }

// Cluster returns a client for the Cluster service.
func (e *cli) Cluster() lianav1.ClusterClient { return lianav1.NewClusterClient(&e.Conn) }

// Counters returns a client for the Counters service.
func (e *cli) Counters() lianav1.CountersClient { return lianav1.NewCountersClient(&e.Conn) }

// Graph returns a client for the Graph service.
func (e *cli) Graph() lianav1.GraphClient { return lianav1.NewGraphClient(&e.Conn) }

// Console writes diagnostics and progress to standard error.
type Console struct {
	stderr       io.Writer
	HideProgress bool
}

// Logf prints one line. It redacts passwords and API keys, because the output may be logged.
func (c Console) complain(format string, args ...any) {
	fmt.Fprintln(c.stderr, auth.Redact(fmt.Sprintf(format, args...)))
}

// IsTerminal reports whether w is a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}
