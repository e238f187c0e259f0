package arch

import (
	"io/fs"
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

// A newcomer must be able to finish the guides. The generated references in docs/reference do not count.
func TestGuidesStayShort(t *testing.T) {
	for limit, patterns := range map[int][]string{
		42_000: {"README*.md", "docs/*.md", "deploy/*.md"},
		10_000: {"README.md", "docs/quickstart.md", "docs/spring.md", "docs/migration.md", "docs/production.md",
			"docs/troubleshooting.md"},
	} {
		words := 0
		for _, pattern := range patterns {
			files, err := fs.Glob(os.DirFS(root), pattern)
			if err != nil || len(files) == 0 {
				t.Fatalf("no guide matches %s: %v", pattern, err)
			}
			for _, file := range files {
				words += len(strings.Fields(readGuide(t, file)))
			}
		}

		if words > limit {
			t.Errorf("%v have %d words, want at most %d", patterns, words, limit)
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
