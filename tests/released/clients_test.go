package released

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv/releasetest"
)

// These expressions find the names of the failed tests in the output of each test runner.
var (
	failedInGo     = regexp.MustCompile(`(?m)^\s*--- FAIL: (\S+)`)
	failedInMaven  = regexp.MustCompile(`(?m)^\[ERROR\] (\w+(?:\.\w+)+).* <<< (?:FAILURE|ERROR)!$`)
	failedInPytest = regexp.MustCompile(`(?m)^FAILED (\S+)`)
	failedInNode   = regexp.MustCompile(`(?m)^✖ (.+) \([\d.]+ms\)$`)
)

// The released commit's own checks run with today's server. They include its examples in Java, Python and
// JavaScript, the Java code of its guides, and the conformance suite of all its clients.
func TestReleasedClientsWorkWithThisServer(t *testing.T) {
	release := releasetest.Get(t)
	source := release.Checkout(t)
	needServer(t)

	// The released artifacts can have the same version as today's, so they get a Maven repository of their own.
	t.Setenv("MAVEN_ARGS", "-Dmaven.test.failure.ignore -Dmaven.repo.local="+filepath.Join(source, ".m2"))
	t.Setenv("LIANA_CLIENTS", "1")

	// Each check builds what the later ones need.
	for _, c := range []check{
		{"clients/java", source, failedInMaven, []string{"clients/java/scripts/check"}},
		{"examples/spring", source, failedInMaven, []string{"examples/spring/scripts/check"}},
		{"clients/python", source, failedInPytest, []string{"clients/python/scripts/check"}},
		{"clients/typescript", source, failedInNode, []string{"clients/typescript/scripts/check"}},
		{"tests/conformance", source, failedInGo, []string{
			"go", "test", "-vet=off", "-count=1", "-timeout=1h", "-run=^Test(Clients|Java8Example)$",
			"./tests/conformance",
		}},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, release) })
	}
}

// needServer skips the test unless $LIANAD names today's server. The released tests would otherwise build their own.
func needServer(t *testing.T) {
	t.Helper()
	if os.Getenv("LIANAD") == "" {
		t.Skip("the test needs LIANAD: run its target of make")
	}
}

// A check is a command that exercises released code.
type check struct {
	name, dir string
	failed    *regexp.Regexp // finds the failed tests in the output; nil if the command runs none
	args      []string
}

// run runs the command. It reports each failed test by itself, so that an upgrade step excuses only that one.
func (c check) run(t *testing.T, release releasetest.Release) {
	t.Helper()
	cmd := exec.Command(c.args[0], c.args[1:]...)
	cmd.Dir = c.dir
	out, err := cmd.CombinedOutput()

	tests := c.failedTests(string(out))
	if err != nil || len(tests) > 0 {
		t.Logf("%s:\n%s", strings.Join(c.args, " "), out)
	}

	for _, test := range tests {
		release.Broken(t, c.name+" "+test, errors.New("the released test fails"))
	}
	if err != nil && len(tests) == 0 {
		release.Broken(t, c.name, err)
	}
}

// failedTests returns the tests that have failed, without those that only contain a failed test.
func (c check) failedTests(out string) []string {
	if c.failed == nil {
		return nil
	}

	var tests []string
	for _, match := range c.failed.FindAllStringSubmatch(out, -1) {
		tests = append(tests, match[1])
	}
	slices.Sort(tests)
	tests = slices.Compact(tests)

	return slices.DeleteFunc(slices.Clone(tests), func(parent string) bool {
		return slices.ContainsFunc(tests, func(test string) bool { return strings.HasPrefix(test, parent+"/") })
	})
}

func TestFailedTestsAreNamed(t *testing.T) {
	for _, c := range []struct {
		failed    *regexp.Regexp
		out, want string
	}{
		{failedInGo, "--- FAIL: TestA (1s)\n    --- FAIL: TestA/B (1s)\n    --- PASS: TestA/C (1s)\n", "TestA/B"},
		{failedInMaven, "[ERROR] Tests run: 2, Failures: 1 <<< FAILURE! -- in a.BTest\n" +
			"[ERROR] a.BTest.c -- Time elapsed: 0.1 s <<< FAILURE!\n", "a.BTest.c"},
		{failedInPytest, "FAILED tests/test_a.py::test_b - AssertionError\n1 failed\n", "tests/test_a.py::test_b"},
		{failedInNode, "✖ a b (1.5ms)\n✔ c (2ms)\n✖ failing tests:\n✖ a b (1.5ms)\n", "a b"},
	} {
		if got := (check{failed: c.failed}).failedTests(c.out); !slices.Equal(got, []string{c.want}) {
			t.Errorf("got %q for\n%swant %q", got, c.out, c.want)
		}
	}
}
