package datafile

import (
	"bytes"
	"errors"
	"io"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// delimitedReader selects columns from the records of delimited text.
type delimitedReader struct {
	records    *recordReader
	selection  Selection
	skipHeader bool
	// encoding is the name of the file's encoding, or "" for UTF-8.
	encoding string
	// checkText is true if values must be checked for signs of a wrong encoding.
	checkText bool
	fields    [][]byte
}

func newDelimitedReader(data io.Reader, d dialect, s Selection, at Position, in *input) *delimitedReader {
	if s.Verbatim {
		d.nulls = nil
	}
	return &delimitedReader{
		records: newRecordReader(data, d, at), selection: s, skipHeader: s.Header && at.Line == 0,
		encoding: in.encoding, checkText: !s.Verbatim && (in.encoding != "" || !utf8.Valid(in.head)),
		fields: make([][]byte, len(s.Columns)),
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
		return Rejectf("the row has %s, want %d (see --columns and --delimiter)", cli.Plural(len(out.Fields), "field"), r.selection.Width)
	}
	for i := range r.selection.Columns {
		index := r.selection.Columns[i].Index
		field := out.Fields[index]
		if r.checkText && !isDecoded(field, r.encoding) {
			return Rejectf("field %d: %s", index+1, encodingProblem(r.encoding))
		}
		if r.records.unknownEscapes && bytes.IndexByte(field, '\\') >= 0 {
			return Rejectf("field %d: a backslash is ambiguous in a tab-separated file; "+
				"use --quoting backslash for a PostgreSQL or MySQL dump, or --quoting csv to keep it", index+1)
		}
		r.fields[i] = field
	}
	out.Fields = r.fields
	return nil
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
