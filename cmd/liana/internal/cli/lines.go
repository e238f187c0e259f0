package cli

import (
	"bufio"
	"io"
)

// atomicPipeBytes is the largest write that Linux never divides, even if the pipe is full.
const atomicPipeBytes = 4096

// A LineBuffer collects the lines of a stream, to save system calls. Unlike a bufio.Writer, it passes on only whole
// lines, so a command that is killed leaves no partial line for its consumer.
type LineBuffer struct{ buffered *bufio.Writer }

// NewLineBuffer returns a LineBuffer that writes to w.
func NewLineBuffer(w io.Writer) LineBuffer {
	return LineBuffer{bufio.NewWriterSize(w, atomicPipeBytes)}
}

// Write adds one or more whole lines. After an error, all calls of Write and Flush fail.
func (b LineBuffer) Write(lines []byte) (int, error) {
	if len(lines) > b.buffered.Available() {
		if err := b.Flush(); err != nil {
			return 0, err
		}
	}
	return b.buffered.Write(lines)
}

// Flush writes the lines that have been collected.
func (b LineBuffer) Flush() error { return b.buffered.Flush() }
