package backup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// loadOwnBackups returns the readable backups of the cluster at --addr, newest first. It fails if there are none.
// It omits the backups of other epochs. Their archive may reach the present, but lacks the cluster's latest changes.
func loadOwnBackups(ctx context.Context, env *cli.Env, repo *backup.Repository) ([]*backup.Manifest, error) {
	status, err := env.Admin().GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err != nil {
		return nil, err
	}
	own, err := archiver.LoadBackups(ctx, repo, status.GetClusterId(), func(name string, err error) {
		env.Logf("warning: ignoring backup %s: %v", name, err)
	})
	if err != nil {
		return nil, err
	}
	if own == nil {
		return nil, fmt.Errorf("the location has no backup of cluster %s at %s; check LOCATION and --addr; "+
			"if the cluster was restored, undo cannot reach a mistake from before the restore",
			status.GetClusterId(), env.Conn.Addr)
	}

	live, err := fetchEpoch(ctx, env)
	if err != nil {
		return nil, err
	}
	own = slices.DeleteFunc(own, func(m *backup.Manifest) bool { return m.Epoch != live })
	if len(own) == 0 {
		return nil, fmt.Errorf("the location has no backup of epoch %v, which the cluster at %s is in, so nothing was "+
			"changed; undo cannot reach across a recovery from a lost quorum", live, env.Conn.Addr)
	}

	slices.Reverse(own)
	return own, nil
}

// fetchEpoch returns the epoch of the cluster at --addr. It reads only the first response, which has no changes.
func fetchEpoch(ctx context.Context, env *cli.Env) (epoch.Epoch, error) {
	const timeout = time.Minute
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	stream, err := env.Backup().ReadChangeLogs(ctx, new(toolsv1.ReadChangeLogsRequest))
	if err != nil {
		return epoch.Epoch{}, err
	}
	resp, err := stream.Recv()
	if err != nil {
		return epoch.Epoch{}, err
	}
	return epoch.Parse(resp.GetEpoch())
}
