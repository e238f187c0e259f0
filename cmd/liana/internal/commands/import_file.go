package commands

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/spf13/cobra"
)

// FileOptions are the flags of `import edges`.
type FileOptions struct {
	Mapping Mapping
	Gzip    bool
}

func addFileFlags(f *FileOptions, cmd *cobra.Command) {
	addMappingFlags(&f.Mapping, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.Mapping.Columns, "columns", "src,dst", "what the columns hold: "+FileColumnRoles)
	flags.StringVar(&f.Mapping.Delimiter, "delimiter", ",", `what separates columns: one character (CSV with quotes) or several ("::", no quotes); \t is a tab`)
	flags.BoolVar(&f.Mapping.Header, "header", false, "pass over the first row")
	flags.BoolVar(&f.Gzip, "gzip", false, "the file must be gzip (it is also recognised by itself)")
}

func newImportFileCommand(env *Env) *cobra.Command {
	flags := new(FileOptions)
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
	}
	addFileFlags(flags, cmd)
	configureImport(env, cmd, "FILE", func(_ context.Context, name string) (Source, error) {
		return OpenFile(name, env.Stdin, *flags)
	})
	return cmd
}

// OpenFile opens a delimited text file, which may be compressed with gzip. The name "-" selects
// stdin.
func OpenFile(name string, stdin io.Reader, opts FileOptions) (Source, error) {
	if err := opts.Mapping.compile(time.Now()); err != nil {
		return nil, err
	}
	file, err := openInput(name, stdin, opts.Gzip)
	if err != nil {
		return nil, err
	}
	return &fileSource{file, &opts.Mapping}, nil
}

// fileSource is a file with what its columns hold.
type fileSource struct {
	file    *inputFile
	mapping *Mapping
}

func (s *fileSource) Close() error { return s.file.close() }

func (s *fileSource) info() sourceInfo {
	info := sourceInfo{identity: s.file.identity, settings: s.mapping, noun: "file", rowNoun: "line",
		mappings: []*Mapping{s.mapping}}
	if name := s.file.name; name != "-" {
		info.path, info.progressFile = name, name+".liana-progress"
	}
	return info
}

func (s *fileSource) rows(_ context.Context, after json.RawMessage, _ int) (rowReader, error) {
	at, err := decodePosition[filePosition](after)
	if err != nil {
		return nil, err
	}
	if at.Offset > 0 {
		if err := s.file.skip(at.Offset); err != nil {
			return nil, err
		}
	}
	records := newRecordReader(newLineReader(s.file.data, at), s.mapping.Delimiter)
	if at.Line == 0 && s.mapping.Header {
		// The header is skipped even if it is malformed.
		var malformed *rowError
		if _, err := records.next(); err != nil && !errors.Is(err, io.EOF) && !errors.As(err, &malformed) {
			return nil, err
		}
	}
	return fileRows{records, s.mapping, s.file}, nil
}

// fileRows are the records of a file as rows.
type fileRows struct {
	records *recordReader
	mapping *Mapping
	file    *inputFile
}

func (r fileRows) next(context.Context) (row, error) {
	record, err := r.records.next()
	return row{number: record.line, fields: record.fields, text: record.text, mapping: r.mapping, after: record.after}, err
}

func (r fileRows) fraction() float64 { return r.file.fraction() }
