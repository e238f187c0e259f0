package datasource

import (
	"context"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Target is the Liana cluster to import into or to verify. Its clients must retry each unary
// call and apply a deadline to it.
type Target struct {
	Graph    lianav1.GraphClient
	Counters lianav1.CountersClient
	Admin    lianav1.AdminClient
	Uploads  toolsv1.UploadsClient
	Backup   toolsv1.BackupClient
	Changes  lianav1.ChangesClient
	Sink     lianav1.SinkClient
	History  *cli.History
	// Addr is the server address. It appears in commands that are suggested to the user.
	Addr string
	// StallTimeout limits the wait for each message of a stream. Zero selects a default.
	StallTimeout time.Duration
	// Guard, if not nil, returns an error once the source may no longer change the cluster.
	Guard func(context.Context) error
}

// NewTarget returns the cluster of env, and configures its connection for a long transfer.
func NewTarget(env *cli.Env) Target {
	env.UseBulkMode()
	return Target{
		Graph:        env.Graph(),
		Counters:     env.Counters(),
		Admin:        env.Admin(),
		Addr:         env.Conn.Addr,
		Uploads:      env.Uploads(),
		Backup:       env.Backup(),
		Changes:      env.Changes(),
		Sink:         env.Sink(),
		History:      env.History(),
		StallTimeout: env.StallTimeout,
	}
}

// ExportReader returns a reader for all edges and counters of the cluster. It shows its progress on console.
func (t Target) ExportReader(console cli.Console) export.Reader {
	return export.Reader{Admin: t.Admin, Graph: t.Graph, StallTimeout: t.StallTimeout, Console: console}
}

// CheckCutover calls Guard, if there is one.
func (t Target) CheckCutover(ctx context.Context) error {
	if t.Guard == nil {
		return nil
	}
	return t.Guard(ctx)
}
