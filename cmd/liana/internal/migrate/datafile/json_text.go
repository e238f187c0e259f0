package datafile

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// unicodeEscapeBytes is the length of a \uXXXX escape.
const unicodeEscapeBytes = 6

// CheckJSONText returns an error if JSON text has invalid UTF-8 or half of a UTF-16 surrogate pair.
// Package json silently replaces both with U+FFFD, which could merge two IDs or labels. CheckJSONText
// does not check the syntax.
func CheckJSONText(text []byte) error {
	if !utf8.Valid(text) {
		return errors.New("not valid UTF-8; export the original data as UTF-8")
	}

	for {
		start := bytes.IndexByte(text, '\\')
		if start < 0 {
			return nil
		}
		text = text[start:]

		first := unicodeEscape(text)
		if !utf16.IsSurrogate(first) {
			text = text[min(2, len(text)):] // The escaped character may be a backslash.
			continue
		}

		second := unicodeEscape(text[unicodeEscapeBytes:])
		if utf16.DecodeRune(first, second) == utf8.RuneError {
			return fmt.Errorf("%s is an unpaired UTF-16 surrogate, so another tool has cut a character in half; "+
				"correct the value, or export the original data again", text[:unicodeEscapeBytes])
		}
		text = text[2*unicodeEscapeBytes:]
	}
}

// unicodeEscape returns the code unit of the \uXXXX escape at the start of text, or 0 if there is none.
func unicodeEscape(text []byte) rune {
	if len(text) < unicodeEscapeBytes || !hasPrefix(text, `\u`) {
		return 0
	}
	unit, err := strconv.ParseUint(string(text[2:unicodeEscapeBytes]), 16, 16)
	if err != nil {
		return 0
	}
	return rune(unit)
}
