package goldentest

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// referenceMarker divides a reference page into its handwritten preamble and its generated part.
const referenceMarker = "<!-- `make references` generates the rest of this page from the code. DO NOT EDIT. -->\n"

// CheckReference compares generated with the generated part of a page in docs/reference. It returns the
// page's preamble.
func CheckReference(t testing.TB, path, generated string) (preamble string) {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	preamble, stored, ok := strings.Cut(string(page), referenceMarker)
	if !ok {
		t.Fatalf("%s lacks the line %s", path, referenceMarker)
	}

	if rewriting() {
		if err := os.WriteFile(path, []byte(preamble+referenceMarker+generated), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if stored != generated {
		t.Errorf("%s does not match the code: run `make references`", path)
	}
	return preamble
}

var (
	// commentPrefix includes the extra indentation that gofmt gives to a list.
	commentPrefix = regexp.MustCompile(`^\s*//(   | |$)`)
	guidePath     = regexp.MustCompile(`\bdocs/([\w/-]+\.md(#[\w-]+)?)`)
)

// CommentAbove returns the comment above the first line of the Go source that contains code, as Markdown for a
// page in docs/reference. Paths such as docs/backup.md become links. The test fails if there is no comment.
func CommentAbove(t testing.TB, source, code string) string {
	t.Helper()
	lines := strings.Split(source, "\n")
	end := slices.IndexFunc(lines, func(line string) bool {
		return strings.Contains(line, code) && !commentPrefix.MatchString(line)
	})

	var comment []string
	for i := end - 1; i >= 0 && commentPrefix.MatchString(lines[i]); i-- {
		comment = slices.Insert(comment, 0, commentPrefix.ReplaceAllString(lines[i], ""))
	}
	if len(comment) == 0 {
		t.Fatalf("the line with %s needs a comment for docs/reference", code)
	}
	return guidePath.ReplaceAllString(strings.Join(comment, "\n"), "[$1](../$1)")
}

// TableRow formats a row of a Markdown table.
func TableRow(cells ...string) string {
	escape := strings.NewReplacer("\n", " ", "|", `\|`)
	row := "|"
	for _, cell := range cells {
		row += " " + escape.Replace(cell) + " |"
	}
	return row + "\n"
}
