package releasetest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Broken reports that something no longer works for a program that follows the released docs. The test fails
// unless the changelog has an upgrade step for the given name.
func (r Release) Broken(t testing.TB, name string, cause error) {
	t.Helper()
	changelog, err := os.ReadFile(filepath.Join(r.Root, "docs", "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}

	// The hash keeps the steps of earlier releases from excusing a new failure.
	mark := fmt.Sprintf("<!-- breaks %.8s %s -->", r.Commit, name)
	if step := upgradeStep(string(changelog), mark); step != "" {
		t.Logf("%s fails, and the changelog has the step: %s", name, step)
		return
	}

	t.Errorf("%s: %v\nRepair that. If users gain from the break, give it a row with an upgrade step in "+
		"docs/CHANGELOG.md, and put this into the row's first cell: %s", name, cause, mark)
}

// upgradeStep returns the second cell of the table row that has mark in its first cell, or "".
func upgradeStep(changelog, mark string) string {
	for line := range strings.Lines(changelog) {
		cells := strings.Split(strings.TrimSpace(line), "|")
		if len(cells) >= 4 && cells[0] == "" && strings.Contains(cells[1], mark) {
			return strings.TrimSpace(cells[2])
		}
	}
	return ""
}
