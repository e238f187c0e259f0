package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/graph"
)

type exportFlags struct {
	format, file string
}

func (f *exportFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.format, "file-format", "",
		"file format: csv, jsonl or parquet (default: the extension of --file, or csv if there is none)")
	cmd.Flags().StringVar(&f.file, "file", "", "write to this file (default: standard output)")
}

// resolveFormat applies the default of --file-format and checks the result.
func (f *exportFlags) resolveFormat() error {
	extension := strings.ToLower(strings.TrimPrefix(filepath.Ext(f.file), "."))
	switch format := cmp.Or(f.format, extension, "csv"); {
	case slices.Contains([]string{"csv", "jsonl", "parquet"}, format):
		f.format = format
		return nil
	case f.format == "":
		return cli.Usagef("--file: the extension %q is not csv, jsonl or parquet; change it, or choose one of "+
			"these formats with --file-format (to compress an export, pipe it to gzip)", extension)
	}
	return cli.Usagef("--file-format: want csv, jsonl or parquet, got %q", f.format)
}

// addFilterFlags adds --vertex and --vertex-type. The verb begins their help texts.
func addFilterFlags(cmd *cobra.Command, verb string) {
	cmd.Flags().String("vertex", "", verb+" this vertex, such as user:42")
	cmd.Flags().String("vertex-type", "", verb+" vertices of this type, such as note")
	cmd.MarkFlagsMutuallyExclusive("vertex", "vertex-type")
}

// parseFilter checks the flags of addFilterFlags against the schema. It rejects an empty value, which
// must not select everyone's data.
func parseFilter(cmd *cobra.Command, env *cli.Env) (f export.Filter, err error) {
	flag := cmd.Flag("vertex-type")
	vertexType := flag.Value.String()
	if vertex := cmd.Flag("vertex"); vertex.Changed {
		if f.Vertex, err = cli.ParseVertex("--vertex", vertex.Value.String()); err != nil {
			return f, err
		}
		flag = vertex
		vertexType = f.Vertex.Type
	}
	if !flag.Changed {
		return f, nil
	}

	schema, err := env.FetchSchema(cmd.Context())
	if err != nil {
		return f, err
	}
	t, ok := schema.VertexType(vertexType)
	if !ok {
		return f, cli.Usagef("--%s: the schema has no vertex type %q; see `liana schema get`", flag.Name, vertexType)
	}

	f.VertexTypes = []string{vertexType}
	if f.Vertex != nil {
		if f.Vertex.Id, err = cli.CanonicalID(f.Vertex.Id, schema.StringIDs(t)); err != nil {
			return f, cli.Usagef("--vertex: %v", err)
		}
	}
	return f, nil
}

const exportHelp = `
An export is a consistent snapshot of the whole cluster. It contains every write that was
acknowledged before it started. You can connect to any node, and writes continue meanwhile.

With --file, the file is created or replaced only when the export is complete.`

// NewExportCommand returns the command "liana export".
func NewExportCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("export", "Export edges, counters, or the counts of each vertex",
		newExportEdgesCommand(env), newExportCountersCommand(env), newExportVerticesCommand(env))
}

