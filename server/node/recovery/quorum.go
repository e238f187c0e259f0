package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/peer"
)

// probeTimeout is how long to wait for a response when checking that a node is really lost.
const probeTimeout = 2 * time.Second

// WriteReport prints the state of this node's replicas as JSON, as input for RecoverQuorum.
func (d *Dir) WriteReport() error {
	report, err := d.localReport()
	if err != nil {
		return err
	}
	enc := json.NewEncoder(d.out)
	enc.SetIndent("", "  ")
	return enc.Encode(report)
}

// RecoverQuorum repairs each shard that has lost its majority by making its most up-to-date
// surviving replica the only member. It must run on every surviving node. reportPaths lists the
// WriteReport output of all survivors, and may be empty if this node is the only one.
func (d *Dir) RecoverQuorum(ctx context.Context, reportPaths []string, apply bool) error {
	reports, err := d.readReports(reportPaths)
	if err != nil {
		return err
	}
	plan, err := cluster.PlanRecovery(reports)
	if err != nil {
		return err
	}
	d.printPlan(plan)
	if err := d.checkUnreachable(ctx, plan.LostNodes); err != nil {
		return err
	}
	if !apply {
		fmt.Fprintln(d.out, "Nothing was changed. To apply this plan, run the command with --yes on each survivor.")
		return nil
	}
	return d.applyPlan(plan)
}

func (d *Dir) localReport() (cluster.Survivor, error) {
	id := d.dir.Identity()
	replicas, err := d.loadReplicas()
	return cluster.Survivor{ClusterID: id.ClusterID, Node: id.NodeID, Map: d.lastMap.Encode(), Shards: replicas}, err
}

// readReports reads the report files, which must include an up-to-date report of this node.
func (d *Dir) readReports(paths []string) ([]cluster.Survivor, error) {
	local, err := d.localReport()
	if err != nil || len(paths) == 0 {
		return []cluster.Survivor{local}, err
	}
	// If an earlier recovery was interrupted, this node's state is expected to differ from its saved report.
	resuming := slices.ContainsFunc(local.Shards, isSoleMember)
	reports := make([]cluster.Survivor, len(paths))
	for i, path := range paths {
		if err := datadir.CheckLocalPath("REPORT", path); err != nil {
			return nil, node.ConfigError{Err: err}
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(text, &reports[i]); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		if reports[i].Node == local.Node && !resuming && !reflect.DeepEqual(reports[i], local) {
			return nil, fmt.Errorf("%s is out of date: stop all nodes and create the reports again", path)
		}
	}
	if !slices.ContainsFunc(reports, func(r cluster.Survivor) bool { return r.Node == local.Node }) {
		return nil,
			fmt.Errorf("the report of this node (%s) is missing from the arguments; "+
				"create it with `lianad recover report`", local.Node)
	}
	return reports, nil
}

func shardName(id uint32) string {
	if id == catalog.CatalogShard {
		return "catalog"
	}
	return fmt.Sprintf("shard %d", id)
}

func (d *Dir) printPlan(plan *cluster.Recovery) {
	fmt.Fprintf(d.out, "lost nodes: %s\n", strings.Join(plan.LostNodes, ", "))
	for _, s := range plan.Shards {
		applied := "no changes applied"
		if s.Newest.Applied.Now > 0 {
			applied = "last change at " + time.UnixMicro(s.Newest.Applied.Now).UTC().Format(time.RFC3339)
		}
		fmt.Fprintf(d.out, "%s: %d voters are lost; keep only the replica on node %s (index %d, term %d, %s)\n",
			shardName(s.ID), s.LostVoters, s.Node, s.Newest.LastIndex, s.Newest.Term, applied)
		for _, r := range s.Others {
			fmt.Fprintf(d.out, "  delete the older replica on node %s (index %d, term %d)\n",
				kv.NodeOf(r.Replica), r.LastIndex, r.Term)
		}
	}
	fmt.Fprintln(d.out, "Writes that reached only the lost nodes cannot be recovered. Never start those nodes again.")
}

// checkUnreachable returns an error if any of the nodes responds.
func (d *Dir) checkUnreachable(ctx context.Context, nodeIDs []string) error {
	certs, err := d.cfg.Cluster.TLS.Load(d.log)
	if err != nil {
		return err
	}
	for _, id := range nodeIDs {
		n := d.lastMap.Node(id)
		if n == nil || n.PeerAddr == "" {
			continue
		}
		client, err := peer.DialClient(n.PeerAddr, d.cfg.Host.Dial, certs.ClientConfig)
		if err != nil {
			return err
		}
		probeCtx, cancel := context.WithTimeout(ctx, probeTimeout)
		resp, err := client.GetReplicas(probeCtx)
		cancel()
		_ = client.Close()
		if err == nil && resp.GetNodeId() == id {
			return fmt.Errorf("node %s responds at %s, so it is not lost; stop it and include its report",
				id, n.PeerAddr)
		}
	}
	return ctx.Err()
}

// applyPlan carries out this node's part of the plan.
func (d *Dir) applyPlan(plan *cluster.Recovery) error {
	catalogCommands, err := plan.CatalogCommands()
	if err != nil {
		return err
	}
	// Sorting by ID puts the catalog shard last, so that it cannot make decisions while other shards
	// are still unrecovered.
	slices.SortStableFunc(plan.Shards, func(a, b cluster.RecoveredShard) int { return cmp.Compare(a.ID, b.ID) })
	catalogRecovered := false
	for _, s := range plan.Shards {
		commands := [][]byte{replica.RecoverCommand(), replica.RecoverOwners(plan.Owners)}
		if s.ID == catalog.CatalogShard {
			commands, catalogRecovered = catalogCommands, true
		}
		if s.Node != d.dir.Identity().NodeID {
			if err := d.deleteReplica(s.ID); err != nil {
				return err
			}
			continue
		}
		changed, err := d.stores.Shards.Recover(s.ID, commands)
		if err != nil {
			return err
		}
		if !changed {
			fmt.Fprintf(d.out, "%s was already recovered\n", shardName(s.ID))
		}
	}
	fmt.Fprintln(d.out, "Done. Repeat this command on every surviving node. Then start those nodes, "+
		"add new nodes and run `liana check --repair`.")
	if !catalogRecovered {
		fmt.Fprintln(d.out, "The catalog kept its majority and still lists the lost nodes. Remove them with:")
		for _, id := range plan.LostNodes {
			fmt.Fprintf(d.out, "  liana cluster remove-node %s\n", id)
		}
	}
	return nil
}

// deleteReplica deletes the local replica of a shard, if there is one.
func (d *Dir) deleteReplica(id uint32) error {
	if stored, err := d.stores.Shards.Replicas(); err != nil || !slices.Contains(stored, id) {
		return err
	}
	if id == catalog.CatalogShard {
		m, err := catalog.NewMachine(d.stores.State)
		if err != nil {
			return err
		}
		return d.stores.Shards.DestroyReplica(id, m.Parts(), true)
	}
	parts, err := replica.StoredSpans(d.stores.State, id)
	if err != nil {
		return err
	}
	return d.stores.Shards.DestroyReplica(id, parts, true)
}
