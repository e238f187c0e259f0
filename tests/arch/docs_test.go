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

// sourceURL is the prefix of an absolute link to a file of this repository.
const sourceURL = "https://github.com/lianadb/liana/blob/main/"

// A registry shows the README of a package without the files around it.
func TestPackageReadmesHaveAbsoluteLinks(t *testing.T) {
	for _, client := range []string{"go", "python", "typescript"} {
		content, err := os.ReadFile(filepath.Join(root, "clients", client, "README.md"))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllStringSubmatch(string(content), -1) {
			if !strings.HasPrefix(m[1], "https://") && !strings.HasPrefix(m[1], "#") {
				t.Errorf("clients/%s/README.md: the link to %s is relative; start it with %s", client, m[1], sourceURL)
			}
		}
	}
}

func TestLinksResolve(t *testing.T) {
	sourceFiles(t, func(path string, content []byte) {
		if filepath.Ext(path) != ".md" {
			return
		}
		for _, m := range link.FindAllStringSubmatch(string(content), -1) {
			target, _, _ := strings.Cut(m[1], "#")
			dir := filepath.Dir(path)
			if file, ok := strings.CutPrefix(target, sourceURL); ok {
				dir, target = "", file
			}
			if target == "" || strings.Contains(target, "://") || strings.HasPrefix(target, "mailto:") {
				continue
			}
			if _, err := os.Stat(filepath.Join(root, dir, target)); err != nil {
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
