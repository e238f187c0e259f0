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
		Short: "Repair a stopped node after quorum loss or data corruption",
		Long: `Repair the data directory of a stopped node. These commands are a last resort and can
lose acknowledged writes. See docs/recovery.md for the procedures.

If a majority of a shard's replicas is permanently lost, run "liana cluster promote". Only if the
surviving nodes cannot run, use "report" and then "apply" on each. If a lost node returns,
run "changes". If the only replica of a shard is corrupt, run "log" or "lists".`,
		Args: noArguments,
		RunE: showHelp,
	}
	report := withDataDir(host, &cobra.Command{
		Use:     "report",
		Short:   "Print the state of this node's replicas as JSON",
		Example: "  lianad recover report --data-dir /var/lib/liana > node1.json",
		Args:    noArguments,
	}, (*recovery.Dir).WriteReport)
	cmd.AddCommand(report, newRecoverApplyCommand(host), newRecoverChangesCommand(host), newRecoverListsCommand(host),
		newRecoverLogCommand(host))
	return cmd
}

// withDataDir makes cmd lock the configured data directory and call action on it.
func withDataDir(host node.Host, cmd *cobra.Command, action func(*recovery.Dir) error) *cobra.Command {
	return withConfig(cmd, func(cfg node.Config) error {
		cfg.LogLevel = "warn"
		cfg.Host = processHost(host, node.NewLogger(cfg, cmd.ErrOrStderr()))
		dir, err := recovery.Open(cfg, cmd.OutOrStdout())
		if err != nil {
			return err
		}
		return errors.Join(action(dir), dir.Close())
	})
}

func newRecoverApplyCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply [REPORT...]",
		Short: "Recover shards that have permanently lost their quorum",
		Long: `Print a recovery plan and, with --yes, apply it to this node. For each shard without a
majority, the newest surviving replica becomes the only voter. Writes that reached only the
lost nodes are gone. The survivors enter a new epoch, and a lost node that meets them stops.

Run the command on every surviving node with the same reports, one from each survivor. A single
survivor needs no report. It is safe to run the command again with the same reports.`,
		Example: `  lianad recover apply --data-dir /var/lib/liana node1.json node4.json
  lianad recover apply --data-dir /var/lib/liana --yes node1.json node4.json`,
	}
	yes := cmd.Flags().Bool("yes", false, "apply the plan; this cannot be undone")
	return withDataDir(host, cmd, func(dir *recovery.Dir) error {
		return dir.RecoverQuorum(cmd.Context(), cmd.Flags().Args(), *yes)
	})
}

func newRecoverChangesCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "changes [REPORT...]",
		Short: "Print the changes that the cluster lost when it continued without this node",
		Long: `Print the changes of a stopped node that the promoted cluster lacks, as one JSON event per
line in the format of the sink. The last ones may never have been acknowledged. The command
changes no data, and exits with code 1 if its output is incomplete.

It asks the promoted nodes where each shard continued, so it must reach their peer ports. After
"lianad recover apply", pass the same reports instead.`,
		Example: "  lianad recover changes --data-dir /var/lib/liana > lost.jsonl",
	}
	return withDataDir(host, cmd, func(dir *recovery.Dir) error {
		return dir.WriteLostChanges(cmd.Context(), cmd.Flags().Args())
	})
}

func newRecoverListsCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lists",
		Short: "Rebuild corrupt edge lists from the second copy of each edge",
		Long: `Find unreadable edge lists and, with --yes, rebuild them from the other copy of each
edge. The corrupt rows are saved to a file in the data directory.

The command is for a node that holds the only replica of every shard. A replicated cluster
rebuilds corrupt replicas automatically. If the command is interrupted, run it again.`,
		Example: "  lianad recover lists --data-dir /var/lib/liana\n" +
			"  lianad recover lists --data-dir /var/lib/liana --yes",
		Args: noArguments,
	}
	yes := cmd.Flags().Bool("yes", false,
		"rebuild the lists; an edge is permanently lost if its other copy is also unreadable")
	return withDataDir(host, cmd, func(dir *recovery.Dir) error { return dir.RecoverLists(cmd.Context(), *yes) })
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
