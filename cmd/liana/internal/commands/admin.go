package commands

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newSchemaCommand(env *cli.Env) *cobra.Command {
	show := &cobra.Command{
		Use:   "show",
		Short: "Print the schema as YAML",
		Example: `  liana schema show
  liana schema show > schema.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Admin().GetSchema(cmd.Context(), new(lianav1.GetSchemaRequest))
			if err != nil {
				return err
			}
			return env.Out.Message(resp, func(w io.Writer) {
				fmt.Fprintln(w, strings.TrimSuffix(resp.GetYaml(), "\n"))
			})
		},
	}
	put := &cobra.Command{
		Use:   "put FILE",
		Short: "Apply a schema to the cluster",
		Long: `Apply a schema to the cluster. The new schema can only add to the current one, so start
from the output of "liana schema show". If FILE is "-", the schema is read from standard input.`,
		Example: "  liana schema show > schema.yaml\n  liana schema put schema.yaml",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := readFileOrStdin(cmd.InOrStdin(), args[0])
			if err != nil {
				return err
			}
			resp, err := env.Admin().PutSchema(cmd.Context(), &lianav1.PutSchemaRequest{Yaml: string(text)})
			if err != nil {
				return err
			}
			return env.Out.Message(resp, func(w io.Writer) {
				if !resp.GetChanged() {
					fmt.Fprintf(w, "schema unchanged (version %d)\n", resp.GetVersion())
					return
				}
				fmt.Fprintf(w, "schema version %d applied\n", resp.GetVersion())
			})
		},
	}
	return newGroup("schema", "Show and extend the schema", show, put)
}

func readFileOrStdin(stdin io.Reader, path string) ([]byte, error) {
	if path == "-" {
		return io.ReadAll(stdin)
	}
	return os.ReadFile(path)
}

func newStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Short:   "Show the health of the cluster and the shards of one node",
		Long:    healthHelp,
		Example: "  liana status\n  liana status -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Admin().GetStatus(cmd.Context(), new(lianav1.GetStatusRequest))
			if err != nil {
				return err
			}
			if err := env.Out.Message(resp, func(w io.Writer) { printStatus(w, resp) }); err != nil {
				return err
			}
			return healthExit(resp.GetHealth())
		},
	}
}

func printStatus(w io.Writer, status *lianav1.GetStatusResponse) {
	fmt.Fprintf(w, "version\t%s\ncluster\t%s\nnode\t%s\n", status.GetVersion(), status.GetClusterId(), status.GetNodeId())
	fmt.Fprintf(w, "health\t%s\n\n", healthState(status.GetHealth().GetState()))
	fmt.Fprintln(w, "SHARD\tSLOTS\tLEADER\tAPPLIED\tPOSITION\tOUTBOX\tSTATE")
	for _, shard := range status.GetShards() {
		state := healthState(shard.GetHealth())
		for _, b := range shard.GetBackfills() {
			state += fmt.Sprintf(", backfilling %s %s (%.0f%%)", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
		}
		fmt.Fprintf(w, "%d\t%d-%d\t%s\t%d\t%d\t%d\t%s\n", shard.GetId(), shard.GetFirstSlot(), shard.GetLastSlot(),
			yesNo(shard.GetLeader()), shard.GetApplied(), shard.GetPosition(), shard.GetOutboxPending(), state)
	}
	printProblems(w, status.GetHealth())
}

type buildVersion struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	API     string `json:"api"`
}

func newVersionCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this client",
		Example: `  liana version`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			v := buildVersion{Version: cmd.Root().Version, Go: runtime.Version(), API: "liana.v1"}
			return env.Out.Value(v, func(w io.Writer) {
				fmt.Fprintf(w, "liana %s (%s, API %s)\n", v.Version, v.Go, v.API)
			})
		},
	}
}
