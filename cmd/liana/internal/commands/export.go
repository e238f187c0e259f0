package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

type exportFlags struct {
	format, file string
}

func (f *exportFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.format, "format", "",
		"file format: csv, jsonl or parquet (default: the extension of --output, or csv if there is none)")
	cmd.Flags().StringVar(&f.file, "output", "", "write to this file (default: standard output)")
}

// resolveFormat applies the default of --format and checks the result.
func (f *exportFlags) resolveFormat() error {
	extension := strings.ToLower(strings.TrimPrefix(filepath.Ext(f.file), "."))
	switch format := cmp.Or(f.format, extension, "csv"); {
	case slices.Contains([]string{"csv", "jsonl", "parquet"}, format):
		f.format = format
		return nil
	case f.format == "":
		return cli.Usagef("--output: the extension %q is not csv, jsonl or parquet; change it, or choose one of "+
			"these formats with --format (to compress an export, pipe it to gzip)", extension)
	}
	return cli.Usagef("--format: want csv, jsonl or parquet, got %q", f.format)
}

const exportHelp = `
An export is a consistent snapshot of the whole cluster. It contains every write that was
acknowledged before it started. You can connect to any node, and writes continue meanwhile.

With --output, the file is created or replaced only when the export is complete.`

func newExportCommand(env *cli.Env) *cobra.Command {
	return newGroup("export", "Export edges or counters", newExportEdgesCommand(env), newExportCountersCommand(env))
}

func newExportEdgesCommand(env *cli.Env) *cobra.Command {
	flags, edgeType, vertexName, allColumns := new(exportFlags), "", "", false
	cmd := &cobra.Command{
		Use:   "edges",
		Short: "Export edges as CSV, JSON Lines or Parquet",
		Long: `Export edges, grouped by source vertex. The formats are:

  csv      src,type,dst,time,properties. Vertices are type:id, times are microseconds
           since 1970, and properties are a JSON object.
  jsonl    One Edge message per line.
  parquet  src_type, src_id, type, dst_type, dst_id, time, properties. IDs are strings.

If the schema uses labels or a ttl, or if an edge has an expiry, the columns labels (a JSON array)
and expire_at follow. Without --all-columns, an export to standard output fails if the first edge
that needs these columns comes after the first 10,000.

An edge of a symmetric type appears once, with the smaller ID as its source if IDs are integers.
The edges of hidden vertices are not exported; only a backup keeps them.
` + exportHelp + `

--vertex exports the outgoing and incoming edges of one vertex, with that vertex as the source of
symmetric edges. It reads only the lists of that vertex and needs only the read role, but it is
not a snapshot. It fails if the vertex is hidden, and omits edges to or from other hidden vertices.`,
		Example: `  liana export edges --output edges.csv
  liana export edges --type like --output likes.parquet
  liana export edges --type like --format jsonl | gzip > likes.jsonl.gz
  liana export edges --vertex user:42 --output user-42.csv`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			read := exportReader(env).Edges
			if cmd.Flags().Changed("vertex") { // An empty value must not export everyone's edges.
				v, err := cli.ParseVertex("--vertex", vertexName)
				if err != nil {
					return err
				}
				read = func(ctx context.Context, edgeType string, fn func(*lianav1.Edge) error) (uint64, error) {
					return exportReader(env).VertexEdges(ctx, v, edgeType, fn)
				}
			}
			write := func(w io.Writer) (uint64, error) {
				schema, err := cli.FetchSchema(cmd.Context(), env.Admin())
				if err != nil {
					return 0, err
				}
				rows := export.NewEdgeWriter(flags.format, w, allColumns || slices.ContainsFunc(schema.EdgeTypes(),
					func(def *graph.EdgeTypeDef) bool { return def.Labels != graph.NoLabels || def.TTL > 0 }))
				n, err := read(cmd.Context(), edgeType, rows.Write)
				if err != nil {
					return n, err
				}
				return n, rows.Flush()
			}
			err := runExport(env, flags, "edge", write)
			if allColumns = errors.Is(err, export.ErrNeedsAllColumns); allColumns && flags.file != "" {
				env.Logf("an edge has an expiry; starting again with --all-columns")
				return runExport(env, flags, "edge", write)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&edgeType, "type", "", "export only edges of this type (default: all types)")
	cmd.Flags().StringVar(&vertexName, "vertex", "", "export only the edges from and to this vertex, such as user:42")
	cmd.Flags().BoolVar(&allColumns, "all-columns", false,
		"always write the columns labels and expire_at; use it for standard output if any write sets an expiry")
	flags.register(cmd)
	return cmd
}

func newExportCountersCommand(env *cli.Env) *cobra.Command {
	flags := new(exportFlags)
	cmd := &cobra.Command{
		Use:   "counters",
		Short: "Export counters as CSV, JSON Lines or Parquet",
		Long: `Export all vertex metrics and free-form counters. The formats are:

  csv      vertex,metric,key,value,expire_at. A row has either a vertex and metric, or a
           key. expire_at is microseconds since 1970, or empty if there is no expiration.
  jsonl    One ExportedCounter message per line.
  parquet  vertex_type, vertex_id, metric, key, binary_key (for keys that are not UTF-8),
           value, expire_at.

Derived counters, which Liana computes from edges, are included.
They can lag behind their edges by up to a second.
` + exportHelp,
		Example: `  liana export counters --output counters.csv
  liana export counters --output counters.parquet`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runExport(env, flags, "counter", func(w io.Writer) (uint64, error) {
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
	return export.Reader{Admin: env.Admin(), Graph: env.Graph(), StallTimeout: env.StallTimeout, Console: env.Console}
}

// runExport calls write with the output file or stdout, and prints the number of rows written.
func runExport(env *cli.Env, flags *exportFlags, unit string, write func(w io.Writer) (uint64, error)) error {
	if err := flags.resolveFormat(); err != nil {
		return err
	}
	if flags.file == "" {
		n, err := write(env.Stdout)
		if err == nil && !env.Out.JSON {
			fmt.Fprintf(env.Stderr, "%s exported\n", cli.Plural(n, unit))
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
	return env.Out.Value(map[string]any{unit + "s": n, "file": flags.file}, func(w io.Writer) {
		fmt.Fprintf(w, "%s exported to %s\n", cli.Plural(n, unit), flags.file)
	})
}
