package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/mod/zip"
)

// packageModules writes an archive of the go.mod and go.sum files that the tagged commit must have.
// "go install" rejects a module with replace directives, and "go get" ignores them, so the released
// modules require each other by version. The archive's file "commit" names the commit to change.
func (r *release) packageModules() error {
	// The other steps need the original files.
	root := filepath.Join(r.work, "modules")
	if err := os.Mkdir(root, 0o755); err != nil {
		return err
	}
	if _, err := output(root, nil, "tar", "-xf", r.sourceArchive(), "--strip-components=1"); err != nil {
		return err
	}

	// The checksum of the client covers its go.sum, so proto comes first.
	client := filepath.Join(root, "clients/go")
	if err := r.requireRelease(protoModule, filepath.Join(root, "proto"), client, root); err != nil {
		return err
	}
	if err := r.requireRelease(clientModule, client, root); err != nil {
		return err
	}

	// The benchmark tool is not released, but it does not build if it requires older versions than the server.
	_, err := output(root, nil, "go", "mod", "edit", "-require", protoModule+"@"+r.version.tag(),
		"-require", clientModule+"@"+r.version.tag(), "cmd/lianabench/go.mod")
	if err != nil {
		return err
	}

	// This fails for names that are invalid or differ only in case, and if the module is too large.
	if _, err := zip.CheckDir(root); err != nil {
		return err
	}

	entries := []entry{{name: "commit", mode: 0o644, data: []byte(r.commit)}}
	changed := []string{"go.mod", "go.sum", "clients/go/go.mod", "clients/go/go.sum", "cmd/lianabench/go.mod"}
	for _, name := range changed {
		data, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return err
		}
		entries = append(entries, entry{name: name, mode: 0o644, data: data})
	}
	return r.writeTar(filepath.Join(r.out, fmt.Sprintf("liana-%s-modules.tar", r.version)), entries)
}

// requireRelease makes the modules in the directories of dependents require this release of the module in dir.
// It cannot use "go get", because the tag does not exist yet.
func (r *release) requireRelease(path, dir string, dependents ...string) error {
	released := module.Version{Path: path, Version: r.version.tag()}
	sums, err := r.moduleSums(released, dir)
	if err != nil {
		return err
	}

	for _, dependent := range dependents {
		_, err := output(dependent, nil, "go", "mod", "edit", "-dropreplace", path, "-require", released.String())
		if err != nil {
			return err
		}
		if err := setSums(filepath.Join(dependent, "go.sum"), path, sums); err != nil {
			return err
		}
	}
	return nil
}

// moduleSums returns the lines of go.sum for the module in dir.
func (r *release) moduleSums(m module.Version, dir string) (string, error) {
	// The go command adds the repository's license to a module in a subdirectory.
	if err := r.copyLicense(dir); err != nil {
		return "", err
	}

	var archive bytes.Buffer
	if err := zip.CreateFromDir(&archive, m, dir); err != nil {
		return "", err
	}
	file := filepath.Join(r.work, "module.zip")
	if err := os.WriteFile(file, archive.Bytes(), 0o644); err != nil {
		return "", err
	}
	filesSum, err := dirhash.HashZip(file, dirhash.Hash1)
	if err != nil {
		return "", err
	}

	open := func(name string) (io.ReadCloser, error) { return os.Open(filepath.Join(dir, name)) }
	goModSum, err := dirhash.Hash1([]string{"go.mod"}, open)
	if err != nil {
		return "", err
	}

	prefix := m.Path + " " + m.Version
	return fmt.Sprintf("%s %s\n%s/go.mod %s\n", prefix, filesSum, prefix, goModSum), nil
}

// setSums replaces the lines of a module in a go.sum file, which is sorted by module path.
func setSums(file, path, sums string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}

	lines := slices.Collect(strings.Lines(string(text)))
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(line, path+" ") })
	position, _ := slices.BinarySearch(lines, path)
	lines = slices.Insert(lines, position, sums)
	return os.WriteFile(file, []byte(strings.Join(lines, "")), 0o644)
}
