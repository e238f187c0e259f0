package datafile

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

const (
	// whitespace is the delimiter that stands for any run of blanks.
	whitespace = "whitespace"
	blanks     = " \t"

	quoteCSV       = "csv"
	quoteBackslash = "backslash"
	quoteEnclosed  = "enclosed"
	quoteNone      = "none"

	// dialectLines is the number of lines from which the delimiter is detected.
	dialectLines = 20
)

// dialect describes the syntax of delimited text.
type dialect struct {
	terminator byte
	// crlf is true if most lines end with a carriage return and a line feed.
	crlf      bool
	delimiter string
	quoting   string
	// unknownEscapes is true if a backslash may or may not start an escape sequence.
	unknownEscapes bool
	// preamble is the number of lines to skip at the start of the file.
	preamble uint64
	// comment, if not empty, is the prefix of the lines to skip after the preamble.
	comment string
	nulls   []string
	// keepSpaces is true if the spaces around an unquoted value are part of it.
	keepSpaces bool
}

// validate checks the options and expands \t in the delimiter.
func (o *Options) validate() error {
	o.Delimiter = strings.ReplaceAll(o.Delimiter, `\t`, "\t")
	if strings.ContainsAny(o.Delimiter, "\"\r\n") || !utf8.ValidString(o.Delimiter) {
		return cli.Usagef("--delimiter: want whitespace, or characters other than quotes and line breaks, got %q",
			o.Delimiter)
	}
	if !slices.Contains([]string{"", quoteCSV, quoteBackslash, quoteEnclosed, quoteNone}, o.Quoting) {
		return cli.Usagef("--quoting: want csv, backslash, enclosed or none, got %q", o.Quoting)
	}
	if _, _, err := lookupEncoding(o.Encoding); err != nil {
		return cli.Usagef("--encoding: want a name such as utf-8, utf-16le, windows-1252, shift_jis or gbk, got %q",
			o.Encoding)
	}
	return nil
}

var quotedText = regexp.MustCompile(`"[^"]*"`)

// detectDialect completes the options from the start of a file.
func detectDialect(head []byte, opts Options) (d dialect, err error) {
	d = dialect{terminator: detectTerminator(head), delimiter: opts.Delimiter, nulls: opts.Nulls}
	d.crlf = 2*bytes.Count(head, []byte("\r\n")) > bytes.Count(head, []byte("\n"))

	lines := strings.Split(string(head), string(rune(d.terminator)))
	for i, text := range lines {
		lines[i] = strings.TrimRight(text, "\r")
	}

	if declared, ok := strings.CutPrefix(lines[0], "sep="); ok && len(declared) == 1 { // Excel's convention
		d.delimiter = cmp.Or(d.delimiter, declared)
		d.preamble = 1
	}
	d.preamble = max(d.preamble, uint64(opts.SkipLines))
	if d.preamble > uint64(len(lines)) {
		return d, cli.Usagef("--skip-lines: the first %d KiB of the file have fewer lines", HeadBytes>>10)
	}

	comments := d.skipComments(lines, opts.Comment)
	lines = lines[d.preamble:]
	if len(lines) == 0 && opts.Comment == "" {
		lines = comments // They may all be rows.
	}

	if d.delimiter == "" {
		if d.delimiter, err = detectDelimiter(lines[:min(len(lines), dialectLines)]); err != nil {
			return d, err
		}
	}

	i := slices.IndexFunc(comments, func(text string) bool { return opts.Comment == "" && d.mayBeRow(text, lines[0]) })
	if i >= 0 {
		return d, cli.Usagef("the line %.60q may be a comment or a row; use --comment '%c' or --comment none",
			comments[i], comments[i][0])
	}

	d.quoting = cmp.Or(opts.Quoting, quoteCSV)
	if opts.Quoting == "" && d.delimiter != whitespace && utf8.RuneCountInString(d.delimiter) > 1 {
		d.quoting = quoteNone
	}
	if d.hasEscapes() && d.delimiter == whitespace {
		return d, cli.Usagef(`--quoting: %s requires a fixed --delimiter, such as '\t'`, d.quoting)
	}

	d.keepSpaces = d.hasEscapes() // A database has written the file, and could not quote such values.
	d.unknownEscapes = opts.Quoting == "" && d.quoting == quoteCSV && d.delimiter != whitespace
	return d, nil
}

