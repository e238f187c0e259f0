package target

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/lianadb/liana/clients/go/client"
)

const (
	// Standby is the name of the Component that is the only node of the standby region.
	Standby = "standby"
	// standbySessionPeriod makes every eighth session use the standby region.
	standbySessionPeriod = 8
	// lostEntries is the number of log entries by which FailPrimary lets the standby fall behind. The first few still
	// reach the socket of the standby, and survive. The number is large so that most of the entries are lost.
	lostEntries = 100
	// failStepTimeout limits each wait of FailPrimary.
	failStepTimeout = 10 * time.Second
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

// FailPrimary destroys the primary region so that one shard loses more of its writes than the others. Edges
// between shards then survive in only one direction. Node 0 must lead all shards, and writes must be in progress.
func (d *Deployment) FailPrimary(ctx context.Context) error {
	const lostShard = 0
	leader := d.nodes[0]

	// The standby falls behind on all shards.
	errs := []error{d.standby.proc.signal(syscall.SIGSTOP)}
	paused, err := leader.lastIndexes(ctx)
	errs = append(errs, err, leader.awaitIndexes(ctx, map[uint32]uint64{lostShard: paused[lostShard] + lostEntries}))

	kept, err := leader.lastIndexes(ctx)
	delete(kept, lostShard)
	errs = append(errs, err)

	// One shard moves to a node that dies at once. Without a quorum, it gets no other leader.
	errs = append(errs, leader.transferLeadership(ctx, lostShard, ""))
	for _, n := range d.nodes[1:] {
		errs = append(errs, n.proc.signal(syscall.SIGKILL))
	}

	// Node 0 leads the other shards until its lease ends, so the standby catches up on those.
	errs = append(errs, d.standby.proc.signal(syscall.SIGCONT), d.standby.awaitIndexes(ctx, kept))

	return errors.Join(append(errs, d.DestroyPrimary())...)
}

// lastIndexes returns the index of the last log entry of each replica of a node, by shard ID.
func (s *lianaServer) lastIndexes(ctx context.Context) (map[uint32]uint64, error) {
	replicas, err := s.listReplicas(ctx)
	if err != nil {
		return nil, err
	}

	indexes := map[uint32]uint64{}
	for _, r := range replicas {
		indexes[r.GetShard()] = r.GetLastIndex()
	}
	return indexes, nil
}

// awaitIndexes waits until the logs of a node have reached the given indexes, which are by shard ID.
func (s *lianaServer) awaitIndexes(ctx context.Context, want map[uint32]uint64) error {
	return Poll(ctx, 20*time.Millisecond, failStepTimeout, func(ctx context.Context) error {
		got, err := s.lastIndexes(ctx)
		if err != nil {
			return err
		}

		for shard, index := range want {
			if got[shard] < index {
				return fmt.Errorf("the log of shard %d on %s ends at %d, before %d", shard, s.name, got[shard], index)
			}
		}
		return nil
	})
}

// Promote promotes the standby region. It returns the earliest time that the command shows as COMPLETE UNTIL for
// a data shard.
func (d *Deployment) Promote(ctx context.Context) (completeUntil time.Time, _ error) {
	out, err := d.RunCLI(ctx, "cluster", "promote", "--yes", "--backup", d.BackupDir(),
		"--addr", d.standby.addr, "-o", "json")
	if err != nil {
		return time.Time{}, err
	}

	var promotion struct {
		Shards []struct {
			Catalog bool  `json:"catalog"`
			Micros  int64 `json:"last_change_time,string"`
		} `json:"shards"`
	}
	if err := json.Unmarshal([]byte(out), &promotion); err != nil {
		return time.Time{}, fmt.Errorf("decode the result of the promotion: %w", err)
	}

	var times []int64
	for _, s := range promotion.Shards {
		if !s.Catalog {
			times = append(times, s.Micros)
		}
	}
	if len(times) != d.opts.Shards {
		return time.Time{}, fmt.Errorf("the promotion shows %d of %d shards: %s", len(times), d.opts.Shards, out)
	}
	return time.UnixMicro(slices.Min(times)), nil
}

// RepairedEdges returns the number of edges that the repair after Promote has corrected so far. Only the log of
// the promoted node has that number.
func (d *Deployment) RepairedEdges() (total int, _ error) {
	log, err := os.ReadFile(filepath.Join(d.opts.LogDir, Standby+".log"))
	if err != nil {
		return 0, err
	}

	for _, match := range regexp.MustCompile(`\bresent_edges=(\d+)`).FindAllSubmatch(log, -1) {
		n, err := strconv.Atoi(string(match[1]))
		if err != nil {
			return 0, err
		}
		total += n
	}
	return total, nil
}

// StandbyClient returns the client of the standby region, and the address of its node.
func (d *Deployment) StandbyClient() (_ *client.Client, addr string) {
	return d.standby.conns[0], d.standby.addr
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
