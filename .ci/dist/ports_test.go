package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// containerIP is the container's address in its network namespace. Docker forwards published ports to such an
// address, and not to the container's loopback address. RFC 5737 reserves it for documentation.
const containerIP = "192.0.2.2"

// checkPublishedPorts runs the default command and the guide's commands in a network namespace.
func checkPublishedPorts(t *testing.T, repo, dist string) {
	if !isRoot() {
		t.Skip("the test creates a network namespace: run it as root")
	}
	c := unpackImage(t, loadImage(t, filepath.Join(dist, hostPrefix+".oci.tar")))
	network := newNetwork(t)
	inside := func(args ...string) *exec.Cmd {
		return network.command(append([]string{"chroot", "--userspec", c.config.User, c.root}, args...)...)
	}
	listLikes := func() *exec.Cmd {
		return inside("/bin/liana", "--addr", containerIP+":7400", "--insecure",
			"edge", "list", "note:7", "like", "--in", "--linearizable")
	}
	getSchema := func() *exec.Cmd {
		return network.command("curl", "-sS", "--fail", "--noproxy", "*",
			"--connect-to", "::"+containerIP+":", "http://127.0.0.1:7401/v1/schema")
	}

	_, stop := waitUntilReady(t, inside(append(c.config.Entrypoint, c.config.Cmd...)...))
	requireSuccess(t, inside("/bin/liana", "edge", "add", "user:42", "like", "note:7"))
	for socket := range strings.Lines(requireSuccess(t, network.command("ss", "-H", "-ltn"))) {
		requireText(t, "a listener of the default command", socket, " 127.0.0.1:")
	}
	stop()

	guide := strings.ReplaceAll(readFile(t, repo, "deploy/README.md"), "\\\n", "")
	start := findCommand(t, guide, `docker run .* -v liana:/data -p 127\.0\.0\.1:7400-7401:7400-7401 liana (.*)`)
	_, stop = waitUntilReady(t, inside(append(c.config.Entrypoint, start...)...))
	requireText(t, "edge list", requireSuccess(t, listLikes()), "user:42")
	requireText(t, "the schema", requireSuccess(t, getSchema()), "like")

	createKey := findCommand(t, guide, `docker exec liana liana (key .*) > admin\.key`)
	key := requireSuccess(t, inside(append([]string{"/bin/liana"}, createKey...)...))
	for _, cmd := range []*exec.Cmd{listLikes(), getSchema()} {
		if cmd.Run() == nil {
			t.Errorf("%s succeeded without the API key", cmd)
		}
	}
	withKey := listLikes()
	withKey.Env = append(withKey.Environ(), "LIANA_KEY="+strings.TrimSpace(key))
	requireText(t, "edge list", requireSuccess(t, withKey), "user:42")
	stop()
}

// findCommand returns the words that the pattern's group matches in the guide.
func findCommand(t *testing.T, guide, pattern string) []string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(guide)
	if match == nil {
		t.Fatalf("the guide has no command that matches %s", pattern)
	}
	return strings.Fields(match[1])
}

func requireSuccess(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// network is a network namespace that has containerIP and no route to the outside.
type network struct {
	t    *testing.T
	name string
}

func newNetwork(t *testing.T) network {
	name := fmt.Sprintf("liana-image-%d", os.Getpid())
	mustRun(t, "", nil, "ip", "netns", "add", name)
	t.Cleanup(func() { mustRun(t, "", nil, "ip", "netns", "delete", name) })
	mustRun(t, "", nil, "ip", "-n", name, "link", "set", "lo", "up")
	mustRun(t, "", nil, "ip", "-n", name, "address", "add", containerIP, "dev", "lo")
	return network{t, name}
}

func (n network) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(n.t.Context(), "ip", append([]string{"netns", "exec", n.name}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	cmd.Stderr = n.t.Output()
	return cmd
}
