package data

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewSchemaCommand returns the command "liana schema".
func NewSchemaCommand(env *cli.Env) *cobra.Command {
	get := &cobra.Command{
		Use:   "get",
		Short: "Print the schema as YAML",
		Example: `  liana schema get
  liana schema get > schema.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Admin().GetSchema(cmd.Context(), new(lianav1.GetSchemaRequest))
			if err != nil {
				return err
			}
			return env.Out.Messagef(resp, "%s\n", strings.TrimSuffix(resp.GetYaml(), "\n"))
		},
	}
	return cmdutil.NewGroup("schema", "Show and change the schema", get, newSchemaPutCommand(env))
}

func newSchemaPutCommand(env *cli.Env) *cobra.Command {
	req := new(lianav1.PutSchemaRequest)
	cmd := &cobra.Command{
		Use:   "put FILE",
		Short: "Apply a schema to the cluster",
		Long: `Apply a schema to the cluster and print what has changed. Start from the output of
"liana schema get". If FILE is "-", the schema is read from standard input.

Types and metrics that FILE omits are dropped. If they may have data, the command asks for
confirmation, so a script must add --yes. To rename one and keep its data, change its name and add
"renamed_from: OLD_NAME". The command also asks before it changes a rule that affects only later
writes, such as a ttl. A file whose version is outdated changes nothing. A file without a version
needs confirmation or --if-version to drop anything, restore a former name, set a rule or replace an
option, unless the schema has never been changed.

After a rename or a drop, a sink automatically publishes all data again. With "sink.start: now",
it publishes a GAP event instead.`,
		Example: `  liana schema get > schema.yaml
  liana schema put schema.yaml --dry-run
  liana schema put schema.yaml
  liana schema put schema.yaml --yes --if-version 3`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := readFileOrStdin(cmd.InOrStdin(), args[0])
			if err != nil {
				return err
			}
			req.Yaml = string(text)
			req.Confirm = env.Yes
			if env.Asks() && !req.DryRun {
				if err := confirmSchemaChange(cmd.Context(), env, req); err != nil {
					return err
				}
			}
			resp, err := env.Admin().PutSchema(cmd.Context(), req)
			if cli.ErrorInfo(err).GetReason() == "CONFIRMATION_REQUIRED" {
				return withPlannedChanges(cmd.Context(), env, req, err)
			}
			if err != nil {
				return err
			}
			for _, warning := range resp.GetWarnings() {
				env.Logf("warning: %s", warning)
			}
			return env.Out.Message(resp, func(w io.Writer) { printSchemaChange(w, resp, req.GetDryRun()) })
		},
	}
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "print the changes without applying them")
	cmdutil.AddYesFlag(cmd, env)
	cmd.Flags().Uint64Var(&req.IfVersion, "if-version", 0, "fail unless the current schema has this version")
	return cmd
}

// planSchemaChange returns what req would change.
func planSchemaChange(
	ctx context.Context, env *cli.Env, req *lianav1.PutSchemaRequest,
) (*lianav1.PutSchemaResponse, error) {
	return env.Admin().PutSchema(ctx, &lianav1.PutSchemaRequest{Yaml: req.Yaml, IfVersion: req.IfVersion, DryRun: true})
}

// withPlannedChanges extends the refusal of req with all changes that --yes would apply, including those that need no
// confirmation of their own.
func withPlannedChanges(ctx context.Context, env *cli.Env, req *lianav1.PutSchemaRequest, refusal error) error {
	plan, err := planSchemaChange(ctx, env, req)
	if err != nil {
		return refusal // It says more than the failure of the dry run.
	}
	return fmt.Errorf("%w\n  --yes would apply:\n    %s", refusal, strings.Join(plan.GetChanges(), "\n    "))
}

// confirmSchemaChange asks the user if req may delete data, and records the consent in req.
func confirmSchemaChange(ctx context.Context, env *cli.Env, req *lianav1.PutSchemaRequest) error {
	plan, err := planSchemaChange(ctx, env, req)
	if err != nil {
		return err
	}
	if plan.GetConfirmationReason() == "" {
		return nil
	}

	for _, line := range plan.GetChanges() {
		env.Logf("%s", line)
	}
	env.Logf("warning: %s", plan.GetConfirmationReason())
	action := "apply this schema, which may delete data, to the cluster at " + env.Conn.Addr
	if err := env.RequireConfirmation(ctx, action); err != nil {
		return err
	}

	req.Confirm = true
	req.IfVersion = plan.GetVersion() // The answer does not cover a type that someone has added since.
	return nil
}

func printSchemaChange(w io.Writer, resp *lianav1.PutSchemaResponse, dryRun bool) {
	for _, line := range resp.GetChanges() {
		fmt.Fprintln(w, line)
	}
	if reason := resp.GetConfirmationReason(); reason != "" {
		fmt.Fprintln(w, "this change needs --yes: "+reason)
	}

	switch {
	case resp.GetPending():
		fmt.Fprintf(w, "schema version %d is stored, but not every shard has confirmed it; "+
			"the cluster finishes the change once `liana cluster status` is healthy\n",
			resp.GetVersion())
	case !resp.GetChanged():
		fmt.Fprintf(w, "schema unchanged (version %d)\n", resp.GetVersion())
	case dryRun:
		fmt.Fprintf(w, "dry run: the schema is still version %d\n", resp.GetVersion())
	default:
		fmt.Fprintf(w, "schema version %d applied\n", resp.GetVersion())
	}
}

func readFileOrStdin(stdin io.Reader, path string) ([]byte, error) {
	if path == "-" {
		return io.ReadAll(cli.DecodeText(stdin))
	}
	return cli.ReadText(path)
}
