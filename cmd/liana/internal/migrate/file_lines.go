package migrate

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// MaxRecordBytes is the maximum size of a record in an input file. It bounds memory use.
const MaxRecordBytes = 1 << 20

// filePosition is a line boundary in the decompressed file.
type filePosition struct {
	// Offset and Line count the bytes and lines before the position.
	Offset int64  `json:"offset"`
	Line   uint64 `json:"line"`
}

// line is one line of the file. Its text excludes the terminator.
type line struct {
	text []byte
	// ending is "\n", "\r\n", or empty at the end of the file.
	ending string
	number uint64
	// after holds the file position at which the next line starts.
	after filePosition
	// tooLong is set if the line exceeds MaxRecordBytes. The text is then incomplete.
	tooLong bool
}

// lineReader reads lines and tracks their positions.
type lineReader struct {
	r          *bufio.Reader
	pos        filePosition
	pushedBack []line // stack of lines passed to unread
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

// read consumes input through the next '\n'. It discards data beyond MaxRecordBytes.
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

// unread pushes lines back, to be read again in order. The caller must clone the lines first.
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
