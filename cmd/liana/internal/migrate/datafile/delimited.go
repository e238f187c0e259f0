package datafile

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// delimitedReader selects columns from the records of delimited text.
type delimitedReader struct {
	records    *recordReader
	selection  Selection
	skipHeader bool
	file       *File
	// text is nil if the values need not be text. isUsed says for each position whether the value must be.
	text   *textCheck
	isUsed []bool
	fields [][]byte
}

func newDelimitedReader(data io.Reader, s Selection, at Bookmark, f *File) *delimitedReader {
	d := f.dialect
	if s.Verbatim {
		d.nulls = nil
		d.unknownEscapes = false
		d.keepSpaces = true
	}

	r := &delimitedReader{
		records:    newRecordReader(data, d, at),
		selection:  s,
		skipHeader: s.Header && at.Line == 0,
		file:       f,
		isUsed:     make([]bool, s.Width),
		fields:     make([][]byte, len(s.Columns)),
	}
	if !s.Verbatim || f.in.encoding != "" {
		r.text = &textCheck{in: f.in}
	}
	for _, column := range s.Columns {
		if !column.Unchecked && 0 <= column.Index && column.Index < s.Width {
			r.isUsed[column.Index] = true
		}
	}
	return r
}

func (r *delimitedReader) Next(out *Record) error {
	if r.skipHeader {
		r.skipHeader = false
		if err := r.records.next(out); err != nil && !errors.As(err, new(*RecordError)) {
			return err
		}
	}

	if err := r.records.next(out); err != nil {
		return err
	}

	if err := r.checkFields(out.Number, out.Fields); err != nil {
		return err
	}

	for i := range r.selection.Columns {
		index := r.selection.Columns[i].Index
		field := out.Fields[index]
		r.fields[i] = field
		if r.selection.Columns[i].Unchecked {
			continue
		}

		if r.records.unknownEscapes && r.mayBeEscaped(field) {
			return Rejectf("field %d: %s", index+1, ambiguousBackslash)
		}
	}
	out.Fields = r.fields
	return nil
}

// checkFields examines all fields of the record that starts on the given line.
func (r *delimitedReader) checkFields(line uint64, fields [][]byte) error {
	// If most rows end with a delimiter, the empty field after it is not a column. In a single row, it more likely
	// follows a value that has lost its quotes.
	width := r.selection.Width
	hasValue := func(field []byte) bool { return len(field) > 0 }
	if len(fields) == r.file.width && len(fields) > width && !slices.ContainsFunc(fields[width:], hasValue) {
		fields = fields[:width]
	}

	if len(fields) != width {
		return Rejectf("the row has %s, want %d (see --columns and --delimiter)",
			cli.Plural(len(fields), "field"), width)
	}
	if r.selection.Header && slices.EqualFunc(fields, r.file.Names,
		func(field []byte, name string) bool { return string(bytes.TrimSpace(field)) == name }) {
		return Rejectf("the row repeats the header; if several files were concatenated, use --policy skip")
	}

	for _, i := range r.selection.Blank {
		if hasValue(fields[i]) {
			return Rejectf("column %d has no name, but the value %.80q; give it a role, or add --ignore-columns %[1]d",
				i+1, fields[i])
		}
	}

	if r.text == nil {
		return nil
	}
	for i, field := range fields {
		if err := r.text.check(line, field, r.isUsed[i]); err != nil {
			return err
		}
	}
	return nil
}

const ambiguousBackslash = "a backslash is ambiguous; use --quoting backslash for a PostgreSQL or MySQL dump, " +
	"--quoting enclosed if MySQL also wrote quotes, or --quoting csv to keep it"

// mysqlEscape matches the escape sequences of SELECT INTO OUTFILE that are also valid CSV.
var mysqlEscape = regexp.MustCompile(`\\[\\0\r\n]`)

// mayBeEscaped reports whether a backslash in field could start an escape sequence. Most
// tab-separated files are database dumps. In other files, only MySQL's escapes are suspect, and
// only outside of JSON objects.
func (r *delimitedReader) mayBeEscaped(field []byte) bool {
	if bytes.IndexByte(field, '\\') < 0 {
		return false
	}
	if r.records.delimiter == "\t" {
		return true
	}
	return field[0] != '{' && mysqlEscape.Match(field)
}
