package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// exportStall is how long a server may prepare one message of an export.
const exportStall = 2 * time.Minute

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
		return usagef("--format: want csv, jsonl or parquet, got %q", f.format)
	}
	return nil
}

// exportText is what holds of all exports.
const exportText = `
An export is of the whole cluster at one moment after the command began: it has all
that was acknowledged before, and nothing without what went before it. Any node may be
asked. The state is kept for the export while it lasts, so writes go on.

With --output the data goes to a temporary file that gets its name when it is
complete; otherwise to the standard output.`

func (c *cli) exportCommand() *cobra.Command {
	return group("export", "Write edges or counters to a file", c.exportEdgesCommand(), c.exportCountersCommand())
}

func (c *cli) exportEdgesCommand() *cobra.Command {
	flags, kind := new(exportFlags), ""
	cmd := &cobra.Command{
		Use:   "edges",
		Short: "Write all visible edges as CSV, JSON lines or Parquet",
		Long: `Write all edges, by source vertex. CSV has the columns src,type,dst,time,properties:
vertices as type:id, time in microseconds since 1970, properties as a JSON object.
JSON lines hold one edge each, as the API's Edge. Parquet has the columns src_type,
src_id, type, dst_type, dst_id, time and properties.

An edge of a symmetric type appears once, with the smaller id as its source. The edges of
hidden vertices are not exported; only a backup keeps them.
` + exportText,
		Example: `  liana export edges --output edges.csv
  liana export edges --type like --format parquet --output likes.parquet
  liana export edges --type like --format jsonl | gzip > likes.jsonl.gz`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.export(flags, "edges", func(w io.Writer) (uint64, error) {
				rows := newRowWriter(flags.format, w, edgeLayout)
				n, err := c.eachEdge(cmd.Context(), kind, c.stallLimit(cmd, exportStall), rows.write)
				return n, errors.Join(err, rows.flushAfter(err))
			})
		},
	}
	cmd.Flags().StringVar(&kind, "type", "", "only edges of this type")
	flags.register(cmd)
	return cmd
}

func (c *cli) exportCountersCommand() *cobra.Command {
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
` + exportText,
		Example: `  liana export counters --output counters.csv
  liana export counters --format parquet --output counters.parquet`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.export(flags, "counters", func(w io.Writer) (uint64, error) {
				rows := newRowWriter(flags.format, w, counterLayout)
				n, err := c.eachCounter(cmd.Context(), c.stallLimit(cmd, exportStall), rows.write)
				return n, errors.Join(err, rows.flushAfter(err))
			})
		},
	}
	flags.register(cmd)
	return cmd
}

// export has write fill the file that the flags name, or the standard output, and tells how
// many rows there were.
func (c *cli) export(flags *exportFlags, unit string, write func(w io.Writer) (uint64, error)) error {
	if err := flags.check(); err != nil {
		return err
	}
	if flags.file == "" {
		n, err := write(c.stdout)
		if err == nil && !c.out.json {
			fmt.Fprintf(c.stderr, "%d %s exported\n", n, unit)
		}
		return err
	}
	var n uint64
	err := writeWhole(flags.file, func(w io.Writer) (err error) {
		n, err = write(w)
		return err
	})
	if err != nil {
		return err
	}
	return c.out.value(map[string]any{unit: n, "file": flags.file}, func(w io.Writer) {
		fmt.Fprintf(w, "%d %s exported to %s\n", n, unit, flags.file)
	})
}

// writeWhole writes a file under a temporary name beside it and renames it once it is
// complete and durable: nobody sees half of it, and an older file stays until then.
func writeWhole(name string, fill func(w io.Writer) error) (err error) {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*.tmp")
	if err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	defer func() {
		if err != nil {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}
	}()
	if err := fill(f); err != nil {
		return err
	}
	if err := f.Chmod(0o644); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	// The new name survives a power loss only after the directory is synced.
	dir, err := os.Open(filepath.Dir(name))
	if err == nil {
		err = errors.Join(dir.Sync(), dir.Close())
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	return nil
}

// eachEdge calls do with all edges of a type (empty: of all types) and returns their number.
func (c *cli) eachEdge(ctx context.Context, kind string, stall time.Duration, do func(*lianav1.Edge) error) (uint64, error) {
	client, err := c.admin()
	if err != nil {
		return 0, err
	}
	return eachRow(ctx, c, "edges", stall, func(ctx context.Context) (grpc.ServerStreamingClient[lianav1.ExportEdgesResponse], error) {
		return client.ExportEdges(ctx, &lianav1.ExportEdgesRequest{Type: kind})
	}, func(part *lianav1.ExportEdgesResponse) ([]*lianav1.Edge, float64) {
		return part.GetEdges(), part.GetDone()
	}, do)
}

// eachCounter calls do with all counters and returns their number.
func (c *cli) eachCounter(ctx context.Context, stall time.Duration, do func(*lianav1.ExportedCounter) error) (uint64, error) {
	client, err := c.admin()
	if err != nil {
		return 0, err
	}
	return eachRow(ctx, c, "counters", stall, func(ctx context.Context) (grpc.ServerStreamingClient[lianav1.ExportCountersResponse], error) {
		return client.ExportCounters(ctx, &lianav1.ExportCountersRequest{})
	}, func(part *lianav1.ExportCountersResponse) ([]*lianav1.ExportedCounter, float64) {
		return part.GetCounters(), part.GetDone()
	}, do)
}

// eachRow calls do with the rows of an export. rowsOf tells those of a message, and how much of
// the whole was read by then.
func eachRow[Part, Row any](ctx context.Context, c *cli, unit string, stall time.Duration,
	open func(context.Context) (grpc.ServerStreamingClient[Part], error), rowsOf func(*Part) ([]Row, float64), do func(Row) error,
) (n uint64, err error) {
	ctx, dog, cancel := newWatchdog(ctx, stall)
	defer cancel()
	stream, err := open(ctx)
	if err != nil {
		return 0, err
	}
	bar := c.newProgress(unit)
	defer bar.clear()
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil && errors.Is(context.Cause(ctx), errStalled) {
			return n, fmt.Errorf("export: %w for %s", errStalled, stall)
		}
		if err != nil {
			return n, err
		}
		dog.feed()
		rows, done := rowsOf(part)
		for _, row := range rows {
			if err := do(row); err != nil {
				return n, err
			}
			n++
		}
		bar.update(n, done)
	}
}
