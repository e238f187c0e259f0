// Package cli is the runtime of the liana commands: the server connection, argument parsing, and
// the formatting of results, progress and errors. It does not define commands or flags.
package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// Env is the environment of one command: its standard streams and its connection to the server.
type Env struct {
	Console
	Stdin  io.Reader
	Stdout io.Writer
	// Out prints the command's result to Stdout.
	Out  Printer
	Conn Conn
	// StallTimeout limits the wait for each message of a stream. It is the value of --timeout, or 0
	// if the user did not set the flag. Streaming commands then use their own, longer defaults,
	// because the server can take a long time to produce one message.
	StallTimeout time.Duration
	// Yes is the value of --yes, which confirms a destructive command in advance.
	Yes bool

	history *History
}

// UseBulkMode configures the connection for a long transfer. It raises the default timeout so that
// retries can outlast a server restart, and it reports the first retry, because the command would
// otherwise seem to hang. It must be called before the connection is used.
func (env *Env) UseBulkMode() {
	env.Conn.Timeout = cmp.Or(env.StallTimeout, time.Minute)

	var first sync.Once
	env.Conn.OnRetry = func(cause error) {
		first.Do(func() { env.Logf("retrying: %s", status.Convert(cause).Message()) })
	}
}

// FetchSchema returns the schema of the cluster.
func (env *Env) FetchSchema(ctx context.Context) (*graph.Schema, error) {
	return FetchSchema(ctx, env.Admin())
}

// History returns the History that all steps of the command share.
func (env *Env) History() *History {
	if env.history == nil {
		env.history = &History{Changes: env.Changes(), Timeout: env.Conn.Timeout}
	}
	return env.history
}

// Activity returns a client for the Activity service.
func (env *Env) Activity() toolsv1.ActivityClient { return toolsv1.NewActivityClient(&env.Conn) }

// Admin returns a client for the Admin service.
func (env *Env) Admin() lianav1.AdminClient { return lianav1.NewAdminClient(&env.Conn) }

// Auth returns a client for the Auth service.
func (env *Env) Auth() lianav1.AuthClient { return lianav1.NewAuthClient(&env.Conn) }

// Backup returns a client for the Backup service.
func (env *Env) Backup() toolsv1.BackupClient { return toolsv1.NewBackupClient(&env.Conn) }

// Uploads returns a client for the Uploads service.
func (env *Env) Uploads() toolsv1.UploadsClient { return toolsv1.NewUploadsClient(&env.Conn) }

// Cache returns a client for the Cache service.
func (env *Env) Cache() lianav1.CacheClient { return lianav1.NewCacheClient(&env.Conn) }

// Changes returns a client for the Changes service.
func (env *Env) Changes() lianav1.ChangesClient { return lianav1.NewChangesClient(&env.Conn) }

// Sink returns a client for the Sink service.
func (env *Env) Sink() lianav1.SinkClient { return lianav1.NewSinkClient(&env.Conn) }

// Cluster returns a client for the Cluster service.
func (env *Env) Cluster() lianav1.ClusterClient { return lianav1.NewClusterClient(&env.Conn) }

// Counters returns a client for the Counters service.
func (env *Env) Counters() lianav1.CountersClient { return lianav1.NewCountersClient(&env.Conn) }

// Graph returns a client for the Graph service.
func (env *Env) Graph() lianav1.GraphClient { return lianav1.NewGraphClient(&env.Conn) }

// Console writes diagnostics and progress to standard error.
type Console struct {
	Stderr       io.Writer
	HideProgress bool
}

// Logf prints one line. It redacts passwords and API keys, because the output may be logged. It escapes
// unprintable characters, because a message may repeat the text of a user.
func (c Console) Logf(format string, args ...any) {
	fmt.Fprintln(c.Stderr, EscapeUnprintable(auth.Redact(fmt.Sprintf(format, args...))))
}

// LogWait prints the reason that a command is waiting.
func (c Console) LogWait(reason string) { c.Logf("waiting: %s", reason) }
