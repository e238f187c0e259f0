package arch

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	fencedBlock  = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	headingLevel = regexp.MustCompile(`(?m)^#+ `)
	decimal      = regexp.MustCompile(`\d+(\.\d+)+`)
)

func readGuide(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A newcomer must be able to finish the first pages. The guides that a reader only consults have no limit,
// so that a correction never has to displace an explanation.
func TestGuidesForNewcomersStayShort(t *testing.T) {
	for limit, files := range map[int][]string{
		850:    {"README.md"},
		10_000: {"README.md", "docs/quickstart.md", "docs/spring.md", "docs/migration.md", "docs/production.md"},
	} {
		words := 0
		for _, file := range files {
			words += len(strings.Fields(readGuide(t, file)))
		}

		if words > limit {
			t.Errorf("%v: got %d words, want at most %d; move content to another guide", files, words, limit)
		}
	}
}

// A translation has the same code blocks as its original, so the tests of those blocks cover both. Headings
// and decimals reveal a section, a measurement or a version that has changed in only one language.
func TestTranslationsMatch(t *testing.T) {
	for _, original := range []string{"README.md", "docs/concepts.md", "docs/production.md", "docs/spring.md"} {
		translation := strings.TrimSuffix(original, ".md") + ".zh-CN.md"
		t.Run(path.Base(translation), func(t *testing.T) {
			english := readGuide(t, original)
			chinese := readGuide(t, translation)
			if !strings.Contains(english, "]("+path.Base(translation)+")") {
				t.Errorf("%s does not link to its translation", original)
			}
			if !strings.Contains(chinese, "]("+path.Base(original)+")") {
				t.Errorf("%s does not link to its original", translation)
			}
			compareMatches(t, "code block", fencedBlock, chinese, english)
			compareMatches(t, "heading", headingLevel, chinese, english)
			compareMatches(t, "decimal", decimal, chinese, english)
		})
	}
}

// compareMatches reports the first difference between the matches of a pattern in a translation and its original.
func compareMatches(t *testing.T, what string, pattern *regexp.Regexp, translation, original string) {
	t.Helper()
	got := pattern.FindAllString(translation, -1)
	want := pattern.FindAllString(original, -1)
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("%s %d is\n%s\nbut the original has\n%s", what, i+1, got[i], want[i])
			return
		}
	}
	if len(got) != len(want) {
		t.Errorf("the translation has %d %ss, but the original has %d", len(got), what, len(want))
	}
}
