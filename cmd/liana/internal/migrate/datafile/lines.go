package datafile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
)

// MaxRecordBytes is the maximum size of a record in an input file. It bounds memory use.
const MaxRecordBytes = 1 << 20

// line is one line of the file. Its text excludes the terminator.
type line struct {
	text []byte
	// ending is the terminator and any carriage returns before it.
	ending []byte
	number uint64
	// after holds the file bookmark at which the next line starts.
	after Bookmark
	// tooLong is set if the line exceeds MaxRecordBytes. The text is then incomplete.
	tooLong bool
}

// lineReader reads lines and tracks their bookmarks.
type lineReader struct {
	r          *bufio.Reader
	terminator byte
	bookmark   Bookmark
	pushedBack []line // stack of lines passed to unread
	buf        []byte
}

func newLineReader(r io.Reader, terminator byte, at Bookmark) *lineReader {
	return &lineReader{r: bufio.NewReaderSize(r, 1<<16), terminator: terminator, bookmark: at}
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
	l.bookmark.Line++

	end := len(text)
	for end > 0 && (text[end-1] == l.terminator || text[end-1] == '\r') {
		end--
	}
	return line{text: text[:end], ending: text[end:], number: l.bookmark.Line, after: l.bookmark, tooLong: tooLong}, nil
}

// read consumes input through the next terminator. It discards data beyond MaxRecordBytes.
func (l *lineReader) read() (text []byte, tooLong bool, err error) {
	text, err = l.r.ReadSlice(l.terminator)
	l.bookmark.Offset += int64(len(text))
	if !errors.Is(err, bufio.ErrBufferFull) {
		return text, false, err
	}
	l.buf = append(l.buf[:0], text...)
	for errors.Is(err, bufio.ErrBufferFull) {
		text, err = l.r.ReadSlice(l.terminator)
		l.bookmark.Offset += int64(len(text))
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
	for _, next := range slices.Backward(lines) {
		l.pushedBack = append(l.pushedBack, next)
	}
}

// clone copies the line's text out of the reader's buffer.
func (l line) clone() line {
	l.text, l.ending = bytes.Clone(l.text), bytes.Clone(l.ending)
	return l
}
