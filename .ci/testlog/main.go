// Command testlog makes CI fail if a test never runs.
//
//	testlog run LOG ARGS...     runs "go test ARGS..." and appends the result of each test to LOG
//	testlog failures LOG        prints the start of the output of each test that failed
//	testlog times LOG           prints the tests that took at least a second, the slowest last
//	testlog check LOG FILES...  fails if a test was only ever skipped and none of FILES allows that
//
// CI runs the tests in several steps, and a test that one step skips often runs in another. Only the
// combined results show which tests never ran.
package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

const module = "github.com/lianadb/liana/"

// summaryLines is how much of a failed test's output is repeated at the end. The cause is at the start of
// that output, and the logs of servers and other tests often push it out of a CI system's excerpt.
const summaryLines = 10

// event is a line of "go test -json". See "go doc cmd/test2json".
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

func (e event) name() string { return strings.TrimPrefix(e.Package, module) + "." + e.Test }

func main() {
	err := errors.New("usage: testlog run LOG ARGS... | testlog failures|times LOG | testlog check LOG FILES...")
	switch args := os.Args[1:]; {
	case len(args) >= 2 && args[0] == "run":
		err = run(args[1], args[2:])
	case len(args) == 2 && args[0] == "failures":
		err = readLog(args[1], printFailure)
	case len(args) == 2 && args[0] == "times":
		err = printTimes(args[1])
	case len(args) >= 3 && args[0] == "check":
		err = check(args[1], args[2:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "testlog:", err)
		os.Exit(1)
	}
}

func run(logPath string, args []string) error {
	log, err := os.OpenFile(logPath, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = report(events, json.NewEncoder(log))
	_, _ = io.Copy(io.Discard, events) // After an error, go test must still be able to finish.
	return errors.Join(err, cmd.Wait(), log.Close())
}

// report prints what "go test" prints without -v, and writes the result of each test to log.
func report(events io.Reader, log *json.Encoder) error {
	output := map[string]map[string][]string{} // of the running tests, by package and test
	for decoder := json.NewDecoder(events); decoder.More(); {
		var e event
		if err := decoder.Decode(&e); err != nil {
			return err
		}

		if output[e.Package] == nil {
			output[e.Package] = map[string][]string{}
		}
		running := output[e.Package]

		done := e.Action == "pass" || e.Action == "fail" || e.Action == "skip"
		switch {
		case e.Test == "" && e.Action == "fail": // A panic or timeout leaves tests without a result.
			for _, test := range slices.Sorted(maps.Keys(running)) {
				fmt.Print(strings.Join(running[test], ""))
			}

		case e.Test == "" && e.Output != "PASS\n":
			fmt.Print(e.Output)

		case e.Test != "" && e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
			running[e.Test] = append(running[e.Test], e.Output)

		case e.Test != "" && done:
			if e.Action == "fail" {
				lines := running[e.Test]
				fmt.Print(strings.Join(lines, ""))
				e.Output = strings.Join(lines[:min(len(lines), summaryLines)], "")
			} else if e.Action == "skip" {
				e.Output = strings.Join(running[e.Test], "")
			}

			delete(running, e.Test)
			if err := log.Encode(e); err != nil {
				return err
			}
		}
	}

	return nil
}

// readLog calls visit with each result in a log.
func readLog(path string, visit func(event)) error {
	log, err := os.Open(path)
	if err != nil {
		return err
	}
	defer log.Close()
	for decoder := json.NewDecoder(log); decoder.More(); {
		var e event
		if err := decoder.Decode(&e); err != nil {
			return err
		}
		visit(e)
	}
	return nil
}

func printFailure(e event) {
	if e.Action != "fail" {
		return
	}
	fmt.Println("failed:", e.name())
	for line := range strings.Lines(e.Output) {
		fmt.Printf("%.400s\n", strings.TrimSuffix(line, "\n"))
	}
}

func printTimes(logPath string) error {
	var slow []event
	err := readLog(logPath, func(e event) {
		// A test may have thousands of subtests, so only the slowest are of interest.
		minSeconds := 1.0
		if strings.Contains(e.Test, "/") {
			minSeconds = 10
		}
		if e.Elapsed >= minSeconds {
			slow = append(slow, e)
		}
	})
	slices.SortFunc(slow, func(a, b event) int { return cmp.Compare(a.Elapsed, b.Elapsed) })
	for _, e := range slow {
		fmt.Printf("%6.0f s  %s  %s\n", e.Elapsed, e.Action, e.name())
	}
	return err
}

func check(logPath string, allowedPaths []string) error {
	var allowed []string
	for _, name := range allowedPaths {
		patterns, err := readPatterns(name)
		if err != nil {
			return err
		}
		allowed = append(allowed, patterns...)
	}

	ran := map[string]bool{}
	skipped := map[string]string{}
	err := readLog(logPath, func(e event) {
		if e.Action == "skip" {
			skipped[e.name()] = e.Output
		} else {
			ran[e.name()] = true
		}
	})
	if err != nil {
		return err
	}

	unexpected := 0
	for _, name := range slices.Sorted(maps.Keys(skipped)) {
		switch {
		case ran[name]:
		case slices.ContainsFunc(allowed, func(pattern string) bool { ok, _ := path.Match(pattern, name); return ok }):
			fmt.Println("skipped:", name)
		default:
			fmt.Printf("NEVER RAN: %s\n%s", name, skipped[name])
			unexpected++
		}
	}

	if unexpected > 0 {
		return fmt.Errorf("%d tests never ran; make them run, or list them with a reason in %s",
			unexpected, allowedPaths[0])
	}
	if len(ran) == 0 {
		return fmt.Errorf("%s has no test results", logPath)
	}

	fmt.Println(len(ran), "tests and subtests ran")
	return nil
}

// readPatterns returns the lines of a file that are neither empty nor comments.
func readPatterns(name string) (patterns []string, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if line := strings.TrimSpace(lines.Text()); line != "" && !strings.HasPrefix(line, "#") {
			patterns = append(patterns, line)
		}
	}
	return patterns, lines.Err()
}
