package command

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/node/recovery"
)

func newRecoverCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Repair the log of a stopped node, or print its lost changes",
		Long: `Work on the data directory of a stopped node. See docs/recovery.md for the procedures.

If a majority of a shard's replicas is permanently lost, run "liana cluster promote" instead. If a
lost node returns afterward, run "changes". If the only replica of a shard has a corrupt log, run
"log". If it has other damage that "liana check --repair" cannot fix, restore a backup.`,
		Args: noArguments,
		RunE: showHelp,
	}
	cmd.AddCommand(newRecoverChangesCommand(host), newRecoverLogCommand(host))
	return cmd
}

// withDataDir makes cmd lock the configured data directory and call action on it.
func withDataDir(host node.Host, cmd *cobra.Command, action func(*recovery.Dir) error) *cobra.Command {
	// These commands do not listen, so the image's listen host must not make them ask for --insecure.
	return withConfig(cmd, node.DefaultConfig(), func(cfg node.Config) error {
		cfg.LogLevel = "warn"
		cfg.Host = processHost(host, node.NewLogger(cfg, cmd.ErrOrStderr()))
		dir, err := recovery.Open(cfg, cmd.OutOrStdout())
		if err != nil {
			return err
		}
		return errors.Join(action(dir), dir.Close())
	})
}

func newRecoverChangesCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "changes",
		Short: "Print the changes that the cluster lost when it continued without this node",
		Long: `Print the changes of a stopped node that the promoted cluster lacks, as one JSON event per
line in the format of the sink. The last ones may never have been acknowledged. Events of the
kind JOB_LOST follow, and name the deletes, hides, unhides and clears to repeat. The command
changes no data, and exits with code 1 if its output is incomplete.

It asks the promoted nodes where each shard continued, so it must reach their peer ports.`,
		Example: "  lianad recover changes --data-dir /var/lib/liana > lost.jsonl",
		Args:    noArguments,
	}
	return withDataDir(host, cmd, func(dir *recovery.Dir) error { return dir.WriteLostChanges(cmd.Context()) })
}

func newRecoverLogCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Repair a corrupt write-ahead log or raft.db",
		Long: `Check the write-ahead logs and raft.db of a stopped node. With --yes, truncate a corrupt
log at its first unreadable record and rebuild a corrupt raft.db. Truncating the Raft log
can lose acknowledged writes and cannot be undone, so copy the data directory first.

The command is for a node that holds the only replica of its shards. If other replicas
exist, it changes nothing and explains how to rebuild the node from them. If it is
interrupted, run it again.`,
		Example: "  lianad recover log --data-dir /var/lib/liana\n  lianad recover log --data-dir /var/lib/liana --yes",
		Args:    noArguments,
	}
	yes := cmd.Flags().Bool("yes", false,
		"repair the node; writes stored after the first corrupt record in the log may be permanently lost")
	return withDataDir(host, cmd, func(dir *recovery.Dir) error { return dir.RecoverLog(*yes) })
}
