package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// version is a semantic version without the "v" of its tag, such as 1.2.3 or 1.2.3-rc.1.
type version string

const number = `(0|[1-9][0-9]*)`

// tagPattern allows only the pre-releases that Python's version scheme can also express.
var tagPattern = regexp.MustCompile(`^v` + number + `(\.` + number + `){2}(-(alpha|beta|rc|dev)\.` + number + `)?$`)

var chartVersion = regexp.MustCompile(`(?m)^version: (\S+)$`)

func parseVersion(tag string) (version, error) {
	if !tagPattern.MatchString(tag) {
		return "", fmt.Errorf("version %q is invalid; set VERSION to a value such as v1.2.3 or v1.2.3-rc.1", tag)
	}
	return version(tag[1:]), nil
}

// tag returns the version as Git, the go command and the programs print it.
func (v version) tag() string { return "v" + string(v) }

// python returns the normalized form of PEP 440.
func (v version) python() string {
	return strings.NewReplacer("-alpha.", "a", "-beta.", "b", "-rc.", "rc", "-dev.", ".dev").Replace(string(v))
}

// chooseVersion returns the requested version, or else that of the commit's tag. A commit without a
// tag gets a development version, which consists of the chart's version and the time of the commit.
func (r *release) chooseVersion(repo, requested string) (version, error) {
	if requested != "" {
		return parseVersion(requested)
	}

	list, err := output(repo, nil, "git", "tag", "--list", "--points-at", r.commit, "v*")
	if err != nil {
		return "", err
	}
	if tags := strings.Fields(list); len(tags) > 1 {
		return "", fmt.Errorf("the commit has the tags %v; set VERSION to one of them", tags)
	} else if len(tags) == 1 {
		return parseVersion(tags[0])
	}

	chart, err := os.ReadFile(filepath.Join(r.src, chartDir, "Chart.yaml"))
	if err != nil {
		return "", err
	}
	next := chartVersion.FindSubmatch(chart)
	if next == nil {
		return "", fmt.Errorf("%s/Chart.yaml has no version", chartDir)
	}

	return parseVersion(fmt.Sprintf("v%s-dev.%s", next[1], r.time.Format("20060102150405")))
}
