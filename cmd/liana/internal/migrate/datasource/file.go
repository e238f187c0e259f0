package datasource

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
)

// FileOptions describe how to read a file of edges or counters. The fields correspond to the flags
// that "liana import edges" and "liana import counters" share. The zero value detects everything.
type FileOptions struct {
	datafile.Options
	ReadOptions
	// Columns lists either ROLE=NAME pairs or the role of each field, separated by commas. An entry
	// ROLE:=VALUE gives all rows the same value.
	Columns string
	// Header says whether delimited text starts with a header. Nil selects detection.
	Header *bool
	// TimeZone applies to dates that have none. The default is UTC.
	TimeZone string
	// TimeFormat is the format of all dates, as in strftime. By default, they must start with the year.
	TimeFormat string
	// Where lists conditions of the form COLUMN=VALUE or COLUMN!=VALUE. A row must satisfy all of them,
	// except that several values for the same column are alternatives.
	Where []string
	// AllowDamaged accepts text that looks as if another tool had damaged it. An export implies it.
	AllowDamaged bool `json:",omitempty"`
}

// dataFile is an open file whose columns have been resolved.
type dataFile struct {
	*datafile.File
	name    string
	columns *fileColumns
	zone    *time.Location
	format  dateFormat
	where   []string
	read    ReadOptions
	ids     idFormat
	choice  rowChoice
	logf    func(string, ...any)
	// allowDamaged is true if the file is an export, or if the user vouches for its values.
	allowDamaged bool
}

func openDataFile(
	name string, stdin io.Reader, opts FileOptions, kind recordKind, logf func(string, ...any),
) (*dataFile, error) {
	zone, err := parseTimeZone(opts.TimeZone, asFlags)
	if err != nil {
		return nil, err
	}
	format := dateFormat(opts.TimeFormat)
	if err := format.validate(asFlags); err != nil {
		return nil, err
	}
	ids, err := parseIDFormat(opts.IDWrappers, asFlags)
	if err != nil {
		return nil, err
	}
	file, err := datafile.Open(name, stdin, opts.Options)
	if err != nil {
		return nil, err
	}
	if err := checkWidth(file, opts); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if err := kind.checkExportVersion(file, opts); err != nil {
		return nil, errors.Join(err, file.Close())
	}

	f := &dataFile{
		File:   file,
		name:   name,
		zone:   zone,
		format: format,
		where:  opts.Where,
		read:   opts.ReadOptions,
		ids:    ids,
		logf:   logf,
	}
	f.columns, err = resolveColumns(file, kind, opts.Columns, opts.Header)
	foundNoHeader := err == nil && opts.Header == nil && !f.columns.selection.Header
	if err != nil || foundNoHeader {
		if titleErr := kind.checkTitle(file, opts); titleErr != nil {
			err = titleErr
		}
	}
	if err == nil {
		err = f.columns.addConditions(file, opts.Where)
	} else {
		err = f.withFirstRows(err)
	}
	if err == nil {
		err = f.checkHasRows()
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}

	f.allowDamaged = opts.AllowDamaged || f.columns.isExport
	if f.columns.isExport { // Its IDs are exact.
		f.ids.keepOthers = true
	} else if f.Format == datafile.JSONLines {
		f.columns.selection.CheckNewKey = f.checkNewKey
	}
	return f, nil
}

// withFirstRows adds the values of the first rows, including any header, to an error about the
// columns. Unlike ambiguityError, it does not need to know the roles of the columns.
func (f *dataFile) withFirstRows(err error) error {
	selection := datafile.Selection{Width: len(f.Names), Verbatim: true}
	for i, name := range f.Names {
		selection.Columns = append(selection.Columns, datafile.Column{Name: name, Index: i, Nested: true})
	}

	sample, sampleErr := f.Sample(selection)
	var rows string
	var record datafile.Record
	for n := 0; n < previewRows && sampleErr == nil && sample.Next(&record) == nil; n++ {
		var values []string
		for _, field := range record.Fields {
			values = append(values, fmt.Sprintf("%.80s", field))
		}
		rows += fmt.Sprintf("\n  %s %d: %s", f.rowNoun(), record.Number, quoteAll(values))
	}

	if rows == "" {
		return err
	}
	return fmt.Errorf("%w\nthe first rows are:%s", err, rows)
}