func (d *dialect) hasEscapes() bool { return d.quoting == quoteBackslash || d.quoting == quoteEnclosed }

// detectTerminator returns '\r' if the first line ends with only a carriage return and there are
// more carriage returns than line feeds. Otherwise it returns '\n'.
func detectTerminator(head []byte) byte {
	if bytes.Count(head, []byte("\r")) <= bytes.Count(head, []byte("\n")) {
		return '\n'
	}
	head = quotedText.ReplaceAll(head, []byte("x"))
	if end := bytes.IndexAny(head, "\r\n"); end >= 0 && !hasPrefix(bytes.TrimLeft(head[end:], "\r"), "\n") {
		return '\r'
	}
	return '\n'
}

// skipComments adds the leading comments and blank lines to the preamble, and returns the comments.
// option is the value of --comment.
func (d *dialect) skipComments(lines []string, option string) (comments []string) {
	if option != "none" {
		d.comment = option
	}

	for _, text := range lines[d.preamble:] {
		switch {
		case strings.TrimSpace(text) == "":
		case option == "" && (text[0] == '#' || text[0] == '%'):
			// An ID can start with these characters too, so later comments also need a space.
			d.comment = text[:1] + " "
			comments = append(comments, text)
		case option != "" && d.comment != "" && strings.HasPrefix(text, d.comment):
			comments = append(comments, text)
		default:
			return comments
		}
		d.preamble++
	}
	return comments
}

// mayBeRow reports whether a leading comment could instead be a header, or a row whose first value
// is a hashtag or a similar ID. firstRow is the line after the comments.
func (d *dialect) mayBeRow(comment, firstRow string) bool {
	switch text := strings.TrimLeft(comment, "#%"); {
	case text == "" || text[0] == ' ':
		return false
	case d.delimiter == whitespace:
		return len(strings.Fields(comment)) == len(strings.Fields(firstRow))
	}
	return strings.Contains(comment, d.delimiter)
}

// spacedNumbers matches a line of numbers that are separated by at least one space, and maybe by tabs.
var spacedNumbers = regexp.MustCompile(`^[\d.\t-]* [\d. \t-]*$`)

// detectDelimiter prefers the first line, which is often a header and so has no punctuation in its values.
func detectDelimiter(lines []string) (string, error) {
	lines = strings.Split(quotedText.ReplaceAllString(strings.TrimSpace(strings.Join(lines, "\n")), "x"), "\n")
	candidates := []string{"\t", ",", ";", "|", "::"}
	inFirst := slices.DeleteFunc(slices.Clone(candidates),
		func(c string) bool { return !strings.Contains(lines[0], c) })

	if len(inFirst) > 0 {
		candidates = inFirst
	}
	if len(inFirst) != 1 {
		candidates = slices.DeleteFunc(candidates, func(c string) bool {
			without := slices.DeleteFunc(slices.Clone(lines),
				func(text string) bool { return strings.Contains(text, c) })
			return 2*len(without) > len(lines)
		})
	}

	switch {
	case spacedNumbers.MatchString(lines[0]), len(candidates) == 0 && strings.Contains(lines[0], " "):
		return whitespace, nil
	case len(candidates) == 0:
		return ",", nil
	case len(candidates) == 1 || candidates[0] == "\t":
		return candidates[0], nil
	}
	return "", cli.Usagef("the delimiter could be any of %q; choose one with --delimiter", candidates)
}

func (d *dialect) describe() []string {
	parts := []string{fmt.Sprintf("delimiter %q", d.delimiter), "quoting " + d.quoting}
	if d.terminator == '\r' {
		parts = append(parts, "CR line endings")
	}
	if d.comment != "" {
		parts = append(parts, fmt.Sprintf("comments start with %q", d.comment))
	}
	return parts
}
