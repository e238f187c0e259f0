package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	printNotices := filepath.Join(r.work, "notices")
	if _, err := output(r.src, nil, "go", "build", "-o", printNotices, ".ci/notices/main.go"); err != nil {
		return err
	}

	for _, p := range r.platforms {
		fmt.Println("dist: compiling for", p)
		build := []string{"go", "build", "-ldflags=-s -w -X main.version=" + r.version.tag(), "-o", r.binDir(p) + "/"}
		if err := r.runAll(r.src, p.env(), append(build, programPackages...)); err != nil {
			return err
		}
		if err := r.writeSBOM(p); err != nil {
			return err
		}

		notices, err := output(r.src, p.env(), append([]string{printNotices}, programPackages...)...)
		if err != nil {
			return err
		}
		if err := r.copyLicense(r.licenseDir(p)); err != nil {
			return err
		}
		file := filepath.Join(r.licenseDir(p), "THIRD_PARTY_NOTICES")
		if err := os.WriteFile(file, []byte(notices+"\n"), 0o644); err != nil {
			return err
		}
	}

	return nil
}

func (r *release) copyLicense(dir string) error {
	return copyFile(filepath.Join(r.src, "LICENSE"), filepath.Join(dir, "LICENSE"))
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
