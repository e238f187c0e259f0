package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/server/catalog"
)

// RecoverLists rebuilds unreadable edge lists from the copies stored with the other vertex of each edge. The
// node must hold the only replica of its shards. The corrupt rows are saved to a file in the data directory.
func (d *Dir) RecoverLists(ctx context.Context, apply bool) error {
	replicas, err := d.loadReplicas()
	if err != nil {
		return err
	}
	for _, r := range replicas {
		if r.Shard != catalog.CatalogShard && !isSoleMember(r) {
			return fmt.Errorf("shard %d has other replicas: start their nodes, "+
				"and the cluster will rebuild the corrupt replica; "+
				"if those nodes are permanently lost, run `liana cluster promote` first", r.Shard)
		}
	}

	lost, err := check.FindLostLists(ctx, d.stores.State, d.stores.Shards)
	if err != nil {
		return err
	}
	if len(lost) == 0 {
		fmt.Fprintln(d.out, "All edge lists are readable.")
		return nil
	}

	for _, l := range lost {
		fmt.Fprintf(d.out, "%s: unreadable; %d edges can be recovered from their other copies\n", l.Name, len(l.Edges))
	}
	if len(lost) > 1 {
		fmt.Fprintln(d.out, "An edge is lost if both of its copies are unreadable.")
	}

	if !apply {
		fmt.Fprintln(d.out, "Nothing was changed. Pass --yes to rebuild the lists from these edges; "+
			"all other edges in those lists will be lost.")
		return nil
	}

	path, err := d.saveRows(lost)
	if err != nil {
		return fmt.Errorf("save the corrupt rows: %w", err)
	}
	fmt.Fprintf(d.out, "Saved the corrupt rows to %s\n", path)

	if err := check.RecoverLists(d.stores.State, d.stores.Shards, lost); err != nil {
		return err
	}
	fmt.Fprintln(d.out, "Done. Start the node and run `liana check --repair` to correct the counts.")
	return nil
}

func (d *Dir) saveRows(lost []check.LostList) (path string, err error) {
	f, err := os.CreateTemp(d.dir.Path(), "lists-*.rows")
	if err != nil {
		return "", err
	}
	return f.Name(), errors.Join(check.DumpRows(f, d.stores.State, lost), f.Sync(), f.Close())
}
