package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/initcluster"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

const (
	probeTimeout   = 5 * time.Second
	probeInterval  = 250 * time.Millisecond
	reportInterval = 15 * time.Second
	// maxVoterLag is the number of Raft log entries by which a voter may trail, and still stand in for another.
	maxVoterLag = 1000
)

var (
	errNotReady = errors.New("the node is not ready")
	errEmpty    = fmt.Errorf("%w, because it has no cluster", errNotReady)
	errCrashed  = errors.New("the node has exited")
)

// A monitor waits for the services of a deployment, and regularly says what it is waiting for.
type monitor struct {
	InstallOptions
	settings Settings
	http     *http.Client
	conn     *cli.Conn
}

func (d *Deployment) newMonitor(o InstallOptions) (*monitor, error) {
	conn := &cli.Conn{
		Addr:    d.settings.clientAddrs(),
		Timeout: probeTimeout,
		KeyFile: d.path("admin.key"),
		TLS:     cli.TLSOptions{CAFile: d.path("ca.pem")},
	}

	tlsConfig, err := conn.TLS.Config()
	if err != nil {
		return nil, err
	}

	client := &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig}, Timeout: probeTimeout}
	return &monitor{InstallOptions: o, settings: d.settings, http: client, conn: conn}, nil
}

func (m *monitor) close() {
	m.http.CloseIdleConnections()
	_ = m.conn.Close() // The connection has only read.
}

// mayBeServing reports whether a node is ready, or whether the state of the given one is unknown.
func (m *monitor) mayBeServing(ctx context.Context, host string) bool {
	if err := m.probe(ctx, host, ""); !errors.Is(err, errNotReady) && !errors.Is(err, syscall.ECONNREFUSED) {
		return true
	}
	return slices.ContainsFunc(m.settings.Hosts, func(other string) bool { return m.probe(ctx, other, "") == nil })
}

// waitUntilSafeToStop waits until stopping the node of a host costs no quorum.
func (m *monitor) waitUntilSafeToStop(ctx context.Context, host string) error {
	return m.poll(ctx, "a quorum without "+host, func() error {
		cluster, err := lianav1.NewClusterClient(m.conn).GetCluster(ctx, new(lianav1.GetClusterRequest))
		if err != nil {
			return err
		}
		return checkSafeToStop(cluster, net.JoinHostPort(host, peerPort))
	})
}

// checkSafeToStop returns an error if a shard needs the node at peerAddr for its quorum. It counts the voters of the
// cluster, which may include a failed node that the deployment no longer lists.
func checkSafeToStop(cluster *lianav1.GetClusterResponse, peerAddr string) error {
	addrs := map[string]string{} // by node ID
	for _, n := range cluster.GetNodes() {
		addrs[n.GetId()] = n.GetPeerAddr()
	}

	for _, s := range cluster.GetShards() {
		var works bool
		var others int
		var missing []string
		for _, r := range s.GetReplicas() {
			switch addr := addrs[r.GetNode()]; {
			case !r.GetVoter() && s.GetLeader() != "": // Only a leader reports who votes.
			case r.GetFault() == "" && addr == peerAddr:
				works = true
			case r.GetFault() == "" && r.GetLag() <= maxVoterLag:
				others++
			default:
				missing = append(missing, addr)
			}
		}

		// A shard with one voter cannot avoid the pause.
		voters := 1 + others + len(missing)
		if works && voters > 1 && 2*others <= voters {
			return fmt.Errorf("a shard would keep only %d of its %d voters; first start or remove the nodes that "+
				"are down or behind: %v", others, voters, missing)
		}
	}
	return nil
}

// waitForRestart waits until the node of a host has caught up. It fails early if the node exits.
func (m *monitor) waitForRestart(ctx context.Context, host string) error {
	return m.poll(ctx, describeService("lianad", host), func() error {
		err := m.probe(ctx, host, "caught_up")
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return err
		}

		// The state is "auto-restart" or "failed" after an exit.
		state, sshErr := m.runAsRoot(ctx, host, "systemctl show -P SubState lianad", nil)
		if sshErr == nil && !strings.HasSuffix(state, "running\n") {
			return errCrashed
		}
		return err
	})
}

