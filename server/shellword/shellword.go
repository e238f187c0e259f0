// Package shellword quotes the values in commands that a message suggests, so that a user can paste the command
// whatever the values contain.
package shellword

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var plainWord = regexp.MustCompile(`^[\w./-][\w./:,=+@-]*$`)

// Quote returns a word that a POSIX shell reads as exactly text. The word has only printable characters.
func Quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	if utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}

	// The quote is written as a number too. A shell that predates $'...' then reads a wrong value, but runs nothing.
	var escaped strings.Builder
	for _, b := range []byte(text) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			fmt.Fprintf(&escaped, `\%03o`, b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return "$'" + escaped.String() + "'"
}
