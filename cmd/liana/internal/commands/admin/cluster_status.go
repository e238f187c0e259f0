package admin

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newClusterStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Short:   "Show the health of the cluster, its nodes and the placement of its shards",
		Long:    healthHelp,
		Example: `  liana cluster status`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := getCluster(cmd.Context(), env)
			if err != nil {
				return err
			}
			if err := env.Out.Message(resp, func(w io.Writer) { printCluster(w, resp) }); err != nil {
				return err
			}

			// The nodes cannot notice that all of their clocks are wrong.
			if err := cli.CheckClock(cmd.Context(), env.Admin()); errors.Is(err, cli.ErrWrongClock) {
				env.Logf("warning: %v", err)
			}
			return healthExit(resp.GetHealth())
		},
	}
}

func printCluster(w io.Writer, resp *lianav1.GetClusterResponse) {
	fmt.Fprintf(w, "cluster\t%s\nreplication\t%d\nmap\tversion %d, feature level %d\n",
		resp.GetClusterId(), resp.GetReplication(), resp.GetMapVersion(), resp.GetLevel())
	primary := resp.GetPrimaryRegion()
	if primary != "" {
		fmt.Fprintf(w, "primary\t%s\n", primary)
	}
	printHealth(w, resp.GetHealth())

	location := func(region, zone string) string {
		if primary == "" {
			return zone
		}
		return region + "\t" + zone
	}

	fmt.Fprintf(w, "NODE\tPEER\tGRPC\tROLES\t%s\tSTATE\tREPLICAS\tLEADERS\tCLOCK\n", location("REGION", "ZONE"))
	for _, n := range resp.GetNodes() {
		state := n.GetState()
		if !n.GetReachable() && state != "removed" {
			state += ", UNREACHABLE"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s\n", n.GetId(), n.GetPeerAddr(), n.GetGrpcAddr(),
			strings.Join(n.GetRoles(), "+"), location(cmp.Or(n.GetRegion(), "-"), cmp.Or(n.GetZone(), "-")),
			state, formatReplicaCount(resp, n), n.GetLeaders(), formatClockOffset(n))
	}

	fmt.Fprintln(w, "\nSHARD\tSLOTS\tLEADER\tREPLICAS")
	for _, s := range resp.GetShards() {
		slots := fmt.Sprintf("%d-%d", s.GetFirstSlot(), s.GetLastSlot())
		if s.GetCatalog() {
			slots = "-"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n",
			shardLabel(s), slots, shortNodeID(s.GetLeader(), "NONE"), strings.Join(describeReplicas(s), ", "))
	}

	printReadReplicas(w, resp)
	if splits := resp.GetAutoSplits(); len(splits) > 0 {
		fmt.Fprintf(w, "\nAUTOMATIC SPLITS\n%s\n", strings.Join(splits, "\n"))
	}

	printProblems(w, resp.GetHealth())
	if len(resp.GetWarnings()) > 0 {
		fmt.Fprintln(w)
	}
	for _, r := range resp.GetWarnings() {
		fmt.Fprintln(w, r)
	}
}

func shardLabel(s *lianav1.ClusterShard) string {
	if s.GetCatalog() {
		return "catalog"
	}
	return fmt.Sprint(s.GetId())
}

// formatReplicaCount describes what a node holds. It names the catalog only if the node has no other voter,
// because such a node would otherwise seem safe to stop.
func formatReplicaCount(resp *lianav1.GetClusterResponse, n *lianav1.ClusterNode) string {
	if !n.GetReachable() && n.GetState() != "removed" {
		return "unknown"
	}
	text := fmt.Sprint(n.GetReplicas())
	if n.GetReplicas() == 0 && hasCatalogReplica(resp, n.GetId()) {
		text = "catalog"
	}
	if n.GetReadReplicas() > 0 {
		text += fmt.Sprintf(" + %d read", n.GetReadReplicas())
	}
	return text
}

func hasCatalogReplica(resp *lianav1.GetClusterResponse, node string) bool {
	isOnNode := func(r *lianav1.ClusterReplica) bool { return r.GetNode() == node }
	return slices.ContainsFunc(resp.GetShards(), func(s *lianav1.ClusterShard) bool {
		return s.GetCatalog() && slices.ContainsFunc(s.GetReplicas(), isOnNode)
	})
}

// printReadReplicas prints nothing if the cluster has no read replicas.
func printReadReplicas(w io.Writer, resp *lianav1.GetClusterResponse) {
	header := "\nSHARD\tREAD REPLICAS\n"
	for _, s := range resp.GetShards() {
		var replicas []string
		for _, r := range s.GetReadReplicas() {
			replicas = append(replicas, describeReplica(r, r.GetCatchingUp() && s.GetLeader() != ""))
		}
		if len(replicas) > 0 {
			fmt.Fprintf(w, "%s%s\t%s\n", header, shardLabel(s), strings.Join(replicas, ", "))
			header = ""
		}
	}
}

func describeReplica(r *lianav1.ClusterReplica, catchingUp bool) string {
	text := shortNodeID(r.GetNode(), "?")
	switch {
	case r.GetFault() != "":
		text += " (" + r.GetFault() + ")"
	case catchingUp:
		text += fmt.Sprintf(" (catching up, %d entries behind)", r.GetLag())
	}
	return text
}

func describeReplicas(s *lianav1.ClusterShard) []string {
	var out []string
	for _, r := range s.GetReplicas() {
		out = append(out, describeReplica(r, !r.GetVoter() && s.GetLeader() != ""))
	}
	switch from, to := s.GetMovingFrom(), s.GetMovingTo(); {
	case to != "" && from != "":
		out = append(out, fmt.Sprintf("moving from %s to %s", shortNodeID(from, ""), shortNodeID(to, "")))
	case to != "":
		out = append(out, "adding "+shortNodeID(to, ""))
	case from != "":
		out = append(out, "removing "+shortNodeID(from, ""))
	}
	if s.GetSplittingAt() > 0 {
		out = append(out, fmt.Sprintf("splitting at slot %d into shard %d", s.GetSplittingAt(), s.GetSplittingInto()))
	}
	return out
}

// shortNodeID abbreviates a node ID for display. If id is empty, it returns the absent argument as
// a placeholder.
func shortNodeID(id, absent string) string {
	if id == "" {
		return absent
	}
	short, _, _ := strings.Cut(id, "-")
	return short
}
