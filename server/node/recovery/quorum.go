package recovery

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/node/internal/quorum"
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
// surviving replica the only voter, and moves the node to a new epoch. It must run on every surviving
// node. reportPaths lists the WriteReport output of all survivors, and may be empty if this node is the only one.
func (d *Dir) RecoverQuorum(ctx context.Context, reportPaths []string, apply bool) error {
	local, err := d.localReport()
	if err != nil {
		return err
	}
	reports, err := readReports(reportPaths, local)
	if err != nil {
		return err
	}
	plan, err := cluster.PlanRecovery(reports)
	if err != nil {
		return err
	}

	// The node may have run since. The plan would then destroy the replicas that the cluster has rebuilt.
	if local.Epoch == plan.Epoch && !local.Recovering {
		fmt.Fprintf(d.out, "This node has already applied the plan, and is in epoch %v. Nothing was changed.\n",
			plan.Epoch)
		return nil
	}
	if err := checkReport(reports, local, plan.Epoch); err != nil {
		return err
	}

	d.printPlan(plan)
	if err := d.checkUnreachable(ctx, plan); err != nil {
		return err
	}
	if !apply {
		fmt.Fprintln(d.out, "Nothing was changed. To apply this plan, run the command with --yes on each survivor.")
		return nil
	}

	if err := quorum.Apply(d.dir, d.stores, plan); err != nil {
		return err
	}
	fmt.Fprintln(d.out, "Done. Repeat this command on every surviving node. Then start those nodes, "+
		"add new nodes and run `liana check --repair`.")
	return nil
}

func (d *Dir) localReport() (cluster.Survivor, error) {
	if _, err := d.loadReplicas(); err != nil {
		return cluster.Survivor{}, err
	}
	return quorum.Report(d.dir, d.stores, d.lastMap)
}

// readReports reads the report files. If there are none, the local node is the only survivor.
func readReports(paths []string, local cluster.Survivor) ([]cluster.Survivor, error) {
	if len(paths) == 0 {
		return []cluster.Survivor{local}, nil
	}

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
	}
	return reports, nil
}

// checkReport returns an error unless the reports include one that describes the local node. next is the epoch
// that the reports lead to.
func checkReport(reports []cluster.Survivor, local cluster.Survivor, next epoch.Epoch) error {
	i := slices.IndexFunc(reports, func(r cluster.Survivor) bool { return r.Node == local.Node })
	if i < 0 {
		return fmt.Errorf("the report of this node (%s) is missing from the arguments; "+
			"create it with `lianad recover report`", local.Node)
	}

	switch {
	case reflect.DeepEqual(reports[i], local):
		return nil
	case local.Epoch == next: // An interrupted run of the same plan has changed the node.
		return nil
	case local.SupersededBy == next && quorum.CanCatchUp(reports[i], local):
		// The node was started too early. The other survivors have applied the plan, so it cannot be replaced.
		return nil
	}
	return fmt.Errorf("the report of this node (%s) is out of date: stop all nodes and create the reports again. "+
		"If another survivor has already applied the plan, keep the reports, start both nodes, "+
		"and repeat this command once this node has exited", local.Node)
}

func shardName(id uint32) string {
	if id == catalog.CatalogShard {
		return "catalog"
	}
	return fmt.Sprintf("shard %d", id)
}

func (d *Dir) printPlan(plan *cluster.Recovery) {
	fmt.Fprintf(d.out, "new epoch: %v (it must be the same on every survivor)\n", plan.Epoch)
	if later := d.dir.Identity().SupersededBy; !later.IsZero() && later != plan.Epoch {
		fmt.Fprintf(d.out, "warning: the cluster was already recovered as epoch %v; "+
			"its nodes will stop if they meet this one\n", later)
	}
	fmt.Fprintf(d.out, "lost nodes: %s\n", strings.Join(plan.LostNodes, ", "))

	for _, s := range plan.Shards {
		applied := "no changes"
		if s.Newest.LastTime > 0 {
			applied = "last change at " + time.UnixMicro(s.Newest.LastTime).UTC().Format(time.RFC3339)
		}

		fmt.Fprintf(d.out, "%s: %d voters are lost; continue from the replica on node %s (index %d, term %d, %s)\n",
			shardName(s.ID), s.LostVoters, s.Node, s.Newest.LastIndex, s.Newest.Term, applied)
		for _, r := range s.Others {
			fmt.Fprintf(d.out, "  delete the replica on node %s (index %d, term %d)\n",
				kv.NodeOf(r.Replica), r.LastIndex, r.Term)
		}
	}

	fmt.Fprintln(d.out, "Writes that reached only the lost nodes cannot be recovered. "+
		"If those nodes are still running, keep clients away from them.")
}

// checkUnreachable returns an error if any of the lost nodes responds, in whatever epoch.
func (d *Dir) checkUnreachable(ctx context.Context, plan *cluster.Recovery) error {
	certs, err := d.cfg.Cluster.TLS.Load(d.log)
	if err != nil {
		return err
	}

	for _, id := range plan.LostNodes {
		n := plan.Map.Node(id)
		if n.PeerAddr == "" {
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
