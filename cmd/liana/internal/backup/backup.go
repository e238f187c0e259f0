package backup

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/kv/backup"
)

// NewCommand returns the command "liana backup".
func NewCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("backup", "Run the backup service, or manage backups by hand",
		newBackupRunCommand(env), newBackupCreateCommand(env), newBackupVerifyCommand(env),
		newBackupListCommand(env), newBackupPruneCommand(env), newBackupRetireCommand(env))
}

// backupInfo is the JSON output of the backup and restore commands.
type backupInfo struct {
	Name        string    `json:"name"`
	StartTime   time.Time `json:"start_time"`
	ClusterID   string    `json:"cluster_id"`
	Shards      int       `json:"shards"`
	Rows        uint64    `json:"rows"`
	Bytes       uint64    `json:"bytes"`        // uncompressed size of the rows
	StoredBytes int64     `json:"stored_bytes"` // includes blocks shared with other backups
	// Verified is true if the backup was verified when it was created.
	Verified bool `json:"verified"`
	// WrittenBytes is the size of the new blocks. Only "backup create" sets it.
	WrittenBytes *int64 `json:"written_bytes,omitempty"`
	// Lists, Edges and Counters are set by a restore and a full verification. Forward and inverse edges
	// count separately.
	Lists    uint64 `json:"lists,omitempty"`
	Edges    uint64 `json:"edges,omitempty"`
	Counters uint64 `json:"counters,omitempty"`
	Error    string `json:"error,omitempty"`
	// RecoverableFrom and RecoverableTo are the first and last time to which the change archive can roll the
	// backup forward, if there are any. Only "backup list" and "backup verify" set them.
	RecoverableFrom time.Time `json:"recoverable_from,omitzero"`
	RecoverableTo   time.Time `json:"recoverable_to,omitzero"`
}

// setRange sets the recoverable range. chain is the result of backup.Repository.ChainAfter.
func (i *backupInfo) setRange(m *backup.Manifest, chain backup.Chain) {
	if chain != nil {
		i.RecoverableFrom = time.UnixMicro(m.Time()).UTC()
		i.RecoverableTo = time.UnixMicro(chain.End()).UTC()
	}
}

func (i *backupInfo) formatRange() string {
	if i.RecoverableTo.IsZero() {
		return "-"
	}
	return i.RecoverableFrom.Format(time.RFC3339Nano) + " to " + i.RecoverableTo.Format(time.RFC3339Nano)
}

func newBackupInfo(m *backup.Manifest) backupInfo {
	i := backupInfo{Name: m.Name, StartTime: m.StartTime, ClusterID: m.ClusterID, Shards: len(m.Shards)}
	i.Rows, i.Bytes, i.StoredBytes = m.Size()
	i.Verified = m.Verified
	return i
}

// printTotals prints the totals that a full verification has counted.
func (i backupInfo) printTotals(w io.Writer) {
	fmt.Fprintf(w, "lists\t%d\nedges\t%d (forward and inverse edges count separately)\n", i.Lists, i.Edges)
	fmt.Fprintf(w, "counters\t%d (all metrics of a vertex count as one)\n", i.Counters)
}

