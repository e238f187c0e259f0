package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	serverModule = "github.com/lianadb/liana"
	protoModule  = serverModule + "/proto"
	clientModule = serverModule + "/clients/go"
	uPlotDir     = "server/internal/console/static/uplot"
)

// platform is a target of the Go compiler.
type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "-" + p.arch }

func (p platform) hasImage() bool { return p.os == "linux" }

func parsePlatforms(names []string) (platforms []platform, err error) {
	if len(names) == 0 {
		return nil, errors.New("PLATFORMS is empty; set it to a value such as linux-amd64")
	}
	for _, name := range names {
		goos, goarch, _ := strings.Cut(name, "-")
		if goos == "" || goarch == "" {
			return nil, fmt.Errorf("PLATFORMS contains %q; use GOOS-GOARCH, such as linux-amd64", name)
		}
		platforms = append(platforms, platform{goos, goarch})
	}
	return platforms, nil
}

// env overrides the user's settings of the go command that would change the programs.
func (p platform) env() []string {
	return []string{
		"GOOS=" + p.os, "GOARCH=" + p.arch, "CGO_ENABLED=0", "GOWORK=off",
		"GOFLAGS=-trimpath -buildvcs=false -gcflags=all=-dwarf=false",
		"GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off", "GOEXPERIMENT=",
	}
}

// name is the prefix of a platform's artifacts.
func (r *release) name(p platform) string { return fmt.Sprintf("liana-%s-%s", r.version, p) }

// binDir holds the programs for a platform, and licenseDir the licenses that apply to them.
func (r *release) binDir(p platform) string     { return filepath.Join(r.work, p.String(), "bin") }
func (r *release) licenseDir(p platform) string { return filepath.Join(r.work, p.String(), "licenses") }

var programPackages = []string{"./cmd/lianad", "./cmd/liana"}

// compile fills binDir and licenseDir for each platform, and writes its SBOM. The programs are static and stripped.
func (r *release) compile() error {
	for _, p := range r.platforms {
		fmt.Println("dist: compiling for", p)
		build := []string{"go", "build", "-ldflags=-s -w -X main.version=" + r.version.tag(), "-o", r.binDir(p) + "/"}
		if err := r.runAll(r.src, p.env(), append(build, programPackages...)); err != nil {
			return err
		}
		if err := r.writeSBOM(p); err != nil {
			return err
		}

		notices, err := r.thirdPartyNotices(p)
		if err != nil {
			return err
		}
		if err := r.copyLicense(r.licenseDir(p)); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(r.licenseDir(p), "THIRD_PARTY_NOTICES"), notices, 0o644); err != nil {
			return err
		}
	}

	return nil
}

func (r *release) copyLicense(dir string) error {
	return copyFile(filepath.Join(r.src, "LICENSE"), filepath.Join(dir, "LICENSE"))
}

const noticesHeader = `The programs contain the following software. The source code of each Go module is available with
"go mod download MODULE@VERSION". The Go standard library has the same license as golang.org/x/sys.
`

var licenseFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)([.-](md|txt|rst|mit|apache.*))?$`)

// thirdPartyNotices returns the licenses of the code that is linked into the programs. Most of those
// licenses require that a binary distribution includes them.
func (r *release) thirdPartyNotices(p platform) ([]byte, error) {
	const own = `or .Main (eq .Path "` + protoModule + `" "` + clientModule + `")`
	const format = "{{with .Module}}{{if not (" + own + ")}}{{.Path}}@{{.Version}}\t{{.Dir}}{{end}}{{end}}"
	list, err := output(r.src, p.env(), append([]string{"go", "list", "-deps", "-f", format}, programPackages...)...)
	if err != nil {
		return nil, err
	}

	modules := append(strings.Split(list, "\n"), "uPlot\t"+filepath.Join(r.src, uPlotDir))
	slices.Sort(modules)

	notices := []byte(noticesHeader)
	for _, line := range slices.Compact(modules) {
		module, dir, _ := strings.Cut(line, "\t")
		files, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}

		files = slices.DeleteFunc(files, func(f os.DirEntry) bool { return !licenseFile.MatchString(f.Name()) })
		if len(files) == 0 {
			return nil, fmt.Errorf("%s has no file that matches %s; check its license", module, licenseFile)
		}

		for _, f := range files {
			text, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil {
				return nil, err
			}
			notices = fmt.Appendf(notices, "\n======== %s: %s\n\n%s", module, f.Name(), text)
		}
	}

	return notices, nil
}

// writeArchives writes an archive with the programs for each platform.
func (r *release) writeArchives() error {
	docs := filepath.Join(r.work, "docs")
	if err := copyFile(filepath.Join(r.src, "README.md"), filepath.Join(docs, "README.md")); err != nil {
		return err
	}

	for _, p := range r.platforms {
		entries := []entry{{name: r.name(p) + "/", mode: 0o755}}
		for _, dir := range []string{r.binDir(p), r.licenseDir(p), docs} {
			files, err := readTree(dir, r.name(p))
			if err != nil {
				return err
			}
			entries = append(entries, files...)
		}

		if err := r.writeTar(filepath.Join(r.out, r.name(p)+".tar.gz"), entries); err != nil {
			return err
		}
	}

	return nil
}
