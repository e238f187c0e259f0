package resp

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
)

// protocolError reports malformed input. The server closes the connection, because it cannot find
// the start of the next command.
type protocolError string

func (e protocolError) Error() string { return "ERR Protocol error: " + string(e) }

// crossProtocolError means that the input looks like HTTP. A malicious web page can make a browser send
// Redis commands in an HTTP request body, so the server closes the connection without executing them.
type crossProtocolError struct{ word string }

func (e crossProtocolError) Error() string {
	return fmt.Sprintf("%q is part of an HTTP request", e.word)
}

// maxLine limits the bytes in an inline command or a length header.
const maxLine = 64 << 10

// span is the index range [from, to).
type span struct{ from, to int }

// decoder parses commands incrementally. It resumes an incomplete command where it stopped, so
// input that arrives in small pieces is not parsed repeatedly.
type decoder struct {
	maxArgs, maxBytes int

	buf []byte
	// Invariant: start <= pos <= len(buf). Commands before start have been returned, and bytes
	// before pos have been parsed.
	start, pos int
	// These fields track the partly parsed command. argsLeft is 0 between commands. bulkLen is the
	// length of the next argument, or -1 if not yet known. spans holds the buffer ranges of the
	// arguments parsed so far.
	argsLeft, bulkLen, argBytes int
	spans                       []span
	args                        [][]byte // reused for each returned command
}

func newDecoder(maxArgs, maxBytes int) decoder {
	return decoder{maxArgs: maxArgs, maxBytes: maxBytes, bulkLen: -1}
}

// next returns the arguments of the next command. ok is false if the command has not fully arrived.
// The args slice is valid until the following call, and the bytes of each argument are valid until
// compact is called.
func (d *decoder) next() (args [][]byte, ok bool, err error) {
	args, ok, err = d.readCommand()
	if ok && isHTTP(args[0]) {
		return nil, false, crossProtocolError{string(args[0])}
	}
	return args, ok, err
}

func (d *decoder) readCommand() (args [][]byte, ok bool, err error) {
	for {
		if d.argsLeft == 0 {
			if d.pos == len(d.buf) {
				return nil, false, nil
			}

			if d.buf[d.start] != '*' {
				args, ok, err = d.readInline()
			} else {
				ok, err = d.readArrayHeader()
			}
			if err != nil {
				return nil, false, err
			}
			if !ok {
				return nil, false, nil
			}

			if len(args) > 0 {
				return args, true, nil
			}
			if d.argsLeft == 0 { // skip an empty command
				continue
			}
		}

		return d.readBulkStrings()
	}
}

// readLine returns the line at start without its "\r\n". Like Redis, it does not check the byte
// after '\r'.
func (d *decoder) readLine(start int, what string) (line []byte, ok bool, err error) {
	i := bytes.IndexByte(d.buf[start:], '\r')
	if i < 0 || start+i+1 == len(d.buf) {
		if len(d.buf)-start > d.maxLineLen() {
			return nil, false, protocolError("too big " + what)
		}
		return nil, false, nil
	}
	d.pos = start + i + 2
	return d.buf[start : start+i], true, nil
}

func (d *decoder) maxLineLen() int { return min(maxLine, d.maxBytes) }

func (d *decoder) readArrayHeader() (ok bool, err error) {
	line, ok, err := d.readLine(d.start, "mbulk count string")
	if !ok {
		return false, err
	}
	n, valid := parseInt64(line[1:])
	if !valid || n > int64(d.maxArgs) {
		return false, protocolError("invalid multibulk length")
	}
	d.spans = d.spans[:0]
	d.argBytes = 0
	d.bulkLen = -1
	if d.argsLeft = int(max(n, 0)); d.argsLeft == 0 {
		d.start = d.pos
	}
	return true, nil
}

// readBulkStrings reads the remaining elements of the current array.
func (d *decoder) readBulkStrings() (args [][]byte, ok bool, err error) {
	for ; d.argsLeft > 0; d.argsLeft-- {
		if d.bulkLen < 0 {
			if ok, err := d.readBulkHeader(); !ok {
				return nil, false, err
			}
		}

		if len(d.buf)-d.pos < d.bulkLen+2 {
			return nil, false, nil
		}
		d.spans = append(d.spans, span{d.pos, d.pos + d.bulkLen})
		d.pos += d.bulkLen + 2
		d.bulkLen = -1
	}

	d.start = d.pos
	d.args = d.args[:0]
	for _, s := range d.spans {
		d.args = append(d.args, d.buf[s.from:s.to:s.to])
	}
	return d.args, true, nil
}

func (d *decoder) readBulkHeader() (ok bool, err error) {
	if d.pos == len(d.buf) {
		return false, nil
	}
	if c := d.buf[d.pos]; c != '$' {
		return false, protocolError(fmt.Sprintf("expected '$', got '%c'", printable(c)))
	}
	line, ok, err := d.readLine(d.pos, "bulk count string")
	if !ok {
		return false, err
	}
	n, valid := parseInt64(line[1:])
	if !valid || n < 0 || n > int64(d.maxBytes-d.argBytes) {
		return false, protocolError("invalid bulk length")
	}
	d.bulkLen = int(n)
	d.argBytes += int(n)
	return true, nil
}

func printable(c byte) byte {
	if c < ' ' || c > '~' {
		return '?'
	}
	return c
}

