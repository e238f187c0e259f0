package e2e

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// containerEnv runs the commands of containers as local processes. It rewrites their network
// addresses to loopback ports and their mount paths to temporary directories. An address with an
// unknown host name fails the test.
type containerEnv struct {
	t        *testing.T
	cli      string            // path of the liana binary
	hosts    map[string]string // pod name by host name or IP address
	external map[string]string // local address by address, for services and other servers
	ports    map[string]int    // local port by pod, interface and port
}

func newContainerEnv(t *testing.T) *containerEnv {
	t.Helper()
	cli := testenv.Binary(t, "liana")
	return &containerEnv{
		t: t, cli: cli, hosts: map[string]string{}, external: map[string]string{}, ports: map[string]int{},
	}
}

// localAddr returns the address that stands for host:port in the given pod. A port that is bound
// to the pod's own name or IP address cannot be reached through localhost, as in a real container.
func (e *containerEnv) localAddr(pod, host, port string) string {
	e.t.Helper()
	if addr, ok := e.external[host+":"+port]; ok {
		return addr
	}
	key, localHost := pod+"/any:"+port, "127.0.0.1"
	switch owner, ok := e.hosts[host]; {
	case ok && strings.HasPrefix(host, "["):
		key = owner + "/own:" + port
	case ok:
		key, localHost = owner+"/own:"+port, "localhost"
	case host == "localhost":
		localHost = host
	case host != "" && host != "127.0.0.1":
		e.t.Fatalf("%s: %s:%s does not resolve", pod, host, port)
	}
	if e.ports[key] == 0 {
		e.ports[key] = freeport.Port()
	}
	return fmt.Sprintf("%s:%d", localHost, e.ports[key])
}

// container is the file system and environment of one container.
type container struct {
	env    *containerEnv
	pod    string
	mounts map[string]string // local directory by mount path
	vars   []string          // NAME=value
}

var containerAddr = regexp.MustCompile(`(\[[0-9.]+\]|[a-z0-9][-a-z0-9.]*)?:(\d{4})\b`)

// localize rewrites the addresses and paths in text.
func (c *container) localize(text string) string {
	c.env.t.Helper()
	text = containerAddr.ReplaceAllStringFunc(text, func(addr string) string {
		host, port, _ := strings.Cut(addr, ":")
		return c.env.localAddr(c.pod, host, port)
	})
	var paths []string
	for _, path := range slices.Backward(slices.Sorted(maps.Keys(c.mounts))) { // A path comes before its prefixes.
		paths = append(paths, path, c.mounts[path])
	}
	return strings.NewReplacer(paths...).Replace(text)
}

func (c *container) localizeAll(texts []string) (out []string) {
	for _, text := range texts {
		out = append(out, c.localize(text))
	}
	return out
}

// startLianad starts lianad in a working directory that must stay empty, because the root file
// system of a container is read-only.
func (c *container) startLianad(args []string) *process {
	t := c.env.t
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, c.localizeAll(args)...)
	cmd.Dir = t.TempDir()
	t.Cleanup(func() {
		if files, err := os.ReadDir(cmd.Dir); err != nil || len(files) > 0 {
			t.Errorf("%s wrote outside its volumes: %v, %v", c.pod, files, err)
		}
	})
	return launchCommand(t, append(c.localizeAll(c.vars), "TMPDIR="+cmd.Dir), cmd)
}

// runCLI runs liana with only the container's environment and returns its standard output.
func (c *container) runCLI(args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(testCtx(c.env.t), c.env.cli, c.localizeAll(args)...)
	cmd.Env, cmd.Stderr = c.localizeAll(append([]string{"LIANA_ADDR=127.0.0.1:7400"}, c.vars...)), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: liana %s: %w\n%s%s", c.pod, strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), err
}

// retryCLI repeats a command until it succeeds, because an election on a busy machine can fail it.
func (c *container) retryCLI(args ...string) (out string) {
	c.env.t.Helper()
	slowPoll.UntilSuccess(c.env.t, "the command succeeds", func() (err error) {
		out, err = c.runCLI(args...)
		return err
	})
	return out
}
