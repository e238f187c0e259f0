package data

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewTotalsCommand returns the command "liana totals".
func NewTotalsCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "totals",
		Short: "Show the number of edges of each type and the sum of each metric",
		Long: `Show the number of edges of each type, and the sum of each metric over all vertices. The result
is up to 10 seconds old, and is exact once writes stop. It omits hidden edges, but includes the
metrics of hidden vertices. A symmetric edge counts once.`,
		Example: `  liana totals
  liana totals -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := new(lianav1.GetTotalsRequest)
			return cmdutil.PrintCall(cmd.Context(), env, env.Graph().GetTotals, req, printTotals)
		},
	}
}

func printTotals(w io.Writer, resp *lianav1.GetTotalsResponse) {
	fmt.Fprintln(w, "KIND\tNAME\tVERTEX TYPE\tTOTAL")
	for _, e := range resp.GetEdges() {
		fmt.Fprintf(w, "edge\t%s\t%s\t%d\n", e.GetType(), e.GetDstType(), e.GetCount())
	}
	for _, m := range resp.GetMetrics() {
		fmt.Fprintf(w, "metric\t%s\t%s\t%d\n", m.GetMetric(), m.GetVertexType(), m.GetSum())
	}
	for _, m := range resp.GetOverflowed() {
		fmt.Fprintf(w, "metric\t%s\t%s\tdoes not fit in 64 bits\n", m.GetMetric(), m.GetVertexType())
	}
}
