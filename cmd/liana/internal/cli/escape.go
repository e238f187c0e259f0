package cli

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/shellword"
)

// IDs, keys, labels and properties come from the users of an application. This file keeps them from acting on the
// terminal or the shell of an operator. Escape does that for a single value.

// ShellVertex formats v as an argument of a suggested command.
func ShellVertex(v *lianav1.Vertex) string { return shellword.Quote(v.GetType() + ":" + v.GetId()) }

// isUnprintable reports whether r must not reach a terminal within a text that may have several lines and columns.
func isUnprintable(r rune) bool { return !strconv.IsPrint(r) && r != '\n' && r != '\t' }

// isPrintableASCII is a quick test for the most common text that needs no escapes.
func isPrintableASCII(text []byte) bool {
	return !slices.ContainsFunc(text, func(c byte) bool { return c < ' ' || c > '~' })
}

// EscapeUnprintable replaces each unprintable character with its escape sequence in JSON, and invalid UTF-8 with
// U+FFFD. Compact or indented JSON keeps its meaning, because it has such characters only in strings.
func EscapeUnprintable(text string) string {
	if !strings.ContainsFunc(text, isUnprintable) && utf8.ValidString(text) {
		return text
	}

	var escaped strings.Builder
	for _, r := range text {
		if !isUnprintable(r) {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	return escaped.String()
}

// EscapeForTerminal returns w, or a writer that escapes unprintable characters if w is a terminal.
func EscapeForTerminal(w io.Writer) io.Writer {
	if !IsTerminal(w) {
		return w
	}
	return &escapingWriter{w: w}
}

// escapingWriter applies EscapeUnprintable to a stream.
type escapingWriter struct {
	w io.Writer
	// partial is the start of a character that the next write completes.
	partial string
}

func (e *escapingWriter) Write(p []byte) (int, error) {
	text := e.partial + string(p)
	end := 0
	for end < len(text) && utf8.FullRuneInString(text[end:]) {
		_, size := utf8.DecodeRuneInString(text[end:])
		end += size
	}

	e.partial = text[end:]
	if _, err := io.WriteString(e.w, EscapeUnprintable(text[:end])); err != nil {
		return 0, err
	}
	return len(p), nil
}
