package datafile

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
)

// lookupEncoding returns the encoding that has a label, and its canonical name. UTF-8 is the default and has no name.
func lookupEncoding(label string) (_ encoding.Encoding, name string, _ error) {
	e, err := htmlindex.Get(cmp.Or(label, "utf-8"))
	if err != nil {
		return nil, "", err
	}

	name, err = htmlindex.Name(e)
	if name == "utf-8" {
		return encoding.Nop, "", nil
	}
	return e, name, err
}

// textCheck looks for values that are not in the encoding of a file.
//
// Text in another encoding is sometimes valid UTF-8 too, as are a fifth of the common characters in GBK. Unless the
// user has named the encoding, one invalid value therefore casts doubt on all values beyond ASCII, and ends the file.
type textCheck struct {
	in *input
	// invalid describes the first invalid value, even one of a column that is not used.
	invalid error
	// matters is true once a value that is used has depended on the encoding.
	matters bool
}

// check examines a value from the given line. It returns a *RecordError if only that line is invalid.
func (c *textCheck) check(line uint64, value []byte, isUsed bool) error {
	if !slices.ContainsFunc(value, func(b byte) bool { return b >= utf8.RuneSelf }) {
		return nil
	}

	// Decoders replace invalid input with U+FFFD instead of failing.
	isValid := utf8.Valid(value) && (c.in.encoding == "" || !bytes.ContainsRune(value, utf8.RuneError))
	if c.in.opts.Encoding != "" {
		if isUsed && !isValid {
			return Rejectf("%.80q is not valid %s; check --encoding", value, cmp.Or(c.in.encoding, "UTF-8"))
		}
		return nil
	}

	if !isValid && c.invalid == nil {
		c.invalid = errNotUTF8(c.in.name, line, value)
	}
	c.matters = c.matters || isUsed
	if c.matters {
		return c.invalid
	}
	return nil
}

// errNotUTF8 shows an invalid value in some common encodings, because only a person can tell which one is right.
func errNotUTF8(file string, line uint64, value []byte) error {
	var choices strings.Builder
	for _, choice := range []struct{ label, use string }{
		{"gb18030", "Chinese, including GBK"}, {"shift_jis", "Japanese"}, {"windows-1252", "Western European"},
	} {
		e, _ := htmlindex.Get(choice.label)
		text, _ := e.NewDecoder().Bytes(value)
		fmt.Fprintf(&choices, "\n  --encoding %s (%s): %.80q", choice.label, choice.use, text)
	}

	return fmt.Errorf("%s is not valid UTF-8; name the encoding in which this text from line %d is right:%s\n"+
		"if only a few rows are damaged, omit them with --encoding utf-8 --policy skip", file, line, &choices)
}
