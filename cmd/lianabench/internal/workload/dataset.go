package workload

import (
	"bufio"
	"io"
	"strconv"
	"time"
)

// Source generates likes by calling emit for each one. It stops at the first error of emit.
type Source func(emit func(Edge) error) error

// Repeat returns a Source that generates like(0) to like(n-1).
func Repeat(n int, like func(i int) Edge) Source {
	return func(emit func(Edge) error) error {
		for i := range n {
			if err := emit(like(i)); err != nil {
				return err
			}
		}
		return nil
	}
}

// WriteCSV writes one line per like with the user ID, the note ID and the time in RFC 3339 format.
func (s Source) WriteCSV(w io.Writer) error {
	return s.WriteLines(w, func(line []byte, e Edge) []byte {
		line = append(strconv.AppendUint(line, e.Src, 10), ',')
		line = append(strconv.AppendUint(line, e.Dst, 10), ',')
		return time.UnixMicro(e.Time).UTC().AppendFormat(line, time.RFC3339Nano)
	})
}

// WriteLines writes one line per like, whose text format appends to its first argument.
func (s Source) WriteLines(w io.Writer, format func([]byte, Edge) []byte) error {
	out := bufio.NewWriterSize(w, 1<<16)
	var line []byte
	err := s(func(e Edge) error {
		line = append(format(line[:0], e), '\n')
		_, err := out.Write(line)
		return err
	})
	if err != nil {
		return err
	}
	return out.Flush()
}
