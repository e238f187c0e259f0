package datafile

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// delimitedReader selects columns from the records of delimited text.
type delimitedReader struct {
	records    *recordReader
	selection  Selection
	skipHeader bool
	names      []string // File.Names
	// encoding is the name of the file's encoding, or "" for UTF-8.
	encoding string
	// checkText is true if values must be checked for signs of a wrong encoding.
	checkText bool
	fields    [][]byte
}

func newDelimitedReader(
	data io.Reader, d dialect, s Selection, at Bookmark, in *input, names []string,
) *delimitedReader {
	checkText := in.encoding != ""
	if s.Verbatim {
		d.nulls = nil
		d.unknownEscapes = false
	} else if !utf8.Valid(in.head) {
		checkText = true
	}

	return &delimitedReader{
		records:    newRecordReader(data, d, at),
		selection:  s,
		skipHeader: s.Header && at.Line == 0,
		names:      names,
		encoding:   in.encoding,
		checkText:  checkText,
		fields:     make([][]byte, len(s.Columns)),
	}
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

	if len(out.Fields) != r.selection.Width {
		return Rejectf("the row has %s, want %d (see --columns and --delimiter)",
			cli.Plural(len(out.Fields), "field"), r.selection.Width)
	}
	if r.selection.Header && slices.EqualFunc(out.Fields, r.names,
		func(field []byte, name string) bool { return string(bytes.TrimSpace(field)) == name }) {
		return Rejectf("the row repeats the header; if several files were concatenated, use --policy skip")
	}

	for i := range r.selection.Columns {
		index := r.selection.Columns[i].Index
		field := out.Fields[index]
		r.fields[i] = field
		if r.selection.Columns[i].Unchecked {
			continue
		}

		if r.checkText && !isDecoded(field, r.encoding) {
			return Rejectf("field %d: %s", index+1, encodingProblem(r.encoding))
		}
		if r.records.unknownEscapes && r.mayBeEscaped(field) {
			return Rejectf("field %d: %s", index+1, ambiguousBackslash)
		}
	}
	out.Fields = r.fields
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

// isDecoded reports whether text was valid in its original encoding. Decoders replace invalid input
// with U+FFFD instead of failing.
func isDecoded(text []byte, encoding string) bool {
	if encoding == "" {
		return utf8.Valid(text)
	}
	return !bytes.ContainsRune(text, utf8.RuneError)
}

func encodingProblem(encoding string) string {
	if encoding == "" {
		return "not valid UTF-8; name the file's encoding with --encoding, such as windows-1252"
	}
	return "not valid " + encoding + "; check --encoding"
}