// waitForNodes waits until the nodes of the hosts have caught up, or until all nodes are empty.
func (m *monitor) waitForNodes(ctx context.Context, hosts []string) (empty bool, err error) {
	hasData := func(host string) bool { return !errors.Is(m.probe(ctx, host, ""), errEmpty) }
	err = m.poll(ctx, "the nodes", func() error {
		var errs []error
		for _, host := range hosts {
			if !m.settings.isNode(host) {
				continue
			}
			if err := m.probe(ctx, host, "caught_up"); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", describeService("lianad", host), err))
			}
		}

		if empty = len(errs) > 0 && !slices.ContainsFunc(m.settings.Hosts, hasData); empty {
			return nil
		}
		return errors.Join(errs...)
	})
	return empty, err
}

func (m *monitor) createCluster(ctx context.Context) error {
	m.Logf("creating the cluster")
	err := initcluster.Run(ctx, m.conn, initcluster.Options{Wait: m.Wait, OnWait: m.LogWait})
	if err != nil && !initcluster.IsExists(err) {
		return fmt.Errorf(`cannot create the cluster; repeat that step with "liana cluster init": %w`, err)
	}
	return nil
}

func describeService(service, host string) string {
	return fmt.Sprintf(`%[1]s on %[2]s (see "journalctl -u %[1]s" there)`, service, host)
}

// probe asks a node whether it is ready. query is the query string of /readyz.
func (m *monitor) probe(ctx context.Context, host, query string) error {
	url := "https://" + net.JoinHostPort(host, httpPort) + "/readyz?" + query
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	resp, err := m.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	var body struct {
		Reason string
		Empty  bool
	}
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return fmt.Errorf("%s: %w", resp.Status, err)
	}

	switch {
	case resp.StatusCode == http.StatusOK:
		return nil
	case body.Empty:
		return errEmpty
	}
	return fmt.Errorf("%w: %s", errNotReady, body.Reason)
}

// waitForBackups waits until the recoverable range advances. The range that the cluster reports first proves
// nothing, because the previous backup service may have left it.
func (m *monitor) waitForBackups(ctx context.Context) error {
	host := m.settings.BackupHost
	m.Logf("%s: waiting for a verified backup and the latest changes", host)

	var first *lianav1.Health
	return m.poll(ctx, describeService("liana-backup", host), func() error {
		resp, err := lianav1.NewAdminClient(m.conn).GetStatus(ctx, new(lianav1.GetStatusRequest))
		if err != nil {
			return err
		}

		h := resp.GetHealth()
		if health.HasCondition(h, health.Unconfirmed) {
			return errors.New("the health of the cluster is unknown")
		}
		if first == nil {
			first = h
		}

		for _, p := range h.GetProblems() {
			if p.GetCondition() == string(health.BackupFailing) {
				return errors.New(p.GetMessage())
			}
		}
		if h.GetRecoverable().GetEndTime() <= first.GetRecoverable().GetEndTime() {
			return errors.New("it has not reported yet")
		}
		return nil
	})
}

// poll calls check until it succeeds, until the time limit, or until an error shows that waiting is useless.
func (m *monitor) poll(ctx context.Context, what string, check func() error) error {
	start := time.Now()
	for lastReport := start; ; {
		switch err := check(); {
		case err == nil || status.Code(err) == codes.Unauthenticated:
			return err
		case errors.Is(err, errCrashed):
			return fmt.Errorf("%s: %w", what, err)
		case time.Since(start) >= m.Wait:
			return fmt.Errorf("waited %v (--host-timeout) for %s: %v", m.Wait, what, err)
		case time.Since(lastReport) >= reportInterval:
			m.Logf("waiting for %s: %v", what, err)
			lastReport = time.Now()
		}

		if err := wait.Sleep(ctx, probeInterval); err != nil {
			return err
		}
	}
}
