package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newRestoreCommand(env *cli.Env) *cobra.Command {
	var scratch string
	var yes, skipSpaceCheck bool
	cmd := &cobra.Command{
		Use:   "restore DIR [BACKUP]",
		Short: "Put the state of a backup in the place of what a cluster has",
		Long: `Put the state of a backup in the place of what the cluster at --addr has: the newest of
a directory, or the one that is named. Nodes, shards and their number stay as they are; the
backup may be of a cluster with other ones.

First the backup is proved, as by 'liana backup verify'. Then its rows are brought to all
shards, which go on serving what they have. At last all shards change over together: while
they do, calls wait or are answered with UNAVAILABLE. A restore that is broken off before
that changes nothing; from there on the cluster ends it by itself.

The restore is rejected if a node with a replica does not have enough free disk space, or does
not respond. The error says how much space each node needs.

What the cluster has is lost, unless it was backed up: --yes says that this is meant.`,
		Example: `  liana restore /backup/liana --yes
  liana restore /backup/liana 2026-12-17T06-01-02.345Z --yes --addr 127.0.0.1:7400`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				return cli.Usagef("a restore replaces all edges and counters of the cluster at %s: say --yes if that is meant", env.Conn.Addr)
			}
			dir, m, err := openBackup(args)
			if err != nil {
				return err
			}
			defer dir.Close()
			a, err := unpackBackup(cmd.Context(), env, dir, m, scratch)
			if err != nil {
				return fmt.Errorf("backup %s cannot be restored, nothing was changed: %w", m.Name, err)
			}
			err = runRestore(cmd.Context(), env, a, m, skipSpaceCheck)
			if err := errors.Join(err, a.close()); err != nil {
				return err
			}
			info := newBackupInfo(m)
			info.Lists, info.Edges, info.Counters = a.report.Lists, a.report.Edges, a.report.Counters
			return env.Out.Value(info, func(w io.Writer) {
				fmt.Fprintf(w, "restored\t%s\nlists\t%d\nedges\t%d\ncounters\t%d\n", info.Name, info.Lists, info.Edges, info.Counters)
			})
		},
	}
	addScratchFlag(cmd, &scratch)
	cmd.Flags().BoolVar(&yes, "yes", false, "replace what the cluster has")
	cmd.Flags().BoolVar(&skipSpaceCheck, "skip-space-check", false, "do not check free disk space; a node that runs out cannot start until its disk is enlarged")
	return cmd
}

const (
	// stageBytes is about the size of a part that is sent, far below what a server takes.
	stageBytes = 1 << 20
	// restorePollInterval is the pause between looks at a restore that is being ended.
	restorePollInterval = 200 * time.Millisecond
	// restoreKeepAliveInterval is how often shards that wait for others are told that the restore goes on:
	// one that hears nothing for ten minutes may give it up.
	restoreKeepAliveInterval = time.Minute
)

// runRestore brings what is in the archive to the cluster, and has that change over.
func runRestore(ctx context.Context, env *cli.Env, a *unpackedBackup, m *backup.Manifest, skipSpaceCheck bool) error {
	client := env.Backup()
	schema, position, err := a.Schema()
	if err != nil {
		return err
	}
	var sizes []uint64
	if !skipSpaceCheck {
		if sizes, err = a.SlotBytes(ctx); err != nil {
			return err
		}
	}
	started, err := client.BeginRestore(ctx, &lianav1.BeginRestoreRequest{Schema: schema, Position: position, Level: m.FeatureLevel, SlotBytes: sizes})
	if err != nil {
		return err
	}
	id := started.GetRestore()
	bar := env.NewProgress("MiB")
	defer bar.Clear()
	s := restoreUploader{client: client, id: id, bar: bar, lastKeepAlive: time.Now()}
	for _, sh := range started.GetShards() {
		if err = s.uploadShard(ctx, a, sh); err != nil {
			break
		}
	}
	if err != nil {
		// Should it not come through, the next restore takes its place.
		_, _ = client.DropRestore(context.WithoutCancel(ctx), &lianav1.DropRestoreRequest{Restore: id})
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if _, err := client.CommitRestore(ctx, &lianav1.CommitRestoreRequest{Restore: id, SlotBytes: sizes}); status.Code(err) == codes.FailedPrecondition {
		return err // it says that nothing was changed
	} else if err != nil {
		return fmt.Errorf("whether the cluster changes over is not known: look at it in a minute: %w", err)
	}
	bar.Clear()
	for {
		state, err := client.GetRestore(ctx, &lianav1.GetRestoreRequest{Restore: id})
		switch {
		case err == nil && state.GetDone():
			return nil
		case err == nil && restoreAborted(state):
			return errors.New("the restore was given up, nothing was changed: a shard was split meanwhile, or another restore was begun")
		case ctx.Err() != nil:
			return errors.New("the cluster changes over by itself; this command does not wait for it any more")
		}
		_ = retry.Sleep(ctx, restorePollInterval) // The next iteration handles cancellation.
	}
}

// restoreAborted reports whether no shard knows the restore any more.
func restoreAborted(state *lianav1.GetRestoreResponse) bool {
	for _, s := range state.GetShards() {
		if s.GetPhase() != graph.RestoreNone.String() {
			return false
		}
	}
	return true
}

// restoreUploader brings rows to shards.
type restoreUploader struct {
	client        lianav1.BackupClient
	id            uint64
	bar           *cli.Progress
	sent          int
	lastKeepAlive time.Time
}

func (s *restoreUploader) uploadShard(ctx context.Context, a *unpackedBackup, sh *lianav1.RestoreShard) error {
	var b backup.Builder
	part := uint64(0)
	send := func(last bool) error {
		req := &lianav1.StageRestoreRequest{Restore: s.id, Shard: sh.GetId(), Part: part, Rows: b.Content, Last: last}
		err := retryTransfer(ctx, func() error {
			_, err := s.client.StageRestore(ctx, req)
			return err
		})
		if time.Since(s.lastKeepAlive) > restoreKeepAliveInterval {
			s.lastKeepAlive = time.Now()
			_, _ = s.client.GetRestore(ctx, &lianav1.GetRestoreRequest{Restore: s.id}) // again in a minute
		}
		s.sent += len(b.Content)
		s.bar.Update(uint64(s.sent>>20), float64(sh.GetFirstSlot())/graph.NumSlots)
		part, b = part+1, backup.Builder{}
		return err
	}
	err := a.Rows(graph.Slot(sh.GetFirstSlot()), graph.Slot(sh.GetLastSlot()), func(key, value []byte) error {
		if b.Add(key, value); len(b.Content) < stageBytes {
			return nil
		}
		return send(false)
	})
	if err == nil {
		err = send(true)
	}
	if err != nil {
		return fmt.Errorf("shard %d: %w", sh.GetId(), err)
	}
	return nil
}
