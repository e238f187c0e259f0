package commands

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
)

// exportFlags are the flags of all exports.
type exportFlags struct {
	format, file string
}

func (f *exportFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.format, "format", "csv", "csv, jsonl or parquet")
	cmd.Flags().StringVar(&f.file, "output", "", "write to this file (default: standard output)")
}

func (f *exportFlags) check() error {
	if !slices.Contains([]string{"csv", "jsonl", "parquet"}, f.format) {
		return cli.Usagef("--format: want csv, jsonl or parquet, got %q", f.format)
	}
	return nil
}

// exportHelp is what holds of all exports.
const exportHelp = `
An export is of the whole cluster at one moment after the command began: it has all
that was acknowledged before, and nothing without what went before it. Any node may be
asked. The state is kept for the export while it lasts, so writes go on.

With --output the data goes to a temporary file that gets its name when it is
complete; otherwise to the standard output.`

func newExportCommand(env *cli.Env) *cobra.Command {
	return newGroup("export", "Write edges or counters to a file", newExportEdgesCommand(env), newExportCountersCommand(env))
}

func newExportEdgesCommand(env *cli.Env) *cobra.Command {
	flags, edgeType := new(exportFlags), ""
	cmd := &cobra.Command{
		Use:   "edges",
		Short: "Write all visible edges as CSV, JSON lines or Parquet",
		Long: `Write all edges, by source vertex. CSV has the columns src,type,dst,time,properties:
vertices as type:id, time in microseconds since 1970, properties as a JSON object.
JSON lines hold one edge each, as the API's Edge. Parquet has the columns src_type,
src_id, type, dst_type, dst_id, time and properties.

An edge of a symmetric type appears once, with the smaller id as its source. The edges of
hidden vertices are not exported; only a backup keeps them.
` + exportHelp,
		Example: `  liana export edges --output edges.csv
  liana export edges --type like --format parquet --output likes.parquet
  liana export edges --type like --format jsonl | gzip > likes.jsonl.gz`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runExport(env, flags, "edges", func(w io.Writer) (uint64, error) {
				rows := export.NewEdgeWriter(flags.format, w)
				n, err := exportReader(env).Edges(cmd.Context(), edgeType, rows.Write)
				if err != nil {
					return n, err
				}
				return n, rows.Flush()
			})
		},
	}
	cmd.Flags().StringVar(&edgeType, "type", "", "only edges of this type")
	flags.register(cmd)
	return cmd
}

func newExportCountersCommand(env *cli.Env) *cobra.Command {
	flags := new(exportFlags)
	cmd := &cobra.Command{
		Use:   "counters",
		Short: "Write all counters as CSV, JSON lines or Parquet",
		Long: `Write all counters: metrics of vertices, and keys. CSV has the columns
vertex,metric,key,value,expire_at: a vertex as type:id, or a key; expire_at in
microseconds since 1970, empty where the counter does not expire. JSON lines hold one
counter each, as the API's ExportedCounter. Parquet has the columns vertex_type,
vertex_id, metric, key, binary_key (a key that is no text), value and expire_at.

Derived counters are among them. They follow the edges that they count within a second:
those of the very last moment may not be in them.
` + exportHelp,
		Example: `  liana export counters --output counters.csv
  liana export counters --format parquet --output counters.parquet`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runExport(env, flags, "counters", func(w io.Writer) (uint64, error) {
				rows := export.NewCounterWriter(flags.format, w)
				n, err := exportReader(env).Counters(cmd.Context(), rows.Write)
				if err != nil {
					return n, err
				}
				return n, rows.Flush()
			})
		},
	}
	flags.register(cmd)
	return cmd
}

func exportReader(env *cli.Env) export.Reader {
	return export.Reader{Admin: env.Admin(), StallTimeout: env.StallTimeout, Console: env.Console}
}

// runExport has write fill the file that the flags name, or the standard output, and tells how
// many rows there were.
func runExport(env *cli.Env, flags *exportFlags, unit string, write func(w io.Writer) (uint64, error)) error {
	if err := flags.check(); err != nil {
		return err
	}
	if flags.file == "" {
		n, err := write(env.Stdout)
		if err == nil && !env.Out.JSON {
			fmt.Fprintf(env.Stderr, "%d %s exported\n", n, unit)
		}
		return err
	}
	var n uint64
	err := cli.WriteFileAtomic(flags.file, func(w io.Writer) (err error) {
		n, err = write(w)
		return err
	})
	if err != nil {
		return err
	}
	return env.Out.Value(map[string]any{unit: n, "file": flags.file}, func(w io.Writer) {
		fmt.Fprintf(w, "%d %s exported to %s\n", n, unit, flags.file)
	})
}