// readInline reads an inline command. A blank line yields no arguments.
func (d *decoder) readInline() (args [][]byte, ok bool, err error) {
	i := bytes.IndexByte(d.buf[d.pos:], '\n')
	if i < 0 {
		d.pos = len(d.buf)
		if d.pos-d.start > d.maxLineLen() {
			return nil, false, protocolError("too big inline request")
		}
		return nil, false, nil
	}

	line := bytes.TrimSuffix(d.buf[d.start:d.pos+i], []byte("\r"))
	d.pos += i + 1
	d.start = d.pos
	if len(line) > d.maxLineLen() {
		return nil, false, protocolError("too big inline request")
	}

	d.args, ok = splitWords(d.args[:0], line)
	if !ok {
		return nil, false, protocolError("unbalanced quotes in request")
	}
	if len(d.args) > d.maxArgs {
		return nil, false, protocolError("too many arguments")
	}

	return d.args, true, nil
}

// isHTTP reports whether a command name is really the start of a line in an HTTP request.
func isHTTP(word []byte) bool {
	return bytes.EqualFold(word, []byte("POST")) || bytes.EqualFold(word, []byte("Host:"))
}

// freeSpace returns the unused part of the buffer, growing it to at least n bytes.
func (d *decoder) freeSpace(n int) []byte {
	if cap(d.buf)-len(d.buf) < n {
		grown := make([]byte, len(d.buf), max(2*cap(d.buf), len(d.buf)+n))
		copy(grown, d.buf)
		d.buf = grown
	}
	return d.buf[len(d.buf):cap(d.buf)]
}

func (d *decoder) commitRead(n int) { d.buf = d.buf[:len(d.buf)+n] }

// bytesNeeded returns the minimum number of additional bytes needed to complete the current argument.
func (d *decoder) bytesNeeded() int {
	if d.argsLeft == 0 || d.bulkLen < 0 {
		return 1
	}
	return max(1, d.pos+d.bulkLen+2-len(d.buf))
}

// compact discards the commands that d.next has already returned, which invalidates their
// arguments. It shrinks the buffer to targetSize if the remaining input fits.
func (d *decoder) compact(targetSize int) {
	rest := d.buf[d.start:]
	if cap(d.buf) > targetSize && len(rest)+d.bytesNeeded() <= targetSize {
		d.buf = append(make([]byte, 0, targetSize), rest...)
	} else if d.start > 0 {
		d.buf = d.buf[:copy(d.buf, rest)]
	}
	if d.start > 0 && d.argsLeft > 0 {
		for i := range d.spans {
			d.spans[i].from -= d.start
			d.spans[i].to -= d.start
		}
	}
	d.pos -= d.start
	d.start = 0
}

// splitWords splits a line at whitespace as Redis does. Double quotes allow the escapes \n, \r, \t,
// \b, \a and \xHH; single quotes allow only \'.
func splitWords(words [][]byte, line []byte) ([][]byte, bool) {
	for i := 0; ; {
		for i < len(line) && isSpace(line[i]) {
			i++
		}
		if i == len(line) {
			return words, true
		}
		word, n, ok := parseWord(line[i:])
		if !ok {
			return nil, false
		}
		words = append(words, word)
		i += n
	}
}

func isSpace(c byte) bool { return strings.IndexByte(" \t\n\v\f\r", c) >= 0 }

// parseWord returns the first word of line and the number of bytes consumed.
func parseWord(line []byte) (word []byte, n int, ok bool) {
	word = []byte{}
	var quote byte
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case quote == 0 && (isSpace(c) || c == 0):
			return word, i + 1, true
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case quote == 0:
			word = append(word, c)
		case c == '\\' && quote == '"' && i+3 < len(line) && line[i+1] == 'x' && isHex(line[i+2]) && isHex(line[i+3]):
			word, _ = hex.AppendDecode(word, line[i+2:i+4]) // Both digits are valid.
			i += 3
		case c == '\\' && quote == '"' && i+1 < len(line):
			i++
			word = append(word, unescape(line[i]))
		case c == '\\' && quote == '\'' && i+1 < len(line) && line[i+1] == '\'':
			i++
			word = append(word, '\'')
		case c == quote:
			if i+1 < len(line) && !isSpace(line[i+1]) {
				return nil, 0, false
			}
			return word, i + 1, true
		default:
			word = append(word, c)
		}
	}

	return word, len(line), quote == 0
}

func unescape(c byte) byte {
	if i := strings.IndexByte("nrtba", c); i >= 0 {
		return "\n\r\t\b\a"[i]
	}
	return c
}

func isHex(c byte) bool { return strings.IndexByte("0123456789abcdefABCDEF", c) >= 0 }

// parseInt64 accepts only canonical integers, as Redis does: no plus sign, leading zeros or "-0".
func parseInt64(b []byte) (int64, bool) {
	if len(b) == 0 || len(b) > 20 {
		return 0, false
	}

	digits := b
	neg := b[0] == '-'
	if neg {
		digits = b[1:]
	}
	if len(digits) == 0 {
		return 0, false
	}
	if digits[0] == '0' && len(b) > 1 { // Redis rejects leading zeros and "-0".
		return 0, false
	}

	u, ok := parseUint(digits)
	switch {
	case !ok:
		return 0, false
	case neg:
		return -int64(u), u <= 1<<63
	}
	return int64(u), u < 1<<63
}

// parseUint parses decimal digits.
func parseUint(digits []byte) (u uint64, ok bool) {
	if len(digits) == 0 || len(digits) > 20 {
		return 0, false
	}
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, false
		}
		d := uint64(c - '0')
		if u > (1<<64-1-d)/10 {
			return 0, false
		}
		u = u*10 + d
	}
	return u, true
}
