package migrate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"
)

// record is one row of the file, split into fields.
type record struct {
	// line is the number of the record's first line.
	line   uint64
	fields [][]byte
	// after holds the file position at which the next record starts.
	after filePosition
	// text is the raw input to show in the --rejects file if the row is rejected.
	text []byte
}

// rowError reports an invalid row. Reading can continue after it.
type rowError struct{ reason string }

func (e *rowError) Error() string { return e.reason }

func rejectf(format string, args ...any) error {
	return &rowError{fmt.Sprintf(format, args...)}
}

// recordReader splits lines into records and skips blank lines. A one-character delimiter enables
// CSV quoting (RFC 4180); a longer one disables it. Unlike encoding/csv, recordReader limits the
// record size, and continues with the next line after a stray quote.
type recordReader struct {
	lines     *lineReader
	delimiter []byte
	quoting   bool
	fields    [][]byte
	// scratch holds the contents of quoted fields after unescaping. The current field is scratch[start:].
	scratch []byte
	start   int
}

func newRecordReader(lines *lineReader, delimiter string) *recordReader {
	return &recordReader{lines: lines, delimiter: []byte(delimiter), quoting: utf8.RuneCountInString(delimiter) == 1}
}

// next returns the next record, or io.EOF. The record is valid until the next call. If the error is
// a *rowError, the record's line number, text and end position are still set.
func (r *recordReader) next() (record, error) {
	for {
		first, err := r.lines.next()
		if err != nil {
			return record{}, err
		}
		out := record{line: first.number, after: first.after, text: first.text}
		switch {
		case first.tooLong:
			return out, rejectf("the line is longer than %d bytes", MaxRecordBytes)
		case len(first.text) == 0:
			continue
		case !r.quoting || bytes.IndexByte(first.text, '"') < 0:
			out.fields = r.split(first.text)
			return out, nil
		}
		return r.readQuoted(first)
	}
}

// split splits text at the delimiters, ignoring quotes.
func (r *recordReader) split(text []byte) [][]byte {
	r.fields = r.fields[:0]
	for {
		before, rest, found := bytes.Cut(text, r.delimiter)
		r.fields = append(r.fields, before)
		if !found {
			return r.fields
		}
		text = rest
	}
}

// readQuoted reads a record that contains quotes and may span lines. If the quoting is invalid, it
// rejects only the first line, so that a stray quote does not swallow the following rows.
func (r *recordReader) readQuoted(first line) (record, error) {
	first = first.clone()
	out := record{line: first.number, after: first.after, text: first.text}
	r.fields, r.scratch = r.fields[:0], r.scratch[:0]
	open, err := r.scan(first.text, false)
	var more []line
	for ending := first.ending; open && err == nil; {
		next, readErr := r.lines.next()
		if errors.Is(readErr, io.EOF) {
			return out, fmt.Errorf("line %d: a quoted field is not closed before the end of the file; the file may be truncated", first.number)
		}
		if readErr != nil {
			return out, readErr
		}
		next = next.clone()
		more = append(more, next)
		r.scratch = append(r.scratch, ending...)
		ending = next.ending
		if len(r.scratch)+len(next.text) > MaxRecordBytes || next.tooLong {
			err = rejectf("a quoted field is not closed within %d bytes", MaxRecordBytes)
			break
		}
		open, err = r.scan(next.text, true)
	}
	if err != nil {
		r.lines.unread(more)
		return out, err
	}
	if len(more) > 0 {
		out.after = more[len(more)-1].after
	}
	out.fields = r.fields
	return out, nil
}

// scan appends the fields of one line to r.fields. open indicates that the line starts inside a
// quoted field, and the result indicates that it ends inside one.
func (r *recordReader) scan(text []byte, open bool) (bool, error) {
	for {
		if !open && (len(text) == 0 || text[0] != '"') {
			field, rest, found := bytes.Cut(text, r.delimiter)
			if bytes.IndexByte(field, '"') >= 0 {
				return false, rejectf("field %d: a quote inside a field that is not quoted", len(r.fields)+1)
			}
			r.fields = append(r.fields, field)
			if !found {
				return false, nil
			}
			text = rest
			continue
		}
		if !open {
			r.start, text = len(r.scratch), text[1:]
		}
		rest, closed := r.unquote(text)
		switch {
		case !closed:
			return true, nil
		case len(rest) == 0:
			return false, nil
		case !bytes.HasPrefix(rest, r.delimiter):
			return false, rejectf("field %d: text after the closing quote; want a delimiter or the end of the line", len(r.fields))
		}
		text, open = rest[len(r.delimiter):], false
	}
}

// unquote appends text to the current quoted field, up to the closing quote. It returns the text
// after that quote, and whether the quote was found.
func (r *recordReader) unquote(text []byte) (rest []byte, closed bool) {
	for {
		quote := bytes.IndexByte(text, '"')
		if quote < 0 {
			r.scratch = append(r.scratch, text...)
			return nil, false
		}
		r.scratch = append(r.scratch, text[:quote]...)
		text = text[quote+1:]
		if len(text) > 0 && text[0] == '"' {
			r.scratch = append(r.scratch, '"')
			text = text[1:]
			continue
		}
		r.fields = append(r.fields, r.scratch[r.start:len(r.scratch):len(r.scratch)])
		return text, true
	}
}
