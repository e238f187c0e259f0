package commands

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newImportSourcesCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "sources",
		Short: "List the tables and Redis key patterns from which edges have been imported",
		Long: `List the tables and Redis key patterns that imports, followers and repairs have recorded.

A follower, "liana verify" and "liana cutover" refuse a source that lacks one of them, because its
edges would look deleted. Tables are matched by name, so the address of a server may change.`,
		Example: "  liana import sources",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Admin().GetSchema(cmd.Context(), new(lianav1.GetSchemaRequest))
			if err != nil {
				return err
			}
			return printSources(env, resp.GetSources())
		},
	}
}

func printSources(env *cli.Env, sources []*lianav1.Source) error {
	list := []cli.ProtoJSON[*lianav1.Source]{}
	for _, s := range sources {
		list = append(list, cli.ProtoJSON[*lianav1.Source]{Msg: s})
	}

	return env.Out.Value(map[string]any{"sources": list}, func(w io.Writer) {
		if len(sources) == 0 {
			fmt.Fprintln(w, "no tables have been recorded")
			return
		}
		fmt.Fprintln(w, "TYPE\tTO\tSERVER\tTABLE")
		for _, s := range sources {
			for _, t := range s.Tables {
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", s.Type, s.DstType, cli.Escape(t.Server), cli.Escape(t.Name))
			}
		}
	})
}

func newImportRetireCommand(env *cli.Env) *cobra.Command {
	var server string
	cmd := &cobra.Command{
		Use:   "retire TYPE TABLE",
		Short: "Stop requiring a table or Redis key pattern in the source of an edge type",
		Long: `Remove tables from the list of "liana import sources", and print them. TABLE is a name in that list,
or a pattern with *, ? or [0-9].

No edge is changed. However, the next repair deletes the edges that no other table has, so move their
rows first. A table is recorded again when an import, a follower or a repair reads it.
The command asks for confirmation, so a script must add --yes.`,
		Example: `  liana import retire like part_0.likes_3
  liana import retire like '*' --server db2.example:3306/shop --yes`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return retireTables(cmd.Context(), env, args[0], args[1], server)
		},
	}
	cmd.Flags().StringVar(&server, "server", "", `retire only the tables of this server in "liana import sources"`)
	addYesFlag(cmd, env)
	return cmd
}

func retireTables(ctx context.Context, env *cli.Env, edgeType, pattern, server string) error {
	resp, err := env.Admin().GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}

	var retired []*lianav1.Source
	distinct := make(map[[2]string]bool)
	for _, s := range resp.GetSources() {
		s.Tables = slices.DeleteFunc(s.Tables, func(t *lianav1.SourceTable) bool {
			matches, _ := path.Match(pattern, t.Name) // A name need not be a valid pattern.
			isNamed := matches || pattern == t.Name
			onServer := server == "" || server == t.Server
			return !isNamed || !onServer
		})
		if s.Type != edgeType || len(s.Tables) == 0 {
			continue
		}

		retired = append(retired, s)
		for _, t := range s.Tables {
			distinct[[2]string{t.Server, t.Name}] = true
		}
	}
	if len(retired) == 0 {
		return fmt.Errorf("no recorded table of %s edges matches %q; see `liana import sources`", edgeType, pattern)
	}

	action := fmt.Sprintf("let a repair delete the %s edges of %s", edgeType, cli.Plural(len(distinct), "table"))
	if err := env.RequireConfirmation(ctx, action); err != nil {
		return err
	}
	for _, s := range retired {
		req := &lianav1.EditSourceRequest{Type: s.Type, DstType: s.DstType, Remove: s.Tables}
		if err := migrate.EditSource(ctx, env.Admin(), req); err != nil {
			return err
		}
	}
	return printSources(env, retired)
}
