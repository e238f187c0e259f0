package export

import (
	"regexp"
	"strings"
)

var (
	// formula also matches the results of TextCell, so that no two texts get the same cell.
	formula = regexp.MustCompile(`^'*[\t\r\n ]*[=+@-]`)
	number  = regexp.MustCompile(`^[+-]\d+$`)
)

// TextCell returns a CSV cell that a spreadsheet does not evaluate. It puts an apostrophe before a formula, and leaves
// all other text unchanged.
func TextCell(text string) string {
	if formula.MatchString(text) && !number.MatchString(text) {
		return "'" + text
	}
	return text
}

// IsEscapedCell reports whether cell is the result of a change by TextCell.
func IsEscapedCell(cell string) bool {
	text, found := strings.CutPrefix(cell, "'")
	return found && TextCell(text) == cell
}
