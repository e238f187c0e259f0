package clustertest

import (
	"bufio"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

// Node is a node of a Cluster. It keeps its addresses and its data when it restarts.
type Node struct {
	// Addr and HTTPAddr are the addresses of the gRPC API and the HTTP API.
	Addr, HTTPAddr string

	cluster  *Cluster
	peerAddr string
	flags    []string
	process  *testenv.Lianad
}

// PID returns the ID of the node's current process.
func (n *Node) PID() int { return n.process.Cmd.Process.Pid }

// Kill ends the node's process with SIGKILL and waits until it has exited. It does nothing if the node
// is not running.
func (n *Node) Kill() { n.process.Kill() }

// Restart kills the node if it is running, starts it again and waits until it is ready.
func (n *Node) Restart(t testing.TB) {
	t.Helper()
	n.Kill()
	n.process.Start(t, n.flags...)
	n.process.WaitReady(t)
}

// Pause suspends the node's process. Its sockets stay open, and the kernel still accepts connections.
func (n *Node) Pause(t testing.TB) {
	t.Helper()
	n.process.Pause(t)
}

// Resume continues a paused node.
func (n *Node) Resume(t testing.TB) {
	t.Helper()
	n.process.Resume(t)
}

// Metric returns the sum of the node's Prometheus series that have the given name and whose labels
// contain each of the given texts, such as `code="OK"`.
func (n *Node) Metric(name string, labels ...string) (float64, error) {
	transport, scheme := &http.Transport{TLSClientConfig: n.cluster.tls.Clone()}, "http://"
	defer transport.CloseIdleConnections()
	if transport.TLSClientConfig != nil {
		scheme = "https://"
	}

	req, err := http.NewRequest(http.MethodGet, scheme+n.HTTPAddr+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	if key := n.cluster.AdminKey; key != "" {
		req.Header.Set("Authorization", "Bearer "+key)
	}

	resp, err := (&http.Client{Transport: transport, Timeout: waitLimit}).Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("GET %s: %s", req.URL, resp.Status)
	}

	sum := 0.0
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		line := lines.Text()
		if !strings.HasPrefix(line, name+"{") && !strings.HasPrefix(line, name+" ") {
			continue
		}
		if slices.ContainsFunc(labels, func(label string) bool { return !strings.Contains(line, label) }) {
			continue
		}

		value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
		if err != nil {
			return 0, err
		}
		sum += value
	}

	return sum, lines.Err()
}
