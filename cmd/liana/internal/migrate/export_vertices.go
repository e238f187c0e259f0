package migrate

import (
	"encoding/hex"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newExportVerticesCommand(env *cli.Env) *cobra.Command {
	flags := new(exportFlags)
	req := new(lianav1.ExportVerticesRequest)
	var counts []string
	cmd := &cobra.Command{
		Use:   "vertices",
		Short: "Export the edge counts and metrics of each vertex as CSV, JSON Lines or Parquet",
		Long: `Export one row for each vertex of a type, with its edge counts and metrics. The export reads the
stored counts, so it is much faster than an export of the edges.

The columns are vertex_id, the counts, such as like_in, and the metrics. Without --count and --metric,
the export has all counts and metrics that the type can have. It omits a vertex if all of its columns
are 0. Counts exclude hidden edges, and derived counters can lag behind their edges. The export waits
while one of its derived counters is being computed, or one of its edge types is being loaded in bulk.

A count by label, such as vote:in=up, has the column vote_in_up. A label appears in hexadecimal if it
has characters other than ASCII letters, digits and underscores. In CSV, an ID that a spreadsheet
would evaluate, such as =6*7, gets an apostrophe in front.
` + exportHelp,
		Example: `  liana export vertices --vertex-type note --file notes.csv
  liana export vertices --vertex-type note --count like:in --metric views --file notes.parquet
  liana export vertices --vertex-type note --count vote:in=up,vote:in=down --file votes.csv`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := addExportedCounts(req, counts); err != nil {
				return err
			}
			if len(req.Counts)+len(req.Metrics) == 0 {
				schema, err := env.FetchSchema(cmd.Context())
				if err != nil {
					return err
				}
				selectAllValues(req, schema)
			}

			columns, err := vertexColumns(req)
			if err != nil {
				return err
			}
			return runExport(env, flags, "row", func(w io.Writer) (uint64, error) {
				rows := export.NewVertexWriter(flags.format, w, columns)
				n, err := exportFinalValues(cmd.Context(), env, exportedValues(req), func() (uint64, error) {
					return export.NewReader(env, export.Filter{}).Vertices(cmd.Context(), req, rows.Write)
				})
				if err != nil {
					return n, err
				}
				return n, rows.Flush()
			})
		},
	}

	cmd.Flags().StringVar(&req.VertexType, "vertex-type", "", "type of the vertices, such as note")
	cmd.Flags().StringSliceVar(&counts, "count", nil,
		"edge `list` to count, such as like:in; the format is TYPE[:in|out[:NEIGHBOR_TYPE]][=LABEL] (repeatable)")
	cmd.Flags().StringSliceVar(&req.Metrics, "metric", nil, "export the metric with this `name` (repeatable)")
	_ = cmd.MarkFlagRequired("vertex-type") // The flag exists.
	flags.register(cmd)
	return cmd
}

func exportedValues(req *lianav1.ExportVerticesRequest) cli.Values {
	values := cli.Values{HasMetric: func(vertexType, metric string) bool {
		return vertexType == req.VertexType && slices.Contains(req.Metrics, metric)
	}}
	for _, count := range req.Counts {
		values.EdgeTypes = append(values.EdgeTypes, count.Type)
	}
	return values
}

func addExportedCounts(req *lianav1.ExportVerticesRequest, counts []string) error {
	lists, err := cli.ParseListKinds("--count", counts)
	if err != nil {
		return err
	}

	for _, list := range lists {
		req.Counts = append(req.Counts, &lianav1.ExportedCount{
			Type:         list.Type,
			Direction:    list.Direction,
			NeighborType: list.NeighborType,
			Label:        list.Label,
		})
	}
	return nil
}

// selectAllValues adds every count and metric of the vertex type. The server reports an unknown type.
func selectAllValues(req *lianav1.ExportVerticesRequest, schema *graph.Schema) {
	vertexType, ok := schema.VertexType(req.VertexType)
	if !ok {
		return
	}

	for _, def := range schema.EdgeTypes() {
		isFirstVariant := def == def.Variants()[0]
		if def.From == vertexType && isFirstVariant {
			req.Counts = append(req.Counts, &lianav1.ExportedCount{Type: def.Name, Direction: lianav1.Direction_OUT})
		}
		if def.To == vertexType && !def.Symmetric {
			req.Counts = append(req.Counts, &lianav1.ExportedCount{Type: def.Name, Direction: lianav1.Direction_IN})
		}
	}

	for _, def := range schema.Metrics(vertexType) {
		req.Metrics = append(req.Metrics, def.Name)
	}
}

// vertexColumns names the values of a vertex. The names need no quoting in SQL.
func vertexColumns(req *lianav1.ExportVerticesRequest) ([]string, error) {
	suffixes := map[lianav1.Direction]string{lianav1.Direction_IN: "_in", lianav1.Direction_OUT: "_out"}

	var columns []string
	for _, count := range req.Counts {
		name := count.Type + suffixes[count.Direction]
		if count.NeighborType != "" {
			name += "_" + count.NeighborType
		}
		if count.Label != "" {
			name += "_" + labelInColumnName(count.Label)
		}
		columns = append(columns, name)
	}
	columns = append(columns, req.Metrics...)

	for i, name := range columns {
		if name == export.VertexIDColumn || slices.Contains(columns[:i], name) {
			return nil, cli.Usagef("two columns would have the name %q; select one with --count and --metric", name)
		}
	}
	return columns, nil
}

func labelInColumnName(label string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_"
	if strings.Trim(label, plain) != "" {
		return hex.EncodeToString([]byte(label))
	}
	return label
}
