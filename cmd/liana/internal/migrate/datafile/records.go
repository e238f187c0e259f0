package datafile

import (
	"bytes"
	"errors"
	"io"
	"slices"
)

const byteOrderMark = "\ufeff"

// recordReader splits lines into records. It skips blank lines, comments and the spaces around
// unquoted values. Unlike encoding/csv, it limits the record size, continues with the next line
// after a stray quote, and distinguishes NULL from "NULL".
type recordReader struct {
	dialect
	lines     *lineReader
	separator []byte // the delimiter, or nil for runs of whitespace
	// startsNull is true for the first byte of each NULL marker. It keeps the common case fast.
	startsNull [256]bool
	fields     [][]byte
	// scratch holds the contents of fields after unescaping. The current field is scratch[start:].
	// It is never nil, because a nil field is NULL.
	scratch []byte
	start   int
}

func newRecordReader(data io.Reader, d dialect, at Bookmark) *recordReader {
	r := &recordReader{dialect: d, lines: newLineReader(data, d.terminator, at), scratch: []byte{}}
	if d.delimiter != whitespace {
		r.separator = []byte(d.delimiter)
	}
	for _, marker := range d.nulls {
		if marker != "" {
			r.startsNull[marker[0]] = true
		}
	}
	return r
}

// next reads the next record with all of its fields into out, or returns io.EOF.
func (r *recordReader) next(out *Record) error {
	for {
		first, err := r.lines.next()
		if err != nil {
			return err
		}

		first.text = bytes.TrimPrefix(first.text, []byte(byteOrderMark)) // Concatenated files have several.
		if r.separator == nil {
			first.text = bytes.TrimLeft(first.text, blanks)
		}

		*out = Record{Number: first.number, After: first.after, Text: first.text}
		switch {
		case first.tooLong:
			return Rejectf("the line is longer than %d bytes", MaxRecordBytes)
		case first.number <= r.preamble || r.isIgnored(first.text):
			continue
		case r.hasEscapes():
			return r.readEscaped(first, out)
		case r.unknownEscapes && endsWithEscape(first.text):
			return r.rejectContinued(first, out)
		case r.quoting == quoteCSV && bytes.IndexByte(first.text, '"') >= 0:
			return r.readQuoted(first, out)
		}

		out.Fields = r.split(first.text)
		return nil
	}
}

// isIgnored reports whether a line is blank, a comment, or an empty spreadsheet row such as ",,".
func (r *recordReader) isIgnored(text []byte) bool {
	switch {
	case len(text) == 0:
		return true
	case r.comment != "" && text[0] == r.comment[0]:
		return hasPrefix(text, r.comment) || string(text)+" " == r.comment
	}

	for more := true; more; {
		var field []byte
		field, text, more = r.cut(text)
		if field = bytes.TrimSpace(field); len(field) > 0 && string(field) != `""` {
			return false
		}
	}
	return true
}

// cut slices text around the first delimiter.
func (r *recordReader) cut(text []byte) (field, rest []byte, found bool) {
	if r.separator != nil {
		return bytes.Cut(text, r.separator)
	}
	end := bytes.IndexAny(text, blanks)
	if end < 0 {
		return text, nil, false
	}
	rest = bytes.TrimLeft(text[end:], blanks)
	return text[:end], rest, len(rest) > 0
}

// isNull reports whether an unquoted field is a NULL marker.
func (r *recordReader) isNull(field []byte) bool {
	if len(field) == 0 || !r.startsNull[field[0]] {
		return false
	}
	for _, marker := range r.nulls {
		if string(field) == marker {
			return true
		}
	}
	return false
}

// unquotedValue returns the value of a field that has no quotes. It is nil for NULL.
func (r *recordReader) unquotedValue(field []byte) []byte {
	if !r.keepSpaces {
		if trimmed := bytes.TrimSpace(field); trimmed != nil {
			field = trimmed
		} else {
			field = []byte{}
		}
	}

	if r.isNull(field) {
		return nil
	}
	return field
}

// split splits text at the delimiters, ignoring quotes.
func (r *recordReader) split(text []byte) [][]byte {
	r.fields = r.fields[:0]
	for {
		field, rest, found := r.cut(text)
		r.fields = append(r.fields, r.unquotedValue(field))
		if !found {
			return r.fields
		}
		text = rest
	}
}

// readQuoted reads a record that contains quotes and may span lines. If the quoting is invalid, it
// rejects only the first line, so that a stray quote does not swallow the following rows.
func (r *recordReader) readQuoted(first line, out *Record) error {
	first = first.clone()
	out.Text = first.text
	r.fields = r.fields[:0]
	r.scratch = r.scratch[:0]

	open, err := r.scan(first.text, false)
	var more []line
	for ending := first.ending; open && err == nil; {
		next, readErr := r.lines.next()
		if errors.Is(readErr, io.EOF) {
			err = Rejectf("a quoted field is not closed before the end of the file; the file may be truncated")
			break
		}
		if readErr != nil {
			return readErr
		}

		next = next.clone()
		more = append(more, next)
		r.scratch = append(r.scratch, ending...)
		ending = next.ending
		if len(r.scratch)+len(next.text) > MaxRecordBytes || next.tooLong {
			err = Rejectf("a quoted field is not closed within %d bytes", MaxRecordBytes)
			break
		}

		open, err = r.scan(next.text, true)
	}
	if err != nil {
		r.lines.unread(more)
		return err
	}

	if len(more) > 0 {
		out.After = more[len(more)-1].after
	}
	out.Fields = r.fields
	return nil
}