func newExportEdgesCommand(env *cli.Env) *cobra.Command {
	flags := new(exportFlags)
	edgeType := ""
	allColumns := false
	hidden := ""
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

The export stops if a selected edge belongs to a hidden vertex, unless --hidden decides. With include,
such edges look like all others, so save the output of "liana vertex hidden" too. The hidden edges of
a source can be apart from its visible ones.
` + exportHelp + `

--vertex exports the outgoing and incoming edges of one vertex, with that vertex as the source of
symmetric edges. It reads only the lists of that vertex. With --hidden omit, it needs only the read
role, but is not a snapshot. If the vertex itself is hidden, the command does not stop, but exports
all of its edges, unless you add --hidden omit. The vertex stays hidden.`,
		Example: `  liana export edges --file edges.csv
  liana export edges --edge-type like --file likes.parquet
  liana export edges --edge-type like --file-format jsonl | gzip > likes.jsonl.gz
  liana export edges --vertex user:42 --file user-42.csv`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			policy := export.HiddenPolicy(hidden)
			if policy != export.StopAtHidden && policy != export.IncludeHidden && policy != export.OmitHidden {
				return cli.Usagef("--hidden: want stop, include or omit, got %q", hidden)
			}

			filter, err := parseFilter(cmd, env)
			if err != nil {
				return err
			}
			write := func(w io.Writer) (uint64, error) {
				schema, err := env.FetchSchema(cmd.Context())
				if err != nil {
					return 0, err
				}
				rows := export.NewEdgeWriter(flags.format, w, allColumns || slices.ContainsFunc(schema.EdgeTypes(),
					func(def *graph.EdgeTypeDef) bool { return def.Labels != graph.NoLabels || def.TTL > 0 }))
				n, err := export.NewReader(env, filter).Edges(cmd.Context(), edgeType, policy, rows.Write)
				if err != nil {
					return n, err
				}
				return n, rows.Flush()
			}
			err = runExport(env, flags, "edge", write)
			allColumns = errors.Is(err, export.ErrNeedsAllColumns)
			if allColumns && flags.file != "" {
				env.Logf("an edge has an expiry; starting again with --all-columns")
				return runExport(env, flags, "edge", write)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&edgeType, "edge-type", "", "export only edges of this type (default: all types)")
	addFilterFlags(cmd, "export only the edges from and to")
	cmd.Flags().StringVar(&hidden, "hidden", string(export.StopAtHidden),
		"what to do with the edges of hidden vertices: stop, include or omit")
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

  csv      vertex,metric,key,value,expire_at,period_start,period_end,periods_since,binary_key.
           A row has either a vertex and metric, or a key. A time is microseconds since 1970, or
           empty. A key that a spreadsheet would evaluate, such as =6*7, gets an apostrophe in
           front. Only then is binary_key set, to the exact key in base64.
  jsonl    One ExportedCounter message per line.
  parquet  vertex_type, vertex_id, metric, key, binary_key (for keys that are not UTF-8),
           value, expire_at, period_start, period_end, periods_since.

A metric with periods has a row for its total, and one with period_start and period_end for each
period that is not 0. In the row of the total, periods_since is the start of the exported periods.

Derived counters, which Liana computes from edges, are included. They can lag behind their edges by
up to a second. The export waits while one is being computed, or its edges are being loaded in bulk.
` + exportHelp,
		Example: `  liana export counters --file counters.csv
  liana export counters --file counters.parquet
  liana export counters --vertex note:7 --file note-7.csv`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			filter, err := parseFilter(cmd, env)
			if err != nil {
				return err
			}
			values := cli.Values{HasMetric: func(vertexType, _ string) bool {
				return len(filter.VertexTypes) == 0 || slices.Contains(filter.VertexTypes, vertexType)
			}}
			return runExport(env, flags, "counter", func(w io.Writer) (uint64, error) {
				rows := export.NewCounterWriter(flags.format, w)
				n, err := exportFinalValues(cmd.Context(), env, values, func() (uint64, error) {
					return export.NewReader(env, filter).Counters(cmd.Context(), rows.Write)
				})
				if err != nil {
					return n, err
				}
				return n, rows.Flush()
			})
		},
	}
	addFilterFlags(cmd, "export only the metrics of")
	flags.register(cmd)
	return cmd
}

// runExport calls write with the output file or stdout, and prints the number of rows written.
func runExport(env *cli.Env, flags *exportFlags, unit string, write func(w io.Writer) (uint64, error)) error {
	if err := flags.resolveFormat(); err != nil {
		return err
	}

	// An export keeps little in memory, so by default the garbage collector would run every few thousand rows.
	defer debug.SetGCPercent(debug.SetGCPercent(400))

	if flags.file == "" {
		n, err := write(cli.EscapeForTerminal(env.Stdout))
		if err == nil && !env.Out.JSON {
			fmt.Fprintf(env.Stderr, "%s exported\n", cli.Plural(n, unit))
		}
		return err
	}

	var n uint64
	err := cli.WriteFileAtomic(flags.file, 0o644, func(w io.Writer) (err error) {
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
