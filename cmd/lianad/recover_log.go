package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/cluster"
)

func newRecoverLog(h host) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Report a corrupt write-ahead log or raft.db, and with --yes continue without the corrupt part",
		Long: `Check the write-ahead logs and raft.db of a stopped node. With --yes, truncate a corrupt
log at its first unreadable record and rebuild a corrupt raft.db. Truncating the Raft log
can lose acknowledged writes and cannot be undone, so copy the data directory first.

The command is for a node that holds the only replica of its shards. If other replicas
exist, it changes nothing and explains how to rebuild the node from them. If it is
interrupted, run it again.`,
		Example: "  lianad recover log --data-dir /var/lib/liana\n  lianad recover log --data-dir /var/lib/liana --yes",
		Args:    noArguments,
	}
	flags := newFlags(cmd.Flags())
	cmd.Flags().BoolVar(&yes, "yes", false, "repair the node: writes after the corruption may be lost for good")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := flags.load()
		if err != nil {
			return usageError{err}
		}
		n, err := lockStopped(h, cfg, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		return errors.Join(n.recoverLog(yes, cmd.OutOrStdout()), n.close())
	}
	return cmd
}

const restoreRemedy = "start a new cluster with empty data directories and run `liana restore` with the latest backup"

// withRemedy adds the recovery steps to an error that reports a corrupt store. Corruption within
// a single shard is handled elsewhere. last is the last known cluster map.
func withRemedy(err error, dir *datadir.Dir, last *catalog.Map) error {
	if !errors.Is(err, kv.ErrCorruption) {
		return err
	}
	const unusable = "the data of this node cannot be used any more: "
	id, remedy := dir.Identity().NodeID, unusable+restoreRemedy
	if peers := rebuildSources(last, id); len(peers) > 0 {
		remedy = fmt.Sprintf(unusable+"to rebuild it from the other nodes, move %s away, start the node again with `--join %s` "+
			"and without --shards, then run `liana cluster remove-node %s`", dir.Path(), strings.Join(peers, ","), id)
	} else if logRecoverable(err) && !sharesShards(last, id) {
		remedy = fmt.Sprintf("no other replica is known: run `lianad recover log --data-dir %s` to see what can be recovered", word(dir.Path()))
	}
	return fmt.Errorf("%w; %s (docs/operations.md, \"A corrupt log or raft.db\")", err, remedy)
}

// rebuildSources returns the addresses of a few nodes through which node can join again. It
// returns none if node holds the only replica of any shard.
func rebuildSources(m *catalog.Map, node string) (addrs []string) {
	const limit = 3
	for _, s := range append([]catalog.Shard{m.Catalog}, m.Shards...) {
		if s.ReplicaIndex(node) >= 0 && len(s.Replicas) == 1 {
			return nil
		}
	}
	for _, n := range m.Nodes {
		if n.ID != node && n.State == catalog.Active && len(addrs) < limit {
			addrs = append(addrs, n.PeerAddr)
		}
	}
	return addrs
}

// sharesShards reports whether a shard on node has a replica on another node.
func sharesShards(m *catalog.Map, node string) bool {
	shared := func(s catalog.Shard) bool {
		return s.ReplicaIndex(node) >= 0 && len(s.Replicas) > 1 || s.Moving.Adds(node)
	}
	return shared(m.Catalog) || slices.ContainsFunc(m.Shards, shared)
}

// logRecoverable reports whether `lianad recover log` can repair err.
func logRecoverable(err error) bool {
	var wal *pebblekv.CorruptWALError
	return errors.As(err, &wal) || errors.Is(err, shard.ErrStableCorrupt) || errors.Is(err, errLogRecoveryUnfinished)
}

var errLogRecoveryUnfinished = errors.New("`lianad recover log` did not finish")

// logRecoveryMarker is the path of a file that exists while a recovery runs. A truncated log
// looks intact, but the node must not start before its shards know about the loss.
func logRecoveryMarker(dir *datadir.Dir) string { return filepath.Join(dir.Path(), "RECOVERING") }

