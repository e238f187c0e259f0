// Command dist builds the artifacts of a release from the current commit. Run it with "make dist".
// It is a separate module, so that Liana does not depend on its libraries.
//
// The artifacts depend only on the commit, the version and the versions of the build tools. To that
// end, dist builds in a temporary copy of the commit, gives every file the time of the commit, and
// records no paths or users. It writes the version into that copy, so the repository always has
// development versions.
package main

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// release is a build in progress.
type release struct {
	version   version
	commit    string
	time      time.Time // of the commit
	platforms []platform
	work      string // for temporary files
	src       string // the copy of the commit
	out       string // receives the artifacts
}

func main() {
	repo := flag.String("repo", ".", "root of the repository")
	out := flag.String("out", "dist", "directory to create for the artifacts")
	tag := flag.String("version", "", "version, such as v1.2.3; by default, the commit's tag or a development version")
	platforms := flag.String("platforms", "", "list of GOOS-GOARCH, separated by spaces")
	artifacts := flag.String("artifacts", "", "list of the kinds of artifacts, separated by spaces")
	flag.Parse()
	syscall.Umask(0o022) // Maven and npm copy the modes of files into their packages.
	if err := run(*repo, *out, *tag, strings.Fields(*platforms), strings.Fields(*artifacts)); err != nil {
		fmt.Fprintln(os.Stderr, "dist:", err)
		os.Exit(1)
	}
}

func run(repo, out, tag string, platforms, artifacts []string) (err error) {
	r := &release{}
	if r.platforms, err = parsePlatforms(platforms); err != nil {
		return err
	}
	steps, err := r.steps(artifacts)
	if err != nil {
		return err
	}

	if r.work, err = os.MkdirTemp("", "liana-dist-"); err != nil {
		return err
	}
	defer os.RemoveAll(r.work)

	if err := r.checkOut(repo); err != nil {
		return err
	}
	if r.version, err = r.chooseVersion(repo, tag); err != nil {
		return err
	}

	if r.out, err = filepath.Abs(out); err != nil {
		return err
	}
	if err := os.Mkdir(r.out, 0o755); err != nil {
		return err
	}

	fmt.Printf("dist: building version %s from commit %.12s\n", r.version, r.commit)
	if err := runSteps(steps); err != nil {
		return errors.Join(err, os.RemoveAll(r.out)) // An incomplete release must not be published.
	}
	return r.writeChecksums()
}

// steps returns the functions that build the given kinds of artifacts, by name.
func (r *release) steps(artifacts []string) (map[string]func() error, error) {
	programs := sync.OnceValue(r.compile)
	all := map[string]func() error{
		"archives": func() error { return afterSuccess(programs, r.writeArchives) },
		"image":    func() error { return afterSuccess(programs, r.buildImage) },
		"modules":  r.packageModules,
		"chart":    r.packageChart,
		"java":     r.packageJava,
		"python":   r.packagePython,
		"npm":      r.packageNPM,
	}

	steps := map[string]func() error{}
	for _, name := range artifacts {
		steps[name] = all[name]
	}

	if len(steps) == 0 || slices.ContainsFunc(artifacts, func(name string) bool { return all[name] == nil }) {
		return nil, fmt.Errorf("ARTIFACTS is %q; choose from %v", artifacts, slices.Sorted(maps.Keys(all)))
	}
	if steps["image"] != nil && !slices.ContainsFunc(r.platforms, platform.hasImage) {
		return nil, errors.New("the image needs a Linux platform; add one to PLATFORMS or remove image from ARTIFACTS")
	}

	return steps, nil
}

func afterSuccess(first, second func() error) error {
	if err := first(); err != nil {
		return err
	}
	return second()
}

// runSteps runs the steps concurrently and returns the errors of all of them.
func runSteps(steps map[string]func() error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(steps))
	for i, name := range slices.Sorted(maps.Keys(steps)) {
		wg.Go(func() {
			if err := steps[name](); err != nil {
				errs[i] = fmt.Errorf("%s: %w", name, err)
				return
			}
			fmt.Println("dist: finished", name)
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// checkOut copies the current commit to r.src. It rejects uncommitted changes, because the user
// would expect the artifacts to contain them.
func (r *release) checkOut(repo string) error {
	changes, err := output(repo, nil, "git", "status", "--porcelain", "--untracked-files=no")
	if err != nil {
		return err
	}
	if changes != "" {
		return fmt.Errorf("a release is built from a commit; commit or stash these changes:\n%s", changes)
	}

	head, err := output(repo, nil, "git", "log", "-1", "--no-show-signature", "--format=%H %ct")
	if err != nil {
		return err
	}
	var seconds int64
	if _, err := fmt.Sscan(head, &r.commit, &seconds); err != nil {
		return fmt.Errorf("git log printed %q: %w", head, err)
	}

	r.time, r.src = time.Unix(seconds, 0).UTC(), filepath.Join(r.work, "src")
	archive := r.sourceArchive()
	return r.runAll(repo, nil,
		[]string{"git", "-c", "core.autocrlf=false", "-c", "tar.umask=022", "archive", "--prefix=src/", "-o", archive,
			r.commit},
		[]string{"tar", "-xf", archive, "-C", r.work})
}

// sourceArchive has the unchanged files of the commit.
func (r *release) sourceArchive() string { return filepath.Join(r.work, "src.tar") }

// writeChecksums writes SHA256SUMS in the format of sha256sum.
func (r *release) writeChecksums() error {
	entries, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var sums []byte
	for _, entry := range entries {
		data, err := os.ReadFile(filepath.Join(r.out, entry.Name()))
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(data), entry.Name())
	}
	fmt.Printf("%s", sums)
	return os.WriteFile(filepath.Join(r.out, "SHA256SUMS"), sums, 0o644)
}

// runAll runs commands in dir until one fails. Their environment fixes the time and the time zone.
func (r *release) runAll(dir string, env []string, commands ...[]string) error {
	env = append([]string{"SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.time.Unix(), 10), "TZ=UTC"}, env...)
	for _, command := range commands {
		if _, err := output(dir, env, command...); err != nil {
			return err
		}
	}
	return nil
}

// output runs a command in dir with additional environment variables, and returns its standard output.
func output(dir string, env []string, command ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Stderr = &stderr
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("%s is not installed; run .ci/deps --long", command[0])
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", strings.Join(command, " "), err, out, &stderr)
	}
	return strings.TrimRight(string(out), "\n"), nil
}