// scan appends the fields of one line to r.fields. open indicates that the line starts inside a
// quoted field, and the result indicates that it ends inside one.
func (r *recordReader) scan(text []byte, open bool) (bool, error) {
	for {
		if start := bytes.TrimLeft(text, " "); !open && hasPrefix(start, `"`) && !hasPrefix(r.separator, " ") {
			text = start
		}

		if !open && !hasPrefix(text, `"`) {
			field, rest, found := r.cut(text)
			if bytes.IndexByte(field, '"') >= 0 {
				return false, Rejectf("field %d: a quote inside a field that is not quoted (see --quoting)",
					len(r.fields)+1)
			}

			r.fields = append(r.fields, r.unquotedValue(field))
			if !found {
				return false, nil
			}
			text = rest
			continue
		}

		if !open {
			r.start = len(r.scratch)
			text = text[1:]
		}
		rest, closed := r.unquote(text)
		if !closed {
			return true, nil
		}

		extra, rest, found := r.cut(rest)
		if !isBlank(extra) {
			return false, Rejectf("field %d: text after the closing quote; want a delimiter or the end of the line",
				len(r.fields))
		}
		if !found {
			return false, nil
		}
		text = rest
		open = false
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

func isBlank(text []byte) bool { return len(bytes.TrimSpace(text)) == 0 }

func endsWithEscape(text []byte) bool {
	return (len(text)-len(bytes.TrimRight(text, `\`)))%2 == 1
}

// escapedText returns the text of a line, including any carriage returns at its end that belong to
// the last value. MySQL does not escape them unless they are part of its line terminator.
func (r *recordReader) escapedText(l line) []byte {
	if r.terminator != '\n' {
		return l.text
	}
	returns := bytes.TrimSuffix(l.ending, []byte("\n"))
	if r.crlf {
		returns = bytes.TrimSuffix(returns, []byte("\r"))
	}
	return append(slices.Clip(l.text), returns...)
}

// rejectContinued rejects a line that may end with an escaped line break. It also consumes the
// lines that would continue it, which could otherwise be mistaken for rows.
func (r *recordReader) rejectContinued(first line, out *Record) error {
	if err := r.readEscaped(first, out); err != nil && !errors.As(err, new(*RecordError)) {
		return err
	}
	return Rejectf("lines %d to %d: %s", first.number, out.After.Line, ambiguousBackslash)
}

// readEscaped reads a record with backslash escapes, as written by PostgreSQL's COPY and MySQL's
// SELECT INTO OUTFILE. MySQL escapes a line break with a backslash at the end of the line.
func (r *recordReader) readEscaped(first line, out *Record) error {
	text := r.escapedText(first)
	if !bytes.ContainsAny(text, `\"`) {
		out.Fields = r.split(text)
		return nil
	}

	text = bytes.Clone(text)
	out.Text = text
	for last := text; endsWithEscape(last); {
		next, err := r.lines.next()
		if errors.Is(err, io.EOF) {
			return Rejectf("the file ends with a backslash; it may be truncated")
		} else if err != nil {
			return err
		}

		out.After = next.after
		last = r.escapedText(next)
		if len(text) <= MaxRecordBytes {
			text = append(append(text, '\n'), last...)
		}
		if next.tooLong {
			return Rejectf("the record is longer than %d bytes", MaxRecordBytes)
		}
	}

	if len(text) > MaxRecordBytes {
		return Rejectf("the record is longer than %d bytes", MaxRecordBytes)
	}

	r.fields = r.fields[:0]
	r.scratch = r.scratch[:0]
	for more := true; more; {
		var err error
		if text, more, err = r.unescape(text); err != nil {
			return err
		}
	}
	out.Fields = r.fields
	return nil
}

// unescape appends the first field of text to r.fields. It returns the text after the delimiter, and
// whether there was one.
func (r *recordReader) unescape(text []byte) (rest []byte, found bool, err error) {
	const letters, controls = "0bfnrtvZ", "\x00\b\f\n\r\t\v\x1a"
	start := len(r.scratch)
	end := 0
	terminator := r.separator

	quoted := r.quoting == quoteEnclosed && hasPrefix(text, `"`)
	if quoted {
		end, terminator = 1, []byte(`"`)
	}

	for ; end < len(text) && !bytes.HasPrefix(text[end:], terminator); end++ {
		c := text[end]
		if c == '"' && r.quoting == quoteEnclosed {
			return nil, false, Rejectf("field %d: a quote inside a field that is not quoted (see --quoting)",
				len(r.fields)+1)
		}
		if c == '\\' && end+1 < len(text) {
			end++
			c = text[end]
			if i := bytes.IndexByte([]byte(letters), c); i >= 0 {
				c = controls[i]
			}
		}
		r.scratch = append(r.scratch, c)
	}

	field := r.scratch[start:len(r.scratch):len(r.scratch)]
	raw := text[:end]
	if r.isNull(raw) {
		field = nil
	}
	r.fields = append(r.fields, field)

	rest = text[end:]
	closed := true
	if quoted {
		rest, closed = bytes.CutPrefix(rest, terminator)
	}
	rest, found = bytes.CutPrefix(rest, r.separator)
	atFieldEnd := found || len(rest) == 0
	switch {
	case !closed || !atFieldEnd:
		return nil, false, Rejectf("field %d: want a closing quote before the delimiter or the end of the line",
			len(r.fields))
	case !quoted && r.delimiter != "\t" && hasPrefix(raw, `"`) && bytes.HasSuffix(raw, []byte(`"`)):
		// A tab-separated file is exempt, because PostgreSQL never encloses its values.
		return nil, false, Rejectf("field %d: the value is in quotes; use --quoting enclosed", len(r.fields))
	}
	return rest, found, nil
}
