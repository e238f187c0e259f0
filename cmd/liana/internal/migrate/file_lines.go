package migrate

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// MaxRecordBytes is the longest record of an import file, in bytes. Longer ones are
// rejected: memory stays bounded whatever the file holds.
const MaxRecordBytes = 1 << 20

// filePosition is a place between two lines of the (unpacked) file.
type filePosition struct {
	// Bytes before it, and lines before it.
	Offset int64  `json:"offset"`
	Line   uint64 `json:"line"`
}

// line is one line of the file, without its line end.
type line struct {
	text []byte
	// The line end as read: "\n", "\r\n", or empty at the end of the file.
	ending string
	number uint64
	// Where the next line begins.
	after filePosition
	// The line is longer than MaxRecordBytes; text holds its beginning.
	tooLong bool
}

// lineReader reads lines and can take some back.
type lineReader struct {
	r          *bufio.Reader
	pos        filePosition
	pushedBack []line // lines taken back; the next to be read is the last
	buf        []byte
}

func newLineReader(r io.Reader, at filePosition) *lineReader {
	return &lineReader{r: bufio.NewReaderSize(r, 1<<16), pos: at}
}

// next returns the next line, or io.EOF. Its text is valid until the following call.
func (l *lineReader) next() (line, error) {
	if n := len(l.pushedBack); n > 0 {
		last := l.pushedBack[n-1]
		l.pushedBack = l.pushedBack[:n-1]
		return last, nil
	}
	text, tooLong, err := l.read()
	if err != nil && !(errors.Is(err, io.EOF) && len(text) > 0) {
		return line{}, err
	}
	l.pos.Line++
	out := line{text: text, number: l.pos.Line, after: l.pos, tooLong: tooLong}
	switch {
	case bytes.HasSuffix(text, []byte("\r\n")):
		out.ending = "\r\n"
	case bytes.HasSuffix(text, []byte("\n")):
		out.ending = "\n"
	}
	out.text = text[:len(text)-len(out.ending)]
	if out.number == 1 {
		out.text = bytes.TrimPrefix(out.text, []byte("\ufeff")) // byte order mark
	}
	return out, nil
}

// read reads up to and including the next '\n' and moves the offset. Of an overlong
// line it returns the beginning and passes over the rest.
func (l *lineReader) read() (text []byte, tooLong bool, err error) {
	text, err = l.r.ReadSlice('\n')
	l.pos.Offset += int64(len(text))
	if !errors.Is(err, bufio.ErrBufferFull) {
		return text, false, err
	}
	l.buf = append(l.buf[:0], text...)
	for errors.Is(err, bufio.ErrBufferFull) {
		text, err = l.r.ReadSlice('\n')
		l.pos.Offset += int64(len(text))
		if len(l.buf)+len(text) > MaxRecordBytes {
			tooLong = true
		} else {
			l.buf = append(l.buf, text...)
		}
	}
	return l.buf, tooLong, err
}

// unread takes lines back; the first of them is read next. Their texts must not be
// shared with the reader's buffer.
func (l *lineReader) unread(lines []line) {
	for i := len(lines) - 1; i >= 0; i-- {
		l.pushedBack = append(l.pushedBack, lines[i])
	}
}

// clone copies the line's text out of the reader's buffer.
func (l line) clone() line {
	l.text = bytes.Clone(l.text)
	return l
}
