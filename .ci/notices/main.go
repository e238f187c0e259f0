// Command notices prints the licenses of the third-party code that is linked into the given programs. Most of
// those licenses require that a binary distribution includes them.
//
// Run it in the repository root, with the GOOS and GOARCH of the programs. It uses only the standard library, so
// the Dockerfile can build it without another module.
package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	header = `The programs contain the following software. The source code of each Go module is available with
"go mod download MODULE@VERSION". The Go standard library has the same license as golang.org/x/sys.
`
	isOwn  = `or .Main (eq .Path "github.com/lianadb/liana/proto" "github.com/lianadb/liana/clients/go")`
	format = "{{with .Module}}{{if not (" + isOwn + ")}}{{.Path}}@{{.Version}}\t{{.Dir}}{{end}}{{end}}"

	// The console embeds this library, which is not a Go module.
	uPlot = "uPlot\tserver/internal/console/static/uplot"
)

var licenseFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)([.-](md|txt|rst|mit|apache.*))?$`)

func main() {
	if err := printNotices(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}

func printNotices(packages []string) error {
	cmd := exec.Command("go", append([]string{"list", "-deps", "-f", format}, packages...)...)
	cmd.Stderr = os.Stderr
	list, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}

	modules := append(strings.Split(strings.TrimSpace(string(list)), "\n"), uPlot)
	slices.Sort(modules)

	notices := []byte(header)
	for _, line := range slices.Compact(modules) {
		module, dir, _ := strings.Cut(line, "\t")
		files, err := os.ReadDir(dir)
		if err != nil {
			return err
		}

		files = slices.DeleteFunc(files, func(f os.DirEntry) bool { return !licenseFile.MatchString(f.Name()) })
		if len(files) == 0 {
			return fmt.Errorf("%s has no file that matches %s; check its license", module, licenseFile)
		}

		for _, f := range files {
			text, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil {
				return err
			}
			notices = fmt.Appendf(notices, "\n======== %s: %s\n\n%s", module, f.Name(), text)
		}
	}

	_, err = os.Stdout.Write(notices)
	return err
}
