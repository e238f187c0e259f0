package arch

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// link is a Markdown link: [text](target).
var link = regexp.MustCompile(`\]\(([^)\s]+)\)`)

func TestLinksResolve(t *testing.T) {
	sourceFiles(t, func(path string, content []byte) {
		if filepath.Ext(path) != ".md" {
			return
		}
		for _, m := range link.FindAllStringSubmatch(string(content), -1) {
			target, _, _ := strings.Cut(m[1], "#")
			if target == "" || strings.Contains(target, "://") || strings.HasPrefix(target, "mailto:") {
				continue
			}
			if _, err := os.Stat(filepath.Join(root, filepath.Dir(path), target)); err != nil {
				t.Errorf("%s: broken link to %s", path, target)
			}
		}
	})
}

func TestEveryPackageHasAComment(t *testing.T) {
	for name, p := range listModule(t) {
		if p.Doc == "" && len(p.GoFiles) > 0 && !within(name, "proto") {
			t.Errorf("%s has no package comment", name)
		}
	}
}
