package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newBackupCommand(env *cli.Env) *cobra.Command {
	return newGroup("backup", "Make, prove, list and prune backups of a cluster",
		newBackupCreateCommand(env), newBackupVerifyCommand(env), newBackupListCommand(env), newBackupPruneCommand(env))
}

// backupInfo is a backup as commands tell it.
type backupInfo struct {
	Name        string    `json:"name"`
	StartTime   time.Time `json:"began"`
	ClusterID   string    `json:"cluster_id"`
	Shards      int       `json:"shards"`
	Rows        uint64    `json:"rows"`
	Bytes       uint64    `json:"bytes"`  // of rows
	StoredBytes int64     `json:"stored"` // bytes on disk, with blocks that others share
	// Of create: what was written that was not there yet.
	WrittenBytes *int64 `json:"added,omitempty"`
	// Of verify.
	Lists    uint64 `json:"lists,omitempty"`
	Edges    uint64 `json:"edges,omitempty"`
	Counters uint64 `json:"counters,omitempty"`
	Error    string `json:"damage,omitempty"`
}

func newBackupInfo(m *backup.Manifest) backupInfo {
	i := backupInfo{Name: m.Name, StartTime: m.StartTime, ClusterID: m.ClusterID, Shards: len(m.Shards)}
	i.Rows, i.Bytes, i.StoredBytes = m.Size()
	return i
}

