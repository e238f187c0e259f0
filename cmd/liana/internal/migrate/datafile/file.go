// Package datafile reads records from delimited text, JSON Lines and Parquet files.
//
// [Open] detects the compression and the format from the content, never from the file name. It
// does not guess the encoding, which is UTF-8 unless a byte order mark or the options say otherwise.
// Every value is returned as text, so that callers need only one parser for all formats.
package datafile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// Format is the name of a supported file format.
type Format string

// These are the supported formats.
const (
	Delimited Format = "delimited text"
	JSONLines Format = "JSON Lines"
	Parquet   Format = "Parquet"
)

// Options override what Open detects. The fields correspond to the flags of "liana import edges".
// An empty string selects detection or the default.
type Options struct {
	// Delimiter is the text between two fields, or "whitespace" for any run of spaces and tabs.
	Delimiter string
	// Quoting is "csv" (RFC 4180), "backslash", "enclosed" (backslash escapes inside optional
	// quotes) or "none".
	Quoting string
	// Comment is the prefix of comment lines, or "none".
	Comment string
	// Encoding is a label from the WHATWG Encoding Standard, such as "windows-1252".
	Encoding string
	// SkipLines is the number of lines before the header or the first row.
	SkipLines uint16
	// Nulls lists the unquoted values that mean NULL in delimited text.
	Nulls []string
	// Gzip rejects input that is not compressed with gzip.
	Gzip bool
}

// Bookmark is a boundary between two records.
type Bookmark struct {
	// Offset counts the bytes of decompressed UTF-8 text before the bookmark. It is 0 for Parquet.
	Offset int64 `json:"offset"`
	// Line counts the lines or Parquet rows before the bookmark.
	Line uint64 `json:"line"`
}

// Record is one row of a file.
type Record struct {
	// Number is the number of the record's first line or of its Parquet row, starting at 1.
	Number uint64
	// Fields holds the selected values. A nil value is NULL.
	Fields [][]byte
	// Text identifies the record in error reports.
	Text []byte
	// After is the bookmark at which the next record starts.
	After Bookmark
}

// RecordError reports an invalid record. Reading can continue after it.
type RecordError struct{ reason string }

func (e *RecordError) Error() string { return e.reason }

// Rejectf returns a *RecordError with a formatted reason.
func Rejectf(format string, args ...any) error { return &RecordError{fmt.Sprintf(format, args...)} }

// Reader reads records in order.
type Reader interface {
	// Next reads a record, which is valid until the next call, or returns io.EOF. If the error is a
	// *RecordError, all of the record except for Fields is still set.
	Next(*Record) error
}

// Column identifies a value to read.
type Column struct {
	// Name is the column's name in JSON Lines and Parquet. Dots separate the names of nested values.
	Name string
	// Index is the column's position in delimited text, starting at 0.
	Index int
	// Nested allows the value to be a JSON object or array.
	Nested bool
	// Unchecked accepts any value, even one that cannot be converted to text exactly. Such columns must be
	// the last of a Selection.
	Unchecked bool
}

// Selection describes what to read.
type Selection struct {
	Columns []Column
	// CheckNewKey, if non-nil, is called with each key of a JSON Lines record that is not in
	// File.Names. The reader returns its error for that record.
	CheckNewKey func(name string) error

	// The remaining fields apply only to delimited text.

	// Width is the number of fields that each record must have.
	Width int
	// Blank lists the positions of columns that must have no value.
	Blank []int
	// Header skips the first record, and rejects later records that repeat it.
	Header bool
	// Verbatim keeps the spaces around values. It also disables NULL markers and the checks for invalid UTF-8
	// and a wrong quoting style.
	Verbatim bool
}

// File is an open data file.
type File struct {
	Format Format
	// Names lists the columns. For JSON Lines, these are the keys in the first records. For
	// delimited text, these are the fields of the first record, which may or may not be a header.
	Names []string
	// Empty is true if the file is text that has only blank lines.
	Empty bool
	// FirstLine is the number of the line that has the Names of delimited text.
	FirstLine uint64

	in      *input
	dialect dialect
	// width is the number of fields in most of the first rows of delimited text.
	width   int
	parquet columnarFile
	started bool // Read has been called
}

