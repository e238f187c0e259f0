package commands

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"
)

// fileFlags are the flags of `import edges`.
type fileFlags struct {
	importFlags
	mapping mapping
	gzip    bool
}

func (f *fileFlags) register(cmd *cobra.Command) {
	f.importFlags.register(cmd, "FILE")
	f.mapping.register(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.mapping.Columns, "columns", "src,dst", "what the columns hold: "+columnForms)
	flags.StringVar(&f.mapping.Delimiter, "delimiter", ",", `what separates columns: one character (CSV with quotes) or several ("::", no quotes); \t is a tab`)
	flags.BoolVar(&f.mapping.Header, "header", false, "pass over the first row")
	flags.BoolVar(&f.gzip, "gzip", false, "the file must be gzip (it is also recognised by itself)")
}

func (c *cli) importFileCommand() *cobra.Command {
	flags := new(fileFlags)
	cmd := &cobra.Command{
		Use:   "edges FILE",
		Short: "Add the edges of a CSV or other column file",
		Long: `Add the edges of a file with one row an edge ("-": the standard input).

Each row is created, already there, or rejected, and the summary counts them:
read = created + already there + rejected. Rejected rows are told with their line
number. Under policy stop the import ends at the first bad row (exit code 1): the
rows before it are in. Under policy skip it goes on (exit code 3 at the end).

Progress is kept beside the file. An import that was interrupted goes on from
there when the same command is run again; a row that was sent but not yet
answered then counts as already there. The progress file goes when all is done.`,
		Example: `  liana import edges ratings.dat --type like --from user --to note --columns src,dst,-,time_s --delimiter '::'
  liana import edges likes.csv.gz --type like --from user --to note --columns src,dst,time --header --policy skip --rejects bad.csv
  liana import edges edges.csv --type like --from user --to note --columns src,type,dst,time,properties --header`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.check(cmd); err != nil {
				return err
			}
			if err := flags.mapping.compile(time.Now()); err != nil {
				return err
			}
			return c.importFile(cmd, args[0], flags)
		},
	}
	flags.register(cmd)
	return cmd
}

func (c *cli) importFile(cmd *cobra.Command, name string, flags *fileFlags) error {
	if name == "-" && flags.progressFile != "" {
		return usagef("--progress-file: an import from the standard input cannot be resumed; import a file instead")
	}
	file, err := openImport(name, c.stdin, flags.gzip)
	if err != nil {
		return err
	}
	defer file.close()
	job := &importJob{origin: &fileOrigin{file, flags}, noun: "file", unit: "line", mapping: &flags.mapping, spare: file.spare}
	if name != "-" {
		job.progressName = name + ".liana-progress"
	}
	return c.runImport(cmd, &flags.importFlags, job, []*mapping{&flags.mapping})
}

// fileOrigin is a file with what its columns hold.
type fileOrigin struct {
	file  *importFile
	flags *fileFlags
}

func (o *fileOrigin) identity() string { return o.file.identity }

func (o *fileOrigin) batches(ctx context.Context, after json.RawMessage) (batchSource, error) {
	var at position
	if after != nil {
		if err := json.Unmarshal(after, &at); err != nil {
			return nil, fmt.Errorf("the place in the progress file: %w", err)
		}
	}
	if at.Offset > 0 {
		if err := o.file.skip(at.Offset); err != nil {
			return nil, err
		}
	}
	rows := fileRows{newRecordReader(newLineReader(o.file.unpacked, at), o.flags.mapping.Delimiter), &o.flags.mapping, o.file}
	source := newRowSource(rows, &o.flags.importFlags)
	if at.Line == 0 && o.flags.mapping.Header {
		return source, source.skipHeader(ctx)
	}
	return source, nil
}

// fileRows are the records of a file as rows.
type fileRows struct {
	records *recordReader
	mapping *mapping
	file    *importFile
}

func (r fileRows) next(context.Context) (row, error) {
	record, err := r.records.next()
	return row{number: record.line, fields: record.fields, text: record.text, mapping: r.mapping, after: record.after}, err
}

func (r fileRows) share() float64 { return r.file.share() }