func newBackupCreateCommand(env *cli.Env) *cobra.Command {
	var rateMiB int
	var full bool
	cmd := &cobra.Command{
		Use:   "create DIR",
		Short: "Back up the whole cluster into a directory, while it serves",
		Long: `Back up the whole cluster into a directory of this machine, while it serves.

The backup stands at one point of all shards: it has every write that was acknowledged
before it began, and both ends of every edge. Only what is not in the directory yet, from
earlier backups, is sent and written. A backup that is broken off leaves none behind.`,
		Example: `  liana backup create /backup/liana
  liana backup create /backup/liana --rate 20 -o json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if rateMiB < 0 {
				return cli.Usagef("--rate: want 0 or more, got %d", rateMiB)
			}
			dir, err := backup.Create(args[0])
			if err != nil {
				return err
			}
			defer dir.Close()
			s := backupWriter{client: env.Backup(), dir: dir, throttle: load.NewThrottle(rateMiB << 20),
				known: map[string]backup.Block{}, bar: env.NewProgress("MiB")}
			if !full {
				s.loadKnownBlocks()
			}
			m, err := s.run(cmd.Context())
			s.bar.Clear()
			if err != nil {
				return fmt.Errorf("no backup was made: %w", err)
			}
			info := newBackupInfo(m)
			info.WrittenBytes = &s.bytesWritten
			return env.Out.Value(info, func(w io.Writer) {
				fmt.Fprintf(w, "backup\t%s\nshards\t%d\nrows\t%d\nsize\t%s\nwritten\t%s\n", info.Name, info.Shards, info.Rows, formatSize(info.StoredBytes), formatSize(s.bytesWritten))
			})
		},
	}
	cmd.Flags().IntVar(&rateMiB, "rate", 100, "read at most so many MiB a second; 0: as fast as it goes")
	cmd.Flags().BoolVar(&full, "full", false, "read everything anew, and replace blocks that are damaged")
	return cmd
}

// formatSize writes a number of bytes for people.
func formatSize(n int64) string {
	switch {
	case n < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	case n < 1<<30:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// backupWriter is one run of `backup create`.
type backupWriter struct {
	client   lianav1.BackupClient
	dir      *backup.Dir
	throttle load.Throttle // in bytes
	bar      *cli.Progress
	known    map[string]backup.Block // of the backup before, by shard and the key that they follow

	bytesRead    int   // bytes of rows
	slotsDone    int   // of shards that are done
	bytesWritten int64 // bytes written
}

func blockKey(shard uint32, after []byte) string { return fmt.Sprintf("%d/%s", shard, after) }

// loadKnownBlocks looks which blocks there are. One backup that cannot be read costs only time.
func (s *backupWriter) loadKnownBlocks() {
	names, err := s.dir.Names()
	if err != nil || len(names) == 0 {
		return
	}
	m, err := s.dir.Load(names[len(names)-1])
	if err != nil {
		return
	}
	for _, sh := range m.Shards {
		var after []byte
		for _, b := range sh.Blocks {
			if s.dir.Has(&b) {
				s.known[blockKey(sh.ID, after)] = b
			}
			after = b.LastKey
		}
	}
}

// keepAliveInterval is the pause between calls that keep the state of the cluster for the backup.
const keepAliveInterval = 15 * time.Second

func (s *backupWriter) run(ctx context.Context) (*backup.Manifest, error) {
	now := time.Now()
	m := &backup.Manifest{Name: backup.NameAt(now), StartTime: now.UTC()}
	start, err := s.client.BeginBackup(ctx, &lianav1.BeginBackupRequest{})
	if err != nil {
		return nil, err
	}
	m.ClusterID, m.FeatureLevel = start.GetClusterId(), start.GetLevel()
	keepAliveCtx, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for keepAliveCtx.Err() == nil {
			_, _ = s.client.KeepBackup(keepAliveCtx, &lianav1.KeepBackupRequest{Backup: start.GetBackup()}) // the next one may come through
			_ = retry.Sleep(keepAliveCtx, keepAliveInterval)
		}
	}()
	defer func() {
		stop()
		<-stopped
		_, _ = s.client.KeepBackup(context.WithoutCancel(ctx), &lianav1.KeepBackupRequest{Backup: start.GetBackup(), Done: true})
	}()
	for _, sh := range start.GetShards() {
		blocks, err := s.copyShard(ctx, start.GetBackup(), sh)
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", sh.GetId(), err)
		}
		m.Shards = append(m.Shards, backup.Shard{
			ID: sh.GetId(), FirstSlot: uint16(sh.GetFirstSlot()), LastSlot: uint16(sh.GetLastSlot()),
			Position: sh.GetPosition(), Time: sh.GetTime(), Blocks: blocks,
		})
		s.slotsDone += int(sh.GetLastSlot()-sh.GetFirstSlot()) + 1
	}
	return m, s.dir.Commit(m)
}

// retryTransfer runs a call that transfers one block, and retries temporary errors a few times.
func retryTransfer(ctx context.Context, call func() error) error {
	return retry.Policy{Retryable: load.IsRetryable, MaxAttempts: 5}.Do(ctx, call)
}

func (s *backupWriter) copyShard(ctx context.Context, backupID uint64, sh *lianav1.BackupShard) (blocks []backup.Block, err error) {
	var after []byte
	for {
		known, isKnown := s.known[blockKey(sh.GetId(), after)]
		req := &lianav1.ReadBackupRequest{Backup: backupID, Shard: sh.GetId(), Node: sh.GetNode(), After: after}
		if isKnown {
			req.KnownChecksum = known.Digest[:]
		}
		var resp *lianav1.ReadBackupResponse
		err = retryTransfer(ctx, func() (err error) {
			resp, err = s.client.ReadBackup(ctx, req)
			return err
		})
		if err != nil || resp.GetRows() == 0 {
			return blocks, err
		}
		b := known
		if len(resp.GetContent()) > 0 {
			if b, err = s.storeBlock(resp); err != nil {
				return nil, err
			}
		} else if !isKnown || string(resp.GetChecksum()) != string(known.Digest[:]) {
			return nil, errors.New("the server left out a block that is not here")
		}
		blocks, after = append(blocks, b), b.LastKey
		s.updateProgress(sh, int(resp.GetBytes()), after)
		if err := s.throttle.Wait(ctx, int(resp.GetBytes())); err != nil {
			return nil, err
		}
	}
}

// storeBlock stores a block that is not here yet.
func (s *backupWriter) storeBlock(resp *lianav1.ReadBackupResponse) (backup.Block, error) {
	content := resp.GetContent()
	b := backup.Block{Digest: backup.DigestOf(content), Rows: int(resp.GetRows()), Bytes: len(content), LastKey: resp.GetLast()}
	if string(b.Digest[:]) != string(resp.GetChecksum()) {
		return b, errors.New("a block was altered on its way")
	}
	stored, added, err := s.dir.Put(content)
	if added {
		s.bytesWritten += stored
	}
	b.StoredBytes = stored
	return b, err
}

// updateProgress shows progress, and rests where reading goes faster than it may.
func (s *backupWriter) updateProgress(sh *lianav1.BackupShard, n int, lastKey []byte) {
	s.bytesRead += n
	done := s.slotsDone
	if slot := int(lastKey[0])<<8 | int(lastKey[1]); slot <= int(sh.GetLastSlot()) { // else the shard's own rows, behind its data
		done += slot - int(sh.GetFirstSlot())
	}
	s.bar.Update(uint64(s.bytesRead>>20), float64(done)/graph.NumSlots)
}

func newBackupListCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "list DIR",
		Short:   "List the backups in a directory",
		Example: `  liana backup list /backup/liana`,
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			dir, err := backup.Open(args[0], backup.ReadOnly)
			if err != nil {
				return err
			}
			defer dir.Close()
			names, err := dir.Names()
			if err != nil {
				return err
			}
			infos := make([]backupInfo, 0, len(names))
			for _, name := range names {
				m, err := dir.Load(name)
				if err != nil {
					infos = append(infos, backupInfo{Name: name, Error: err.Error()})
					continue
				}
				infos = append(infos, newBackupInfo(m))
			}
			return env.Out.Value(infos, func(w io.Writer) {
				fmt.Fprintln(w, "BACKUP\tCLUSTER\tSHARDS\tROWS\tSIZE")
				for _, i := range infos {
					if i.Error != "" {
						fmt.Fprintf(w, "%s\tDAMAGED: %s\n", i.Name, i.Error)
						continue
					}
					fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\n", i.Name, i.ClusterID, i.Shards, i.Rows, formatSize(i.StoredBytes))
				}
			})
		},
	}
}

func newBackupPruneCommand(env *cli.Env) *cobra.Command {
	var keep int
	cmd := &cobra.Command{
		Use:   "prune DIR --keep N",
		Short: "Remove all backups of a directory but the newest",
		Long: `Remove all backups of a directory but the newest, and what no backup that stays
needs. Any backup can go: none depends on another.`,
		Example: `  liana backup prune /backup/liana --keep 14`,
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if keep < 1 {
				return cli.Usagef("--keep: want 1 or more, got %d", keep)
			}
			dir, err := backup.Open(args[0], backup.ReadWrite)
			if err != nil {
				return err
			}
			defer dir.Close()
			p, err := dir.Prune(keep)
			if err != nil {
				return err
			}
			return env.Out.Value(p, func(w io.Writer) {
				fmt.Fprintf(w, "removed\t%d\nfreed\t%s\n", len(p.Backups), formatSize(p.Bytes))
			})
		},
	}
	cmd.Flags().IntVar(&keep, "keep", 0, "how many of the newest backups stay")
	_ = cmd.MarkFlagRequired("keep")
	return cmd
}
