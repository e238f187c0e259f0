package clustertest

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
)

// Node is a node of a Cluster. It keeps its addresses and its data when it restarts.
type Node struct {
	// Addr and HTTPAddr are the addresses of the gRPC API and the HTTP API.
	Addr, HTTPAddr string

	cluster           *Cluster
	peerAddr, logFile string
	args              []string
	process           *os.Process
	ready, exited     chan struct{}
}

func (n *Node) launch(t testing.TB) {
	t.Helper()
	log, err := os.OpenFile(n.logFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(program(t, "lianad"), n.args...)
	cmd.Stderr = log
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ready, exited := make(chan struct{}), make(chan struct{})
	n.process, n.ready, n.exited = cmd.Process, ready, exited
	go func() {
		defer close(exited)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), "liana ready ") {
				close(ready)
				break
			}
		}
		_, _ = io.Copy(io.Discard, stdout)
		_ = cmd.Wait()
	}()
}

func (n *Node) waitReady(t testing.TB) {
	t.Helper()
	select {
	case <-n.ready:
	case <-n.exited:
		t.Fatalf("node %s exited before it was ready", n.Addr)
	case <-time.After(waitLimit):
		t.Fatalf("node %s was not ready after %v", n.Addr, waitLimit)
	}
}

func (n *Node) cleanUp(t testing.TB) {
	n.Kill()
	if t.Failed() {
		log, _ := os.ReadFile(n.logFile)
		lines := strings.SplitAfter(string(log), "\n")
		t.Logf("the log of node %s ends with:\n%s", n.Addr, strings.Join(lines[max(0, len(lines)-15):], ""))
	}
}

// PID returns the ID of the node's current process.
func (n *Node) PID() int { return n.process.Pid }

// Kill ends the node's process with SIGKILL and waits until it has exited. It does nothing if the node
// is not running.
func (n *Node) Kill() {
	_ = n.process.Kill()
	<-n.exited
}

// Restart kills the node if it is running, starts it again and waits until it is ready.
func (n *Node) Restart(t testing.TB) {
	t.Helper()
	n.Kill()
	n.launch(t)
	n.waitReady(t)
}

// Pause suspends the node's process. Its sockets stay open, and the kernel still accepts connections.
func (n *Node) Pause(t testing.TB) {
	t.Helper()
	testenv.Pause(t, n.process)
}

// Resume continues a paused node.
func (n *Node) Resume(t testing.TB) {
	t.Helper()
	if err := n.process.Signal(syscall.SIGCONT); err != nil {
		t.Fatalf("cannot resume node %s: %v", n.Addr, err)
	}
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
	sum, lines := 0.0, bufio.NewScanner(resp.Body)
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
