package target

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lianadb/liana/proto/clients/go/client"
)

const (
	// Standby is the name of the Component that is the only node of the standby region.
	Standby = "standby"
	// standbySessionPeriod makes every eighth session use the standby region.
	standbySessionPeriod = 8
)

// startStandby adds the standby region. It has no cache, so it answers reads from its own replicas.
func (d *Deployment) startStandby(ctx context.Context, config string) error {
	o := d.opts
	o.Shards = 0
	o.Args = []string{"--config", config, "--region", "west", "--join", d.nodes[0].peer}
	d.standby = &lianaServer{name: Standby, dir: filepath.Join(d.dir, Standby), opts: o}
	_, err := startLiana(ctx, d.standby)
	return err
}

// Session implements Server. Some of the sessions use the standby region, which forwards their writes.
func (d *Deployment) Session(context.Context) (Session, error) {
	conn := d.Client()
	if d.roundRobin.Add(1)%standbySessionPeriod == 0 {
		conn = d.standby.conns[0]
	}
	return newLianaSession(conn, &d.cookies, d.opts), nil
}

// StandbyReader returns a reader of the standby region that also works after DestroyPrimary.
func (d *Deployment) StandbyReader() StoreReader {
	return StoreReader{Client: d.standby.conns[0], MaxStaleness: 24 * time.Hour}
}

// DestroyPrimary kills the backup service, and the nodes and Redis of the primary region. It deletes the data
// of those nodes.
func (d *Deployment) DestroyPrimary() error {
	if d.backup != nil {
		d.backup.kill()
	}
	errs := []error{d.Cluster.Stop()}
	for _, n := range d.nodes {
		errs = append(errs, os.RemoveAll(n.dir))
	}
	return errors.Join(errs...)
}

// Restore starts a new cluster, and restores the latest recoverable moment into it. It returns the client of
// that cluster, which runs until Stop.
func (d *Deployment) Restore(ctx context.Context) (_ *client.Client, err error) {
	const name = "restored"
	o := d.opts
	o.Args = nil
	o.Cached = false

	d.restored, err = startCluster(ctx, name, filepath.Join(d.dir, name), replicas, o, func(c *Cluster) error {
		_, err := d.RunCLI(ctx, "restore", d.BackupDir(), "--addr", c.addr, "--timeout", "10m")
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("restore into a new cluster: %w", err)
	}
	return d.restored.conns[0], nil
}

// ReplicaIDs returns the sorted IDs of all replicas in both regions. A replica that is rebuilt gets a new ID.
func (d *Deployment) ReplicaIDs(ctx context.Context) (ids []string, _ error) {
	o, err := d.overview(ctx)
	for _, s := range o.GetShards() {
		for _, r := range slices.Concat(s.GetReplicas(), s.GetReadReplicas()) {
			ids = append(ids, fmt.Sprintf("%d/%s", s.GetId(), r.GetReplica()))
		}
	}
	slices.Sort(ids)
	return ids, err
}
