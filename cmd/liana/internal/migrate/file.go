package migrate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/datafile"
)

// FileOptions describe how to read a file of edges or counters. The fields correspond to the flags
// that "liana import edges" and "liana import counters" share. The zero value detects everything.
type FileOptions struct {
	datafile.Options
	// Columns lists either ROLE=NAME pairs or the role of each field, separated by commas.
	Columns string
	// Header says whether delimited text starts with a header. Nil selects detection.
	Header *bool
	// TimeZone applies to dates that have none. The default is UTC.
	TimeZone string
}

// dataFile is an open file whose columns have been resolved.
type dataFile struct {
	*datafile.File
	name    string
	columns *fileColumns
	zone    *time.Location
}

func openDataFile(name string, stdin io.Reader, opts FileOptions, kind recordKind) (*dataFile, error) {
	zone, err := parseTimeZone(opts.TimeZone)
	if err != nil {
		return nil, err
	}
	file, err := datafile.Open(name, stdin, opts.Options)
	if err != nil {
		return nil, err
	}
	f := &dataFile{File: file, name: name, zone: zone}
	if f.columns, err = resolveColumns(file, kind, opts.Columns, opts.Header); err == nil {
		err = f.checkHasRows()
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return f, nil
}

// checkHasRows returns an error if the columns cannot be read, or if the file's only row would be
// skipped as a header.
func (f *dataFile) checkHasRows() error {
	sample, err := f.Sample(f.columns.selection)
	if err != nil {
		return err
	}
	if errors.Is(sample.Next(new(datafile.Record)), io.EOF) && f.Format == datafile.Delimited && slices.ContainsFunc(f.Names, isNumber) {
		return fmt.Errorf("no rows were read: the only row, %s, is skipped as a header but looks like data; omit --header", quoteAll(f.Names))
	}
	return nil
}

func (f *dataFile) logNotices(logf func(string, ...any)) {
	f.columns.logf = logf
	for _, notice := range f.columns.notices {
		logf("%s", notice)
	}
}

// baseInfo returns the part of sourceInfo that does not depend on the kind of records.
func (f *dataFile) baseInfo(settings any) sourceInfo {
	info := sourceInfo{identity: f.Identity(), settings: settings, noun: "file", rowNoun: "line", mustImportRows: true,
		format: f.Describe() + "; columns " + strings.Join(f.columns.spec, ",")}
	if f.Format == datafile.Parquet {
		info.rowNoun = "row"
	}
	if f.Seekable() {
		info.path, info.progressFile = f.name, f.name+".liana-progress"
	}
	return info
}

// records returns a reader that resumes at a position from a checkpoint.
func (f *dataFile) records(after json.RawMessage) (fileRecords, error) {
	at, err := decodePosition[datafile.Position](after)
	if err != nil {
		return fileRecords{}, err
	}
	reader, err := f.Read(f.columns.selection, at)
	return fileRecords{file: f.File, reader: reader}, err
}

// fileRecords converts records to rows that have neither a mapping nor a counter yet.
type fileRecords struct {
	file   *datafile.File
	reader datafile.Reader
	record datafile.Record
}

func (r *fileRecords) read(out *row) error {
	err := r.reader.Next(&r.record)
	*out = row{number: r.record.Number, fields: r.record.Fields, text: r.record.Text, after: r.record.After}
	return err
}

func (r *fileRecords) fraction() float64 { return r.file.Fraction() }
