package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/testenv/kafkatest"
)

// BackupService is the name of the Component that runs "liana backup run".
const BackupService = "backup"

// deploymentGateways is the number of gateways of a Deployment.
const deploymentGateways = 2

// Deployment is a cluster of three nodes with gateways, a Redis cache, a Kafka sink, a standby region and the
// backup service. Components and Client may be used while another goroutine kills and revives nodes.
type Deployment struct {
	*Cluster
	kafka    *kafkatest.Broker
	standby  *lianaServer
	backup   *process // nil until StartBackups
	restored *Cluster // nil until Restore

	mu         sync.Mutex
	components []Component // the nodes come first, in order
}

// Component is one process of a Deployment.
type Component struct {
	Name string
	PID  int
	Dir  string // empty if the process stores nothing
	Node Server // for ReadMetrics and Profile; nil unless the process is a Liana node

	IsGateway bool
}

// StartDeployment starts everything except the backup service. o.LogDir must exist.
func StartDeployment(
	ctx context.Context, dir string, o LianaOptions, scrubInterval time.Duration,
) (_ *Deployment, err error) {
	kafka, err := kafkatest.Launch()
	if err != nil {
		return nil, err
	}

	d := &Deployment{kafka: kafka}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.Stop())
		}
	}()

	if err := d.createTopic(ctx); err != nil {
		return nil, fmt.Errorf("create the Kafka topic: %w", err)
	}

	// Without "start: now", the sink would publish all data after a promotion.
	config := filepath.Join(dir, "liana.yaml")
	text := fmt.Sprintf("sink: {start: now, kafka: {brokers: %q, topic: %q}}\ncluster: {scrub_interval: %v}\n",
		kafka.Addr, sinkTopic, scrubInterval)
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return nil, err
	}

	o.Args = []string{"--config", config, "--region", "east"}
	o.Cached = true
	o.StablePorts = true
	if d.Cluster, err = StartCluster(ctx, "node", dir, replicas, o); err != nil {
		return nil, err
	}

	// These are the settings that docs/scale.md recommends.
	limit := d.redis.client.B().Arbitrary("CONFIG", "SET").Args("maxmemory", strconv.Itoa(o.MemoryMiB<<20),
		"maxmemory-policy", "volatile-lfu", "lfu-log-factor", "1", "maxmemory-samples", "10")
	if err := d.redis.client.Do(ctx, limit.Build()).Error(); err != nil {
		return nil, fmt.Errorf("limit the memory of Redis: %w", err)
	}

	for range deploymentGateways {
		if err := d.AddGateway(ctx); err != nil {
			return nil, err
		}
	}
	if err := d.connect(); err != nil {
		return nil, err
	}

	if err := d.startStandby(ctx, config); err != nil {
		return nil, fmt.Errorf("start the standby region: %w", err)
	}

	for _, n := range slices.Concat(d.nodes, []*lianaServer{d.standby}) {
		// A restart writes the fields of n, so concurrent readers get a copy.
		node := &lianaServer{name: n.name, http: n.http}
		d.components = append(d.components, Component{Name: n.name, PID: n.proc.pid(), Dir: n.dataDir(), Node: node})
	}
	for _, n := range d.gateways {
		d.components = append(d.components, Component{Name: n.name, PID: n.proc.pid(), Node: n, IsGateway: true})
	}
	d.components = append(d.components,
		Component{Name: "redis", PID: d.redis.proc.pid()},
		Component{Name: "kafka", PID: kafka.PID(), Dir: kafka.Dir()})
	return d, nil
}

// Components returns all processes, including those that have exited. Element i is node i.
func (d *Deployment) Components() []Component {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.components)
}

// Client returns the client of the primary region. It knows only the gateways.
func (d *Deployment) Client() *client.Client { return d.conns[0] }

// BackupDir returns the location to which the backup service writes.
func (d *Deployment) BackupDir() string { return filepath.Join(d.dir, "backups") }

// StartBackups starts the backup service. It does not wait for the first backup.
func (d *Deployment) StartBackups() (err error) {
	cmd := d.command(context.Background(), "backup", "run", d.BackupDir())
	log := d.opts.log(BackupService)
	cmd.Stdout = log
	cmd.Stderr = log
	if d.backup, err = startCommand(cmd, nil); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.components = append(d.components, Component{Name: BackupService, PID: d.backup.pid(), Dir: d.BackupDir()})
	return nil
}

// RunCLI runs the liana command against the cluster and returns its standard output.
func (d *Deployment) RunCLI(ctx context.Context, args ...string) (string, error) {
	var stdout strings.Builder
	tail := &tailBuffer{}
	log := d.opts.log("liana")
	cmd := d.command(ctx, args...)
	cmd.Stdout = io.MultiWriter(&stdout, tail, log)
	cmd.Stderr = io.MultiWriter(tail, log)
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("liana %s: %w: %s", args[0], err, tail)
	}
	return stdout.String(), nil
}

// CheckRunning returns an error if a node, Redis or the backup service has exited.
func (d *Deployment) CheckRunning() error {
	errs := []error{d.redis.proc.checkRunning("Redis"), d.standby.proc.checkRunning(Standby)}
	if d.backup != nil {
		errs = append(errs, d.backup.checkRunning("the backup service"))
	}
	for _, n := range slices.Concat(d.nodes, d.gateways) {
		errs = append(errs, n.proc.checkRunning(n.name))
	}
	return errors.Join(errs...)
}

// Revive restarts a killed node, and waits until it passes the probe for rollouts, which shows that it has caught up.
func (d *Deployment) Revive(ctx context.Context, node int, timeout time.Duration) error {
	n := d.nodes[node]
	if err := n.Restart(ctx); err != nil {
		return err
	}

	d.mu.Lock()
	d.components[node].PID = n.proc.pid()
	d.mu.Unlock()

	return Poll(ctx, 200*time.Millisecond, timeout, func(ctx context.Context) error {
		if err := n.proc.checkRunning(n.name); err != nil {
			return backoff.Permanent(err)
		}
		_, err := n.get(ctx, "/readyz?caught_up")
		return err
	})
}

// Stop ends all processes. It saves the ends of the logs of Redis and Kafka.
func (d *Deployment) Stop() error {
	if d.Cluster == nil {
		return d.kafka.Close()
	}

	_, redisErr := fmt.Fprintln(d.opts.log("redis"), d.redis.proc.out)
	_, kafkaErr := fmt.Fprintln(d.opts.log("kafka"), d.kafka.LogTail())
	errs := []error{redisErr, kafkaErr, d.DestroyPrimary(), d.kafka.Close()}
	if d.standby != nil && d.standby.proc != nil {
		errs = append(errs, d.standby.Crash())
	}
	if d.restored != nil {
		errs = append(errs, d.restored.Stop())
	}
	return errors.Join(errs...)
}
