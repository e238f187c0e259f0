package spring

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// A site is an operator's machine and the hosts db1 to db4, each in its own namespaces. The hosts run systemd.
// The scripts in testdata/production create them, and stand in for ssh and make.
type site struct {
	dir      string
	operator *testenv.Process
}

// scriptTimeout limits a script.
const scriptTimeout = 4 * time.Minute

// startSite also starts MinIO with the bucket "backups", and exports its credentials in the operator's shell.
func startSite(t *testing.T) *site {
	testenv.Root(t)
	for _, name := range []string{"curl", "ip", "java", "minio", "nsenter", "promtool", "systemctl", "unshare"} {
		testenv.Program(t, name)
	}

	scripts, err := filepath.Abs("testdata/production")
	must(t, err)
	examples, err := filepath.Abs("../../../examples")
	must(t, err)

	s := &site{dir: t.TempDir()}
	must(t, os.Symlink(examples, filepath.Join(s.dir, "examples")))
	must(t, os.WriteFile(filepath.Join(s.dir, "variables"), fmt.Appendf(nil, `
		export PATH=%q:%q TEST_DIR=%q TEST_PROGRAMS=%q
		export JAVA_TOOL_OPTIONS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'
		export AWS_REGION=us-east-1 AWS_ENDPOINT_URL=http://10.0.0.254:9000
		export AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%s`,
		scripts, os.Getenv("PATH"), s.dir, filepath.Dir(testenv.Binary(t, "liana")),
		s3test.AccessKey, s3test.SecretKey), 0o600))

	cmd := exec.Command("setpriv", "--pdeathsig", "KILL",
		"unshare", "--net", "--uts", "--pid", "--mount-proc", "--kill-child", scripts+"/operator", newCgroup(t))
	cmd.Dir = s.dir
	s.operator = testenv.StartProcess(t, cmd)
	poll.UntilSuccess(t, "the hosts have started", func() error {
		if !s.operator.Running() {
			t.Fatal("the operator's machine has stopped")
		}
		_, err := os.Stat(filepath.Join(s.dir, "started"))
		return err
	})

	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := s.try(`for i in 1 2 3 4; do echo db$i; ssh db$i tail -n 30 /var/log/services || true; done`)
			t.Log(logs)
		}
	})

	s.run(t, `mkdir -p s3/backups
		HOME=$PWD MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY \
			MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on minio server --quiet s3 &`)
	s.waitFor(t, `curl -fsS $AWS_ENDPOINT_URL/minio/health/cluster
		for i in 1 2 3 4; do test "$(ssh db$i 'hostname; systemctl is-system-running' | xargs)" = "db$i running"; done`)
	return s
}

// newCgroup creates a cgroup below that of the test, because each systemd needs a tree of its own.
func newCgroup(t *testing.T) string {
	mounts, err := os.ReadFile("/proc/self/mounts")
	must(t, err)
	groups, err := os.ReadFile("/proc/self/cgroup")
	must(t, err)

	mount := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 rw`).FindSubmatch(mounts)
	own := regexp.MustCompile(`(?m)^0::(.*)$`).FindSubmatch(groups)
	if mount == nil || own == nil {
		t.Skip("the test boots systemd, which needs a writable cgroup2 file system")
	}

	dir, err := os.MkdirTemp(string(mount[1])+string(own[1]), "liana-test-")
	must(t, err)
	t.Cleanup(func() {
		poll.UntilSuccess(t, "the hosts have stopped", func() error { return removeCgroups(dir) })
	})
	return dir
}

func removeCgroups(root string) error {
	var dirs []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})

	for _, dir := range slices.Backward(dirs) {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}

// try runs a script on the operator's machine, and returns its output. As in a terminal, exported variables and
// background jobs outlast it. Unlike there, the first failed command ends it.
func (s *site) try(script string) (string, error) {
	// A background job would keep a pipe open.
	out, err := os.CreateTemp(s.dir, "output")
	if err != nil {
		return "", err
	}
	defer out.Close()

	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	defer cancel()

	pid := strconv.Itoa(s.operator.Cmd.Process.Pid)
	cmd := exec.CommandContext(ctx, "nsenter", "-t", pid, "--net", "--mount", "--uts",
		"--pid=/proc/"+pid+"/ns/pid_for_children", "/bin/bash", "-eo", "pipefail", "-c",
		`cd "$0"; source variables`+"\n"+script+"\nexport -p >variables", s.dir)
	cmd.Env = []string{}
	cmd.Stdout = out
	cmd.Stderr = out
	runErr := cmd.Run()

	text, err := os.ReadFile(out.Name())
	if err := errors.Join(runErr, err); err != nil {
		return string(text), fmt.Errorf("%s\nfailed: %w\n%s", script, err, text)
	}
	return string(text), nil
}

// run requires that a script succeeds, and that its output matches the patterns.
func (s *site) run(t *testing.T, script string, patterns ...string) string {
	t.Helper()
	out, err := s.try(script)
	must(t, err)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out) {
			t.Fatalf("%s\nprinted\n%swhich does not match %s", script, out, pattern)
		}
	}
	return out
}

// reject requires that a script fails with the given message.
func (s *site) reject(t *testing.T, script, message string) {
	t.Helper()
	if out, err := s.try(script); err == nil || !strings.Contains(out, message) {
		t.Fatalf("%s\nprinted\n%swant a failure with %q", script, out, message)
	}
}

// waitFor repeats a script until it succeeds.
func (s *site) waitFor(t *testing.T, script string) {
	t.Helper()
	poll.UntilSuccess(t, "a script succeeds", func() error {
		_, err := s.try(script)
		return err
	})
}
