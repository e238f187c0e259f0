package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

// sandboxEnv is set in a test process that runs in its own namespaces.
const sandboxEnv = "LIANAD_TEST_IN_SANDBOX"

const (
	bridgeIP = "10.0.0.254" // the address from which the test reaches the nodes
	peerPort = "7403"
)

// enterSandbox reports whether the calling top-level test runs in its own network, mount and PID
// namespaces. If not, it runs the test again in such namespaces, and the caller must return. The kernel
// deletes the test's processes, interfaces and firewall rules when that run ends, even after a crash.
func enterSandbox(t *testing.T) bool {
	t.Helper()
	if os.Getenv(sandboxEnv) != "" {
		runShell(t, "mount -t tmpfs tmpfs /run; ip link set lo up") // `ip netns` keeps its names in /run.
		return true
	}
	testenv.Root(t)
	testenv.Program(t, "ip")
	testenv.Program(t, "nft")
	_, subtests, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	cmd := exec.Command(testenv.Program(t, "unshare"), "--net", "--pid", "--mount-proc", "--kill-child", os.Args[0],
		"-test.v", "-test.run=^"+t.Name()+"$/"+subtests, "-test.timeout="+flag.Lookup("test.timeout").Value.String())
	cmd.Env = append(os.Environ(), sandboxEnv+"=1")
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Errorf("the test failed in its namespaces: %v", err)
	}
	return false
}

func runShell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// netnsCluster is a cluster whose nodes each have a network namespace on a common bridge. It has no fault
// proxy, and it requires enterSandbox.
type netnsCluster struct{ *testCluster }

func nodeIP(i int) string { return fmt.Sprintf("10.0.0.%d", i+1) }

// startNetnsCluster starts the storage nodes, with one shard each, and then the gateways.
func startNetnsCluster(t *testing.T, storage, gateways int) netnsCluster {
	t.Helper()
	nc := netnsCluster{&testCluster{t: t}}
	runShell(t, "ip link add name hub type bridge; ip addr add "+bridgeIP+"/24 dev hub; ip link set dev hub up")
	t.Cleanup(func() { runShell(t, "ip link del dev hub") })
	for i := range storage + gateways {
		n := &clusterNode{cluster: nc.testCluster, name: fmt.Sprint("node", i), dir: filepath.Join(t.TempDir(), "data")}
		runShell(t, fmt.Sprintf(`ip netns add %[1]s
			ip link add name %[1]s type veth peer name eth0 netns %[1]s
			ip link set dev %[1]s master hub up
			ip -n %[1]s addr add %[2]s/24 dev eth0
			ip -n %[1]s link set dev eth0 up
			ip -n %[1]s link set dev lo up`, n.name, nodeIP(i)))
		t.Cleanup(func() { runShell(t, fmt.Sprintf("ip link del dev %[1]s; ip netns del %[1]s", n.name)) })
		n.args = []string{"--join", nodeIP(0) + ":" + peerPort}
		switch {
		case i == 0:
			n.args = []string{"--replication", "3", "--shards", fmt.Sprint(storage)}
		case i >= storage:
			n.args = append(n.args, "--roles", "gateway")
		}
		nc.nodes = append(nc.nodes, n)
		nc.startNode(t, i)
	}
	nc.waitForStable()
	return nc
}

// startNode starts a node whose process lives until t ends.
func (nc netnsCluster) startNode(t *testing.T, i int) {
	t.Helper()
	n, ip := nc.nodes[i], nodeIP(i)
	// Leaders are spread so that every link carries deliveries.
	args := testenv.StartArgs(n.dir, "--spread-leaders", "--insecure", "--grpc-addr", ip+":7400",
		"--http-addr", ip+":7401", "--peer-addr", ip+":"+peerPort)
	args = append(append([]string{"netns", "exec", n.name, os.Args[0]}, args...), n.args...)
	launched := launchCommand(t, nil, exec.Command("ip", args...))
	if i == 0 && n.d == nil {
		launched.listening().initCluster()
	}

	d := launched.daemon()
	n.mu.Lock()
	defer n.mu.Unlock()
	d.clustered = true
	n.d, n.up, n.peer = d, true, d.info["peer"]
}

// firewallRule is an nftables rule in the namespace of one node.
type firewallRule struct {
	node int
	hook string // "input" or "output"
	rule string
}

// setFirewall replaces the rules of all nodes. The rules never apply to the test's own connections.
func (nc netnsCluster) setFirewall(t *testing.T, rules ...firewallRule) {
	t.Helper()
	script := ""
	for i, n := range nc.nodes {
		chains := map[string]string{}
		for _, r := range rules {
			if r.node == i {
				chains[r.hook] += r.rule + "; "
			}
		}
		// A rule that mentions ct keeps connection tracking on, so that it knows the existing connections.
		script += fmt.Sprintf(`ip netns exec %s nft 'flush ruleset; table ip faults {
			chain input { type filter hook input priority 0; ct state new counter; ip saddr %s accept; %s }
			chain output { type filter hook output priority 0; ip daddr %[2]s accept; %[4]s }
		}'
		`, n.name, bridgeIP, chains["input"], chains["output"])
	}
	runShell(t, script)
}
