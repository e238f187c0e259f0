package clitest

import (
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv/clustertest"
)

// Process is a lianad process that can run commands.
type Process struct {
	*clustertest.Node
	Endpoint
	// Addr is the gRPC address. It hides the equal fields of both embedded types, which would be ambiguous.
	Addr string
}

// StartProcess is like clustertest.StartNode. A new cluster has four shards, whose leaders are spread over its
// nodes. With the defaults, no edge would cross shards or nodes.
func StartProcess(t testing.TB, flags ...string) *Process {
	t.Helper()
	if !slices.Contains(flags, "--join") {
		flags = append([]string{"--shards", "4"}, flags...)
	}
	n := clustertest.StartNode(t, append(flags, "--spread-leaders")...)
	return &Process{n, Endpoint{t, n.Addr}, n.Addr}
}

// StartThreeNodes starts a cluster and waits until every shard has a leader and three voters. All nodes get
// the flags.
func StartThreeNodes(t testing.TB, flags ...string) []*Process {
	t.Helper()
	return StartThreeNodesWithShards(t, 4, flags...)
}

// StartThreeNodesWithShards is like StartThreeNodes with the given number of shards.
func StartThreeNodesWithShards(t testing.TB, shards int, flags ...string) []*Process {
	t.Helper()
	layout := clustertest.Layout{Nodes: 3, Replication: 3, Shards: shards}
	return clustertest.Form(t, layout, func(own ...string) *Process {
		return StartProcess(t, slices.Concat(own, flags)...)
	})
}

// StartThreeEmptyNodes starts nodes that wait for a cluster, which only the first one can create.
func StartThreeEmptyNodes(t testing.TB, shards int, flags ...string) []*Process {
	t.Helper()
	first := StartProcess(t, append([]string{"--replication", "3", "--shards", strconv.Itoa(shards)}, flags...)...)
	join := append([]string{"--join", first.Peer()}, flags...)
	return []*Process{first, StartProcess(t, join...), StartProcess(t, join...)}
}

// LoseData kills the node and deletes its data directory.
func (p *Process) LoseData() {
	p.T.Helper()
	p.Kill()
	if err := os.RemoveAll(p.Dir); err != nil {
		p.T.Fatal(err)
	}
}

// Run runs a command line against the server, once it is ready.
func (p *Process) Run(line string) string {
	p.T.Helper()
	p.WaitReady(p.T)
	return p.Endpoint.Run(line)
}

// Request sends an HTTP request to the node and returns the status code and the body.
func (p *Process) Request(method, path, body string) (int, string) {
	p.T.Helper()
	req, err := http.NewRequest(method, "http://"+p.HTTPAddr+path, strings.NewReader(body))
	if err != nil {
		p.T.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Close = true

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		p.T.Fatal(err)
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if err != nil {
		p.T.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// WantEmpty checks that the node still waits for a cluster.
func (p *Process) WantEmpty() {
	p.T.Helper()
	code, text := p.Request(http.MethodGet, "/readyz", "")
	if code != http.StatusServiceUnavailable || !strings.Contains(text, "this node is empty") {
		p.T.Errorf("/readyz returned %d %q, want an empty node", code, text)
	}
}
