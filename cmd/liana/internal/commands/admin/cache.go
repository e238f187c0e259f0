package admin

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewCacheCommand returns the command "liana cache".
func NewCacheCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("cache", "Inspect, warm and invalidate the cache",
		newCacheHotCommand(env), newCacheWarmCommand(env), newCacheStatsCommand(env), newCacheInvalidateCommand(env))
}

func newCacheHotCommand(env *cli.Env) *cobra.Command {
	var limit uint32
	cmd := &cobra.Command{
		Use:   "hot",
		Short: "List the most frequently read cache entries",
		Long: `List the most frequently read cache entries across all gateways. The kinds of entry are:

  row     the edge counts and metrics of a vertex
  window  the newest edges of a list
  chunk   the members of a list within a range of IDs`,
		Example: "  liana cache hot\n  liana cache hot --limit 100 -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := &lianav1.ListHotKeysRequest{Limit: limit}
			return cmdutil.PrintCall(cmd.Context(), env, env.Cache().ListHotKeys, req, printHotKeys)
		},
	}
	cmd.Flags().Uint32Var(&limit, "limit", 20, "number of most frequently read cache entries to include, up to 4096")
	return cmd
}

func printHotKeys(w io.Writer, resp *lianav1.ListHotKeysResponse) {
	if len(resp.GetKeys()) == 0 {
		fmt.Fprintln(w, "no cache entry is read frequently")
	} else {
		fmt.Fprintln(w, "READS\tVERTEX\tENTRY")
	}
	for _, k := range resp.GetKeys() {
		fmt.Fprintf(w, "%d\t%s\t%s\n", k.GetReads(), cli.FormatVertex(k.GetVertex()), formatHotKey(k))
	}
	printUnreachable(w, resp.GetUnreachableNodes())
}

// formatStoredList describes an edge list by its edge type, direction and optional neighbor type, such
// as "like in" or "like out to comment".
func formatStoredList(edgeType string, dir lianav1.Direction, neighborType string) string {
	text := edgeType + " " + strings.ToLower(dir.String())
	if neighborType != "" {
		text += " to " + neighborType
	}
	return text
}

func formatHotKey(k *lianav1.HotKey) string {
	list := formatStoredList(k.GetType(), k.GetDirection(), k.GetNeighborType())
	switch k.GetKind() {
	case "window":
		return "window of " + list
	case "chunk":
		return fmt.Sprintf("chunk of %s from id %d", list, k.GetFirstId())
	}
	return k.GetKind()
}

// printUnreachable lists the nodes whose data is missing from a response.
func printUnreachable(w io.Writer, nodes []string) {
	for _, n := range nodes {
		fmt.Fprintf(w, "node %s is unreachable\n", n)
	}
}

func newCacheWarmCommand(env *cli.Env) *cobra.Command {
	var limit uint32
	cmd := &cobra.Command{
		Use:   "warm",
		Short: "Load the most frequently read cache entries into Redis",
		Long: `Load the most frequently read cache entries into Redis, for example after Redis has restarted.
Gateways remember these entries across idle periods and their own restarts.`,
		Example: "  liana cache warm\n  liana cache warm --limit 4000 --timeout 1m",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Cache().WarmCache(cmd.Context(), &lianav1.WarmCacheRequest{Top: limit})
			if err != nil {
				return err
			}
			if resp.GetHot() > 0 && resp.GetWarm() == 0 {
				return fmt.Errorf("none of the %d hottest entries could be stored; "+
					"check that Redis is reachable and has free memory, and that all storage nodes have --redis",
					resp.GetHot())
			}

			return env.Out.Message(resp, func(w io.Writer) {
				fmt.Fprintf(w, "%d of the %d hottest entries are in Redis\n", resp.GetWarm(), resp.GetHot())
				printUnreachable(w, resp.GetUnreachableNodes())
			})
		},
	}

	cmd.Flags().Uint32Var(&limit, "limit", 1000, "number of most frequently read cache entries to include, up to 4096")
	return cmd
}

func newCacheStatsCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "stats",
		Short: "Show cache statistics for each node",
		Long: `Show each node's cache statistics since it started. They are the same values as the
liana_cache_* metrics.`,
		Example: "  liana cache stats\n  liana cache stats -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := new(lianav1.GetCacheStatsRequest)
			return cmdutil.PrintCall(cmd.Context(), env, env.Cache().GetCacheStats, req, printCacheStats)
		},
	}
}

// printCacheStats prints one row per statistic and one column per node.
func printCacheStats(w io.Writer, resp *lianav1.GetCacheStatsResponse) {
	type statKey struct{ tier, name, reason string }
	var order []statKey
	head := "TIER\tMETRIC"
	values := map[statKey][]string{}
	for i, n := range resp.GetNodes() {
		head += "\t" + shortNodeID(n.GetNode(), "?")
		for _, f := range n.GetStats() {
			k := statKey{f.GetTier(), f.GetName(), f.GetReason()}
			if values[k] == nil {
				order = append(order, k)
				values[k] = slices.Repeat([]string{"-"}, len(resp.GetNodes()))
			}
			values[k][i] = strconv.FormatFloat(f.GetValue(), 'f', -1, 64)
		}
	}

	fmt.Fprintln(w, head)
	for _, k := range order {
		name := strings.TrimSuffix(k.name, "_total")
		if k.reason != "" {
			name += ": " + k.reason
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", k.tier, name, strings.Join(values[k], "\t"))
	}

	printUnreachable(w, resp.GetUnreachableNodes())
}

func newCacheInvalidateCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "invalidate VERTEX",
		Short: "Invalidate the cached entries of a vertex",
		Long: `Invalidate the cached entries of a vertex. This is needed only if the entries were modified
directly in Redis. The command also invalidates the Redis entries of all other vertices in the
same hash slot (1/4096 of the cache).`,
		Example: "  liana cache invalidate note:7",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := cli.ParseVertex("VERTEX", args[0])
			if err != nil {
				return err
			}

			resp, err := env.Cache().DropCached(cmd.Context(), &lianav1.DropCachedRequest{Vertex: v})
			if err != nil {
				return err
			}

			return env.Out.Message(resp, func(w io.Writer) {
				fmt.Fprintln(w, "invalidated")
				printUnreachable(w, resp.GetUnreachableNodes())
			})
		},
	}
}
