package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

const (
	probeTimeout   = 5 * time.Second
	probeInterval  = 250 * time.Millisecond
	reportInterval = 15 * time.Second
)

// A monitor waits for the services of a deployment. It has no time limit, because rebuilding a replica or
// creating a backup can take hours. Instead, it regularly says what it is waiting for.
type monitor struct {
	cli.Console
	http *http.Client
	conn *cli.Conn
}

func (d *Deployment) newMonitor(console cli.Console) (*monitor, error) {
	conn := &cli.Conn{
		Addr:    d.settings.clientAddrs(),
		Timeout: probeTimeout,
		KeyFile: d.path("admin.key"),
		TLS:     cli.TLSOptions{CAFile: d.path("ca.pem")},
	}

	tlsConfig, err := conn.TLS.Config("--", "LIANA_")
	if err != nil {
		return nil, err
	}

	client := &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig}, Timeout: probeTimeout}
	return &monitor{Console: console, http: client, conn: conn}, nil
}

func (m *monitor) close() {
	m.http.CloseIdleConnections()
	_ = m.conn.Close() // The connection has only read.
}

// waitForNodes waits until all given nodes are ready and have caught up.
func (m *monitor) waitForNodes(ctx context.Context, hosts []string) error {
	return m.poll(ctx, "the nodes", func() error {
		var errs []error
		for _, host := range hosts {
			if err := m.probe(ctx, host); err != nil {
				errs = append(errs, fmt.Errorf(`%s (see "journalctl -u %s" there): %w`, host, nodeService, err))
			}
		}
		return errors.Join(errs...)
	})
}

func (m *monitor) probe(ctx context.Context, host string) error {
	url := "https://" + net.JoinHostPort(host, httpPort) + "/readyz?caught_up"
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	resp, err := m.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	var body struct{ Reason string }
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return fmt.Errorf("%s: %w", resp.Status, err)
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(body.Reason)
	}
	return nil
}

// waitForBackups waits until the recoverable range advances. The range that the cluster reports first proves
// nothing, because the previous backup service may have left it.
func (m *monitor) waitForBackups(ctx context.Context, host string) error {
	m.Logf("%s: waiting for a verified backup and the latest changes", host)

	var first *lianav1.Health
	what := fmt.Sprintf(`the backup service (see "journalctl -u %s" on %s)`, backupService, host)
	return m.poll(ctx, what, func() error {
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

// poll calls check until it succeeds, or until the cluster rejects the admin key.
func (m *monitor) poll(ctx context.Context, what string, check func() error) error {
	for lastReport := time.Now(); ; {
		err := check()
		if err == nil || status.Code(err) == codes.Unauthenticated {
			return err
		}

		if time.Since(lastReport) >= reportInterval {
			m.Logf("waiting for %s: %v", what, err)
			lastReport = time.Now()
		}

		if err := wait.Sleep(ctx, probeInterval); err != nil {
			return err
		}
	}
}
