package main

import (
	"crypto/sha256"
	"debug/elf"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// The tests release a version that has a different form in Python and that the sources do not contain.
const (
	testTag       = "v0.77.3-rc.2"
	testVersion   = "0.77.3-rc.2"
	pythonVersion = "0.77.3rc2"
	host          = runtime.GOOS + "-" + runtime.GOARCH
	hostPrefix    = "liana-" + testVersion + "-" + host
)

// cleanEnv isolates commands from the user's Git settings and from the make that runs the tests.
var cleanEnv = []string{
	"GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1", "MAKEFLAGS=", "OCI_REGISTRY=registry.example.com",
	"GIT_AUTHOR_NAME=test", "GIT_AUTHOR_EMAIL=test@example.com",
	"GIT_COMMITTER_NAME=test", "GIT_COMMITTER_EMAIL=test@example.com", "GIT_COMMITTER_DATE=2026-01-02T03:04:05Z",
}

func isLong() bool { return os.Getenv("LIANA_LONG") != "" }

func mustRun(t *testing.T, dir string, env []string, command ...string) string {
	t.Helper()
	out, err := output(dir, slices.Concat(cleanEnv, env), command...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(data)
}

func requireText(t *testing.T, what, text string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(text, w) {
			t.Errorf("%s does not contain %q:\n%.2000s", what, w, text)
		}
	}
}

// commitTree returns a new repository whose only commit has the files in dir.
func commitTree(t *testing.T, dir string) string {
	t.Helper()
	dir, err := filepath.Abs(dir)
	must(t, err)
	repo := t.TempDir()
	mustRun(t, repo, nil, "git", "init", "-q")
	mustRun(t, repo, nil, "git", "-c", "core.compression=0", "--work-tree", dir, "add", "--all")
	mustRun(t, repo, nil, "git", "-c", "gc.auto=0", "commit", "-q", "-m", "test")
	mustRun(t, repo, nil, "git", "reset", "-q", "--hard")
	return repo
}

func unpack(t *testing.T, archive string) string {
	t.Helper()
	dir := t.TempDir()
	mustRun(t, dir, nil, "tar", "-xf", archive)
	return dir
}

// TestRelease runs "make dist" on a tagged copy of the working tree, and uses the artifacts. It builds
// for this machine only. With LIANA_LONG, it builds twice for all PLATFORMS.
func TestRelease(t *testing.T) {
	repo := commitTree(t, "../..")
	mustRun(t, repo, nil, "git", "tag", testTag)
	platforms := []string{host}
	if isLong() {
		platforms = append(platforms, strings.Fields(os.Getenv("PLATFORMS"))...)
		platforms = slices.Compact(slices.Sorted(slices.Values(platforms)))
	}
	platformList := "PLATFORMS=" + strings.Join(platforms, " ")
	mustRun(t, repo, nil, "make", "dist", platformList)
	dist := filepath.Join(repo, "dist")

	t.Run("checksums", func(t *testing.T) { checkChecksums(t, dist, platforms) })
	t.Run("archive", func(t *testing.T) { checkArchive(t, dist) })
	t.Run("chart", func(t *testing.T) { checkChart(t, dist) })
	t.Run("client versions", func(t *testing.T) { checkClientVersions(t, dist) })
	t.Run("SBOMs", func(t *testing.T) { checkSBOMs(t, repo, dist) })
	t.Run("modules", func(t *testing.T) { checkModules(t, dist) })
	if !isLong() {
		return
	}
	t.Run("reproducible", func(t *testing.T) {
		other := filepath.Join(t.TempDir(), "another", "clone")
		mustRun(t, repo, nil, "git", "clone", "-q", repo, other)
		mustRun(t, other, []string{"TZ=Asia/Tokyo", "LC_ALL=C", "GOAMD64=v2", "TMPDIR=" + t.TempDir()},
			"sh", "-c", `umask 077 && make dist "$0"`, platformList)
		if first, second := readFile(t, dist, "SHA256SUMS"), readFile(t, other, "dist/SHA256SUMS"); first != second {
			t.Errorf("the builds differ:\n%s\n%s", first, second)
		}
	})
}

func checkChecksums(t *testing.T, dist string, platforms []string) {
	names := []string{
		"liana-" + testVersion + ".tgz", "lianadb-client-" + testVersion + ".tgz",
		"lianadb-" + pythonVersion + ".tar.gz", "lianadb-" + pythonVersion + "-py3-none-any.whl",
		"liana-parent-" + testVersion + ".pom", "liana-client-" + testVersion + ".cdx.json",
		"liana-" + testVersion + "-modules.tar",
	}
	for _, module := range javaModules {
		for _, suffix := range []string{".pom", ".jar", "-sources.jar", "-javadoc.jar"} {
			names = append(names, module+"-"+testVersion+suffix)
		}
	}
	for _, p := range platforms {
		names = append(names, "liana-"+testVersion+"-"+p+".tar.gz", "liana-"+testVersion+"-"+p+".cdx.json")
	}
	slices.Sort(names)
	var want string
	for _, name := range names {
		want += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(readFile(t, dist, name))), name)
	}
	if got := readFile(t, dist, "SHA256SUMS"); got != want {
		t.Errorf("SHA256SUMS is\n%swant\n%s", got, want)
	}
}

