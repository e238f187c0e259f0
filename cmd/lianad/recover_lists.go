package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
)

func newRecoverLists(h host) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "lists",
		Short: "Tell which lists of edges cannot be read, and with --yes fill them from the other ends",
		Long: `Tell which lists of outgoing edges cannot be read, and how many of their edges are known
from the other ends. With --yes the lists are filled with these. It is for a node that has
the only replica of every shard; else a damaged replica is made anew from the others.

What is stored of the lists is kept in a file in the data directory. Doing it again where
it was cut off is safe.`,
		Example: "  lianad recover lists --data-dir /var/lib/liana\n  lianad recover lists --data-dir /var/lib/liana --yes",
		Args:    noArguments,
	}
	flags := newFlags(cmd.Flags())
	cmd.Flags().BoolVar(&yes, "yes", false, "do it: edges that no other end knows of are lost for good")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		cfg, err := flags.load()
		if err != nil {
			return usageError{err}
		}
		n, err := openStopped(h, cfg, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, n.close()) }()
		if err := n.hasOnlyReplicas(); err != nil {
			return err
		}
		return n.recoverLists(cmd.Context(), yes, cmd.OutOrStdout())
	}
	return cmd
}

// hasOnlyReplicas is an error where a shard of this node has another replica.
func (s *stopped) hasOnlyReplicas() error {
	remains, err := s.shards.StoredReplicas()
	for _, r := range remains {
		alone := len(r.Members) == 1 && r.Members[0].Replica == r.Replica
		if r.Shard != catalog.CatalogShard && !alone {
			return fmt.Errorf("shard %d has other replicas: start their nodes, and the cluster makes a damaged one anew from these; "+
				"where they are lost for good, run `lianad recover apply` first", r.Shard)
		}
	}
	return err
}

func (s *stopped) recoverLists(ctx context.Context, yes bool, w io.Writer) error {
	founding := s.dir.Identity().Shards
	lost, mirrors, err := graph.FindLostLists(ctx, s.state, s.shards, founding)
	if err != nil {
		return err
	}
	for _, l := range lost {
		fmt.Fprintf(w, "%s: cannot be read; %d edges are known from their other ends\n", l.Name, len(l.Edges))
	}
	if mirrors > 0 && len(lost) > 0 {
		fmt.Fprintf(w, "%d lists of incoming edges cannot be read either: edges between these and those above are lost\n", mirrors)
	}
	switch {
	case len(lost) == 0:
		fmt.Fprintln(w, "all lists of outgoing edges can be read")
		return nil
	case !yes:
		fmt.Fprintln(w, "Nothing was changed. With --yes the lists are filled with these edges; any others are lost.")
		return nil
	}
	path, err := s.keepRows(lost)
	if err != nil {
		return fmt.Errorf("keep what is stored of the lists: %w", err)
	}
	fmt.Fprintf(w, "what was stored of them is kept in %s\n", path)
	if err := graph.RecoverLists(s.state, s.shards, founding, lost); err != nil {
		return err
	}
	fmt.Fprintln(w, "done. Start the node, and run `liana check --repair`: it puts counts right.")
	return nil
}

// keepRows writes what is stored of lists to a new file.
func (s *stopped) keepRows(lost []graph.LostList) (path string, err error) {
	f, err := os.CreateTemp(s.dir.Path(), "lists-*.rows")
	if err != nil {
		return "", err
	}
	err = graph.WriteRows(f, s.state, lost)
	return f.Name(), errors.Join(err, f.Sync(), f.Close())
}