// Open opens a file, or stdin if name is "-".
func Open(name string, stdin io.Reader, opts Options) (*File, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	f := &File{in: &input{name: name, opts: opts}}
	if err := f.in.open(stdin); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if err := f.detect(opts); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	describesText := opts.Delimiter != "" || opts.Quoting != "" || opts.Comment != "" || opts.SkipLines > 0
	if f.Format != Delimited && describesText {
		err := errors.New(
			"--delimiter, --quoting, --comment and --skip-lines do not apply to JSON Lines or Parquet; omit them")
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// columnarFile is the part of *parquetFile that File uses. A field of the concrete type would make every importer
// compile the generic types of the Parquet library again.
type columnarFile interface {
	read(columns []Column, skip uint64) (Reader, error)
	fraction() float64
	closeReader()
}

func (f *File) detect(opts Options) (err error) {
	if f.in.isParquet {
		f.Format = Parquet
		parquet, err := openParquet(f.in)
		if err != nil {
			return err
		}
		f.parquet = parquet
		f.Names = parquet.names()
		return nil
	}

	head := f.in.head
	if err := checkTextFormat(f.in.name, head, opts); err != nil {
		return err
	}

	if jsonLinesStart.Match(head) {
		f.Format, f.Names = JSONLines, jsonNames(f.in.sample('\n'))
		f.dialect.terminator = '\n'
		return nil
	}

	f.Format, f.Empty = Delimited, len(bytes.TrimSpace(head)) == 0
	if f.dialect, err = detectDialect(head, opts); err != nil {
		return err
	}

	return f.readNames()
}

// readNames sets the fields that describe the first records of delimited text.
func (f *File) readNames() error {
	d := f.dialect
	d.nulls = nil
	records := newRecordReader(f.in.sample(d.terminator), d, Bookmark{})

	var record Record
	if err := records.next(&record); errors.Is(err, io.EOF) && f.in.complete && !f.Empty {
		return fmt.Errorf("no rows were read from %s, because each line is skipped, is a comment or has no values; "+
			"if the comments are data, use --comment none", f.in.name)
	}

	f.FirstLine = record.Number
	for _, field := range record.Fields {
		if f.in.opts.Encoding == "" && !utf8.Valid(field) {
			return errNotUTF8(f.in.name, record.Number, field)
		}
		f.Names = append(f.Names, strings.TrimSpace(string(field)))
	}

	f.width = len(f.Names)
	rows := make(map[int]int) // by width
	for range dialectLines {
		if records.next(&record) != nil {
			continue
		}
		width := len(record.Fields)
		if rows[width]++; rows[width] > rows[f.width] {
			f.width = width
		}
	}

	// A delimiter at the end of only the header adds no column.
	for len(f.Names) > f.width && f.Names[len(f.Names)-1] == "" {
		f.Names = f.Names[:len(f.Names)-1]
	}
	return nil
}

// Skipping describes delimited text as if Options.SkipLines were n. Only the fields of the result may be used.
func (f *File) Skipping(n uint16) (*File, error) {
	opts := f.in.opts
	opts.SkipLines = n
	other := &File{in: f.in}
	return other, other.detect(opts)
}

// Sample returns a reader for the start of the file, and invalidates earlier readers. Unlike Read,
// it does not consume standard input, for which the reader may end before the input does.
func (f *File) Sample(s Selection) (Reader, error) {
	if f.Seekable() {
		return f.Read(s, Bookmark{})
	}
	return f.textReader(f.in.sample(f.dialect.terminator), s, Bookmark{}), nil
}

// Read returns a reader that starts at the given bookmark, and invalidates earlier readers. Unless
// the file is seekable, Read may be called only once, with the zero bookmark.
func (f *File) Read(s Selection, at Bookmark) (Reader, error) {
	if f.Format == Parquet {
		return f.parquet.read(s.Columns, at.Line)
	}
	if f.started || at.Offset > 0 {
		if err := f.in.seek(at.Offset); err != nil {
			return nil, err
		}
	}
	f.started = true
	return f.textReader(f.in.data, s, at), nil
}

func (f *File) textReader(data io.Reader, s Selection, at Bookmark) Reader {
	if f.Format == JSONLines {
		return newJSONReader(newLineReader(data, '\n', at), s, f)
	}
	return newDelimitedReader(data, s, at, f)
}

// Seekable reports whether the file can be read more than once.
func (f *File) Seekable() bool { return f.in.seekable }

// Size returns the size of the file in bytes, or 0 if it is unknown.
func (f *File) Size() int64 { return f.in.size }

// Identity returns a string that changes if the file is modified. It is empty for standard input.
func (f *File) Identity() string { return f.in.identity }

// Fraction returns how much of the file has been read, from 0 to 1, or -1 if that is unknown.
func (f *File) Fraction() float64 {
	switch {
	case f.Format == Parquet:
		return f.parquet.fraction()
	case f.in.size == 0:
		return -1
	}
	return float64(f.in.raw.n) / float64(f.in.size)
}

// Describe returns what was detected, such as `delimited text, gzip, delimiter ","`.
func (f *File) Describe() string {
	parts := []string{string(f.Format), f.in.compression, f.in.encoding}
	if f.Format == Delimited {
		parts = append(parts, f.dialect.describe()...)
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}

// Close closes the file. It does not close standard input.
func (f *File) Close() error {
	if f.parquet != nil {
		f.parquet.closeReader()
	}
	return f.in.close()
}