func formatSize(n int64) string {
	switch {
	case n < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	case n < 1<<30:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

func newBackupListCommand(env *cli.Env) *cobra.Command {
	return withLocation(&cobra.Command{
		Use:   "list LOCATION",
		Short: "List backups, and the times to which each of them can be restored",
		Example: `  liana backup list /backup/liana
  liana backup list s3://backups/liana`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			repo, err := openRepository(cmd, env, args[0], backup.ReadOnly)
			if err != nil {
				return err
			}
			defer repo.Close()

			names, err := repo.Names(cmd.Context())
			if err != nil {
				return err
			}
			chains, err := repo.Chains(cmd.Context())
			if err != nil {
				return err
			}

			infos := make([]backupInfo, 0, len(names))
			for _, name := range names {
				m, err := repo.Load(cmd.Context(), name)
				if err := cmd.Context().Err(); err != nil {
					return err
				}
				if err != nil {
					infos = append(infos, backupInfo{Name: name, Error: err.Error()})
					continue
				}

				chain, err := repo.ChainAfter(cmd.Context(), chains, m)
				if err != nil {
					env.Logf("warning: the recoverable range of backup %s is unknown: %v", name, err)
				}

				info := newBackupInfo(m)
				info.setRange(m, chain)
				infos = append(infos, info)
			}

			return env.Out.Value(infos, func(w io.Writer) {
				fmt.Fprintln(w, "BACKUP\tCLUSTER\tSHARDS\tROWS\tSIZE\tVERIFIED\tRECOVERABLE")
				for _, i := range infos {
					if i.Error != "" {
						fmt.Fprintf(w, "%s\tUNREADABLE: %s\n", i.Name, i.Error)
						continue
					}
					fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\t%s\t%s\n", i.Name, i.ClusterID, i.Shards, i.Rows,
						formatSize(i.StoredBytes), cli.YesNo(i.Verified), i.formatRange())
				}
			})
		},
	})
}

func newBackupPruneCommand(env *cli.Env) *cobra.Command {
	var keep int
	var removeClusters []string
	cmd := &cobra.Command{
		Use:   "prune LOCATION --keep N",
		Short: "Delete old backups",
		Long: `Delete all but the newest N backups, and the blocks that only they use. The command also deletes
the blocks that interrupted backups left behind, and the archived changes from before the oldest
remaining backup. The remaining backups keep their recoverable ranges. Nothing is deleted if the
newest backup lacks a block.

If LOCATION has backups of several clusters, the newest N of each cluster are kept. Use
--remove-cluster to delete all backups of a cluster that you no longer need. Without --keep, the
other clusters then keep all of theirs.`,
		Example: `  liana backup prune /backup/liana --keep 14
  liana backup prune s3://backups/liana --keep 14
  liana backup prune s3://backups/liana --remove-cluster CLUSTER_ID`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			action, err := describePrune(cmd, args[0], keep, removeClusters)
			if err != nil {
				return err
			}
			if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
				return err
			}
			repo, err := openRepository(cmd, env, args[0], backup.ReadWrite)
			if err != nil {
				return err
			}
			defer unlockRepository(env, repo)
			p, err := repo.Prune(cmd.Context(), cmp.Or(keep, math.MaxInt), removeClusters...)
			if err != nil {
				return err
			}
			for _, id := range p.OtherClusters {
				env.Logf("kept the backups of cluster %s, which did not write the newest backup; to delete them, "+
					"add --remove-cluster %[1]s", id)
			}
			return env.Out.Value(p, func(w io.Writer) {
				fmt.Fprintf(w, "removed\t%d\nfreed\t%s\n", len(p.Backups), formatSize(p.Bytes))
			})
		},
	}
	cmd.Flags().IntVar(&keep, "keep", 0, "number of most recent backups to keep for each cluster")
	cmd.Flags().StringSliceVar(&removeClusters, "remove-cluster", nil,
		"delete all backups of the cluster with this `ID`, as shown by \"liana backup list\"")
	cmdutil.AddYesFlag(cmd, env)
	return withLocation(cmd)
}

// describePrune validates the flags of "liana backup prune", and returns the action to confirm.
func describePrune(cmd *cobra.Command, location string, keep int, removeClusters []string) (string, error) {
	var targets []string
	switch hasKeep := cmd.Flags().Changed("keep"); {
	case !hasKeep && len(removeClusters) == 0:
		return "", cli.Usagef(`required flag "keep" not set; only --remove-cluster works without it`)
	case !hasKeep:
	case keep < 1:
		return "", cli.Usagef("--keep: want 1 or more, got %d", keep)
	case keep == 1:
		targets = append(targets, "all but the newest backup of each cluster")
	default:
		targets = append(targets, fmt.Sprintf("all but the newest %d backups of each cluster", keep))
	}

	for _, id := range removeClusters {
		targets = append(targets, "all backups of cluster "+id)
	}
	return "delete " + strings.Join(targets, " and ") + " in " + location, nil
}
