package conformance

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// nginxConfig runs a site in one process that writes only below its prefix directory.
const nginxConfig = `
daemon off;
master_process off;
pid nginx.pid;
events { worker_connections 8192; }
http {
    access_log off;
    client_body_temp_path body;
    fastcgi_temp_path fastcgi;
    proxy_temp_path proxy;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    %s
}
`

// documentedSite returns the nginx configuration of docs/clients.md with other addresses.
func documentedSite(t *testing.T, listen string, nodes []string) string {
	guide, err := os.ReadFile("../../docs/clients.md")
	if err != nil {
		t.Fatal(err)
	}
	_, site, _ := strings.Cut(string(guide), "```nginx\n")
	site, _, _ = strings.Cut(site, "```")
	replacements := map[string]string{"listen 7400": "listen " + listen}
	for i, node := range nodes {
		replacements[fmt.Sprintf("10.0.0.%d:7400", i+1)] = node
	}
	for documented, actual := range replacements {
		if !strings.Contains(site, documented) {
			t.Fatalf("docs/clients.md has no nginx configuration with %q", documented)
		}
		site = strings.ReplaceAll(site, documented, actual)
	}
	return site
}

// startNginx runs nginx in front of the nodes until the test ends, and returns its address.
func startNginx(t *testing.T, nodes []string) string {
	program, err := exec.LookPath("nginx")
	if err != nil {
		program = "/usr/sbin/nginx" // On Debian, only root has this directory in its PATH.
	}
	addr := freeport.Addr()
	config := testenv.WriteFile(t, "nginx.conf", fmt.Sprintf(nginxConfig, documentedSite(t, addr, nodes)))
	cmd := exec.CommandContext(t.Context(), program, "-p", t.TempDir(), "-c", config, "-e", "stderr")
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatalf("cannot start nginx; install it with .ci/deps: %v", err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	poll.UntilSuccess(t, "nginx accepts connections", func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return addr
}

// Behind nginx, one connection reaches all nodes. It stays responsive while every third attempt gets stuck.
func testBehindNginx(sc *scenario) {
	testenv.SkipInGate(sc.t, "it needs nginx")

	addr := startNginx(sc.t, sc.cluster.Addrs())
	failover(sc, fault{
		proxy:  addr,
		fail:   func(*clustertest.Node) { useNewClients(sc, addr) },
		repair: func(victim *clustertest.Node) { victim.Resume(sc.t) },
	})
}