func checkLogRecoveryFinished(dir *datadir.Dir) error {
	switch _, err := os.Stat(logRecoveryMarker(dir)); {
	case err == nil:
		return kv.Corruptionf("%w", errLogRecoveryUnfinished)
	case !errors.Is(err, os.ErrNotExist):
		return err
	}
	return nil
}

func (s *stopped) recoverLog(yes bool, w io.Writer) error {
	var problems []error
	for _, check := range []struct {
		err    error
		action string
	}{
		{pebblekv.Verify(s.dir.LogPath()), "truncate it; acknowledged writes after that offset may be lost"},
		{pebblekv.Verify(s.dir.StatePath()), "truncate it; the writes after that offset are replayed from the Raft log"},
		{shard.VerifyStable(s.dir.StablePath()), "rebuild it from the Raft log; it holds no user data"},
		{checkLogRecoveryFinished(s.dir), "finish it"},
	} {
		if check.err == nil {
			continue
		}
		if !logRecoverable(check.err) || sharesShards(s.last, s.dir.Identity().NodeID) {
			return withRemedy(check.err, s.dir, s.last)
		}
		fmt.Fprintf(w, "%v\n  repair: %s\n", check.err, check.action)
		problems = append(problems, check.err)
	}
	switch {
	case len(problems) == 0:
		fmt.Fprintln(w, "The newest write-ahead logs and raft.db are intact. Nothing was changed.")
		return nil
	case !yes:
		fmt.Fprintln(w, "Nothing was changed. Copy the data directory, then run this command again with --yes.")
		return nil
	}
	if err := s.repairLog(problems); err != nil {
		return fmt.Errorf("%w; if running this command again does not help, %s", err, restoreRemedy)
	}
	fmt.Fprintln(w, "Done. Start the node and run `liana check --repair`. If it uses a Redis cache, empty that too.")
	return nil
}

func (s *stopped) repairLog(problems []error) error {
	dir, err := os.Open(s.dir.Path())
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := errors.Join(os.WriteFile(logRecoveryMarker(s.dir), nil, 0o600), dir.Sync()); err != nil {
		return err
	}
	for _, problem := range problems {
		if wal, ok := errors.AsType[*pebblekv.CorruptWALError](problem); ok {
			if err := pebblekv.TruncateWAL(wal); err != nil {
				return err
			}
		}
	}
	if err := s.openStores(); err != nil {
		return err
	}
	if errors.Is(errors.Join(problems...), shard.ErrStableCorrupt) {
		if err := shard.ResetStable(s.dir.StablePath(), s.state); err != nil {
			return err
		}
	}
	if err := s.openReplicas(); err != nil {
		return err
	}
	if err := s.recoverReplicaLogs(); err != nil {
		return err
	}
	return errors.Join(os.Remove(logRecoveryMarker(s.dir)), dir.Sync())
}

// recoverReplicaLogs keeps the replicas from reusing positions and map versions that clients,
// caches and other nodes have already seen.
func (s *stopped) recoverReplicaLogs() error {
	have, err := s.shards.Replicas()
	if err != nil {
		return err
	}
	for _, sh := range append([]catalog.Shard{s.last.Catalog}, s.last.Shards...) {
		if sh.ReplicaIndex(s.shards.ID()) >= 0 && !slices.Contains(have, sh.ID) {
			return fmt.Errorf("the record that created shard %d on this node was lost", sh.ID)
		}
	}
	fastForward, err := catalog.EncodeCommand(catalog.AnyVersion, catalog.FastForward{Map: s.last})
	if err != nil {
		return err
	}
	for _, id := range have {
		commands := [][]byte{graph.RecoverCommand()}
		switch {
		case id == catalog.CatalogShard:
			commands = [][]byte{fastForward}
		case s.last.Version > 0:
			commands = append(commands, graph.RecoverOwners(cluster.ShardDescriptors(s.last)))
		}
		if err := s.shards.RecoverLog(id, commands); err != nil {
			return err
		}
	}
	return nil
}
