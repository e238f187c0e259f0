package redislimit

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
)

const (
	// elementCost estimates the bytes that a client allocates per element of a RESP array, set or map.
	elementCost = 32
	// maxDepth limits nesting, because clients parse recursively.
	maxDepth = 32
	// maxHeader is enough for a type byte, any 64-bit length and CRLF.
	maxHeader = 24
)

// scanner finds the ends of RESP2 and RESP3 replies in a byte stream.
// See https://redis.io/docs/latest/develop/reference/protocol-spec/.
type scanner struct {
	limit, used int64

	line    []byte  // the first maxHeader bytes of the current line
	payload int64   // remaining bytes of a bulk string, including CRLF
	missing []int64 // number of elements still expected in each enclosing array, set or map
}

// scan consumes b and returns the offset at which the last complete reply ends, or 0.
func (s *scanner) scan(b []byte) (complete int, err error) {
	for at := 0; at < len(b); {
		n := len(b) - at
		ended := false
		if s.payload > 0 {
			n = int(min(int64(n), s.payload))
			s.payload -= int64(n)
			ended = s.payload == 0
		} else if n, ended, err = s.scanLine(b[at:]); err != nil {
			return 0, err
		}
		at += n
		if ended && s.endValue() {
			complete = at
		}
	}
	return complete, nil
}

// scanLine consumes b up to the end of the current line and reports whether a value ends there.
func (s *scanner) scanLine(b []byte) (n int, ended bool, err error) {
	end := bytes.IndexByte(b, '\n')
	if end >= 0 {
		b = b[:end+1]
	}
	s.line = append(s.line, b[:min(len(b), maxHeader-len(s.line))]...)
	if err = s.charge(int64(len(b))); err == nil && end >= 0 {
		ended, err = s.beginValue(s.line)
		s.line = s.line[:0]
	}
	return len(b), ended, err
}

// beginValue parses the first line of a value and reports whether that is the whole value.
func (s *scanner) beginValue(line []byte) (ended bool, err error) {
	switch line[0] {
	case '+', '-', ':', '_', ',', '#', '(':
		return true, nil
	case '$', '!', '=', '*', '~', '>', '%', '|':
	default:
		return false, fmt.Errorf("reply has unknown type %q; check that the server is Redis", line[0])
	}

	digits, whole := bytes.CutSuffix(line[1:], []byte("\r\n"))
	n, err := strconv.ParseInt(string(digits), 10, 64)
	minLength := int64(0)
	if line[0] == '$' || line[0] == '*' {
		minLength = -1 // RESP2 encodes null in this way.
	}
	if err != nil || !whole || n < minLength {
		return false, errors.New("reply header has an invalid length")
	}
	if n == -1 {
		return true, nil
	}

	n = min(n, s.limit) // Prevent overflow below. The clamped length is still rejected as too large.
	switch line[0] {
	case '$', '!', '=':
		s.payload = n + 2
		return false, s.charge(s.payload)
	case '%':
		n *= 2
	case '|':
		n = 2*n + 1 // A RESP3 attribute has n key-value pairs and then the actual value.
	}

	if n == 0 {
		return true, nil
	}

	if len(s.missing) == maxDepth {
		return false, fmt.Errorf("reply is nested deeper than %d levels", maxDepth)
	}
	s.missing = append(s.missing, n)
	return false, s.charge(n * elementCost)
}

// endValue counts a complete value and reports whether it completes a reply.
func (s *scanner) endValue() bool {
	for last := len(s.missing) - 1; last >= 0; last-- {
		if s.missing[last]--; s.missing[last] > 0 {
			return false
		}
		s.missing = s.missing[:last]
	}
	return true
}

func (s *scanner) charge(n int64) error {
	if s.used += n; s.used > s.limit {
		return fmt.Errorf("replies are larger than the limit of %d bytes per round trip; "+
			"look for oversized values with redis-cli --bigkeys", s.limit)
	}
	return nil
}