// checkHasRows returns an error if the columns cannot be read, or if the file's only row would be
// skipped as a header.
func (f *dataFile) checkHasRows() error {
	sample, err := f.Sample(f.columns.selection)
	if err != nil {
		return err
	}
	if errors.Is(sample.Next(new(datafile.Record)), io.EOF) && f.Format == datafile.Delimited &&
		slices.ContainsFunc(f.Names, isNumber) {
		return fmt.Errorf(
			"no rows were read: the only row, %s, is skipped as a header but looks like data; omit --header",
			quoteAll(f.Names))
	}
	return nil
}

func (f *dataFile) logNotices() {
	for _, notice := range f.columns.notices {
		f.logf("%s", notice)
	}
}

func (f *dataFile) rowNoun() string {
	if f.Format == datafile.Parquet {
		return "row"
	}
	return "line"
}

// baseInfo returns the part of Info that does not depend on the kind of records.
func (f *dataFile) baseInfo(settings any) Info {
	info := Info{
		Identity:       f.Identity(),
		Settings:       settings,
		Noun:           "file",
		RowNoun:        f.rowNoun(),
		MustImportRows: true,
		Filtered:       len(f.where) > 0,
		ids:            f.ids,
		ambiguities:    f.columnAmbiguities,
		format:         f.Describe() + "; columns " + strings.Join(f.columns.spec, ","),
	}
	if f.Seekable() {
		info.Path = f.name
		info.ProgressFile = f.name + ".liana-progress"
	}
	return info
}

// part returns the start of the file. newRows converts its records to edges or counters.
func (f *dataFile) part(newRows func(fileRecords) RowReader) sourcePart {
	return sourcePart{rows: func(context.Context, int) RowReader { return newRows(f.sampleRecords(false)) }}
}

// records returns a reader that resumes at a bookmark from a checkpoint.
func (f *dataFile) records(after json.RawMessage) (fileRecords, error) {
	at, err := decodeBookmark[datafile.Bookmark](after)
	if err != nil {
		return fileRecords{}, err
	}
	reader, err := f.Read(f.columns.selection, at)
	return fileRecords{file: f, reader: reader, record: datafile.Record{After: at}}, err
}

// sampleRecords returns a reader for the whole file, or for the start of standard input. If
// unfiltered is true, the reader returns all rows and marks those that --where excludes.
func (f *dataFile) sampleRecords(unfiltered bool) fileRecords {
	reader, err := f.Sample(f.columns.selection)
	return fileRecords{file: f, reader: sampleReader{reader, err, unfiltered}, unfiltered: unfiltered, sampling: true}
}

// selectedRecords is like sampleRecords for the rows that the import reads, but it does not hide a read error.
func (f *dataFile) selectedRecords() fileRecords {
	reader, err := f.Sample(f.columns.selection)
	return fileRecords{file: f, reader: sampleReader{reader, err, true}, sampling: true}
}

// sampleReader ends at a read error, which the check of the whole file reports later.
type sampleReader struct {
	datafile.Reader
	err error
	// strict returns the error instead, because duplicates cannot be resolved from part of a file.
	strict bool
}

func (r sampleReader) Next(record *datafile.Record) error {
	if r.err != nil {
		return r.err
	}
	err := r.Reader.Next(record)
	if err != nil && !IsRowError(err) && !r.strict {
		return io.EOF
	}
	return err
}

// fileRecords converts records to rows that have neither a mapping nor a counter yet.
type fileRecords struct {
	file                 *dataFile
	reader               datafile.Reader
	record               datafile.Record
	unfiltered, sampling bool
	// fields holds the value of each role in record.
	fields [][]byte
}

func (r *fileRecords) read(out *Row) error {
	for c := r.file.columns; ; {
		err := r.reader.Next(&r.record)
		*out = Row{Number: r.record.Number, Text: r.record.Text, After: r.record.After}
		if err != nil {
			return err
		}

		r.fields = append(append(r.fields[:0], r.record.Fields[:c.fromFile()]...), c.constants...)
		out.Fields = r.fields
		out.excluded = !c.matches(r.record.Fields)
		if r.unfiltered {
			return nil
		}
		if !out.excluded && !r.file.choice.dropped(out.Number) {
			return nil
		}
	}
}

func (r *fileRecords) Fraction() float64 { return r.file.Fraction() }