func checkArchive(t *testing.T, dist string) {
	dir := filepath.Join(unpack(t, filepath.Join(dist, hostPrefix+".tar.gz")), hostPrefix)
	requireText(t, "LICENSE", readFile(t, dir, "LICENSE"), "Apache License")
	requireText(t, "THIRD_PARTY_NOTICES", readFile(t, dir, "THIRD_PARTY_NOTICES"),
		"github.com/hashicorp/raft@", "Mozilla Public License", "golang.org/x/sys@", "uPlot")
	modCache := mustRun(t, dir, nil, "go", "env", "GOMODCACHE")
	for _, name := range []string{"lianad", "liana"} {
		program := filepath.Join(dir, name)
		requireText(t, name+" version", mustRun(t, dir, nil, program, "version"), name+" "+testTag+" ")
		if code := readFile(t, program); strings.Contains(code, "liana-dist-") || strings.Contains(code, modCache) {
			t.Errorf("%s contains paths of the machine that built it", name)
		}
		if runtime.GOOS != "linux" {
			continue
		}
		f, err := elf.Open(program)
		must(t, err)
		for _, section := range []string{".symtab", ".debug_info", ".interp"} {
			if f.Section(section) != nil {
				t.Errorf("%s has the section %s, so it is not stripped and static", name, section)
			}
		}
		must(t, f.Close())
	}
}

func checkChart(t *testing.T, dist string) {
	chart := "liana-" + testVersion + ".tgz"
	requireText(t, "Chart.yaml", mustRun(t, dist, nil, "helm", "show", "chart", chart),
		"\nversion: "+testVersion, "appVersion: "+testVersion)
	objects := mustRun(t, dist, nil, "helm", "template", "liana", chart, "--kube-version", "1.30.0",
		"--set", "insecure=true")
	requireText(t, "the rendered chart", objects,
		`image: "registry.example.com/lianadb/liana:`+testVersion+`"`, `"runAsUser":65532`)
}

func TestVersions(t *testing.T) {
	for tag, python := range map[string]string{
		"v1.20.0": "1.20.0", "v0.1.0-alpha.1": "0.1.0a1", "v0.1.0-beta.0": "0.1.0b0", "v0.1.0-rc.12": "0.1.0rc12",
		"v0.1.0-dev.5": "0.1.0.dev5",
	} {
		if v, err := parseVersion(tag); err != nil || v.tag() != tag || v.python() != python {
			t.Errorf("parseVersion(%q) = %q (%q in Python), %v; want %q in Python", tag, v, v.python(), err, python)
		}
	}
	for _, tag := range []string{"", "1.2.3", "v1.2", "v1.02.3", "v1.2.3-rc1", "v1.2.3+1", "v1.2.3-4-gabcdef0"} {
		if v, err := parseVersion(tag); err == nil {
			t.Errorf("parseVersion(%q) = %q, want an error", tag, v)
		}
	}
}

// chartRepo returns a repository that has only the files for the artifact "chart".
func chartRepo(t *testing.T) string {
	dir := t.TempDir()
	must(t, os.CopyFS(filepath.Join(dir, chartDir), os.DirFS(filepath.Join("../..", chartDir))))
	must(t, copyFile("../../LICENSE", filepath.Join(dir, "LICENSE")))
	return commitTree(t, dir)
}

func TestVersionOfCommitWithoutTag(t *testing.T) {
	repo := chartRepo(t)
	for requested, want := range map[string]string{
		"": `liana-\d+\.\d+\.\d+-dev\.20260102030405\.tgz`, "v3.2.1": `liana-3\.2\.1\.tgz`,
	} {
		out := filepath.Join(t.TempDir(), "dist")
		must(t, run(repo, out, requested, []string{host}, []string{"chart"}))
		if sums := readFile(t, out, "SHA256SUMS"); !regexp.MustCompile(want).MatchString(sums) {
			t.Errorf("with VERSION=%s, SHA256SUMS is %q, want a match of %s", requested, sums, want)
		}
	}
}

func TestFailedBuildLeavesNoArtifacts(t *testing.T) {
	for _, c := range []struct{ setup, version, platforms, artifacts, want string }{
		{"echo >>LICENSE", "", host, "chart", "commit or stash"},
		{"git tag v1.0.0 && git tag v1.0.0-rc.1", "", host, "chart", "set VERSION to one of them"},
		{"", "1.0", host, "chart", `version "1.0" is invalid`},
		{"", "", "linux", "chart", "GOOS-GOARCH"},
		{"", "", host, "chart ruby", "choose from"},
		{"", "", "darwin-arm64", "image", "needs a Linux platform"},
		{"", "", host, "chart python", "pyproject.toml"},
	} {
		repo, out := chartRepo(t), filepath.Join(t.TempDir(), "dist")
		mustRun(t, repo, nil, "sh", "-c", c.setup)
		err := run(repo, out, c.version, strings.Fields(c.platforms), strings.Fields(c.artifacts))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got the error %v", c, err)
		}
		if _, err := os.Stat(out); err == nil {
			t.Errorf("%+v: the output directory exists", c)
		}
	}
}
