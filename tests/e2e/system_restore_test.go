package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// systemBackup describes the latest backup of a run.
type systemBackup struct {
	schema        modelSchema
	schemaVersion uint64
	restoreModels []func()      // reset each client's model to the backup
	data          *memoryBackup // only in a simulation, which the liana command cannot reach
}

// describeBackup returns what a restore of the present state must lead to. No client may be writing.
func (s *systemRun) describeBackup() systemBackup {
	b := systemBackup{schema: s.schema, schemaVersion: s.schemaVersion}
	for _, c := range s.clients {
		b.restoreModels = append(b.restoreModels, c.model.snapshot())
	}
	return b
}

func (s *systemRun) backup(rng *rand.Rand) (err error) {
	defer s.pauseClients()()

	s.lastBackup = s.describeBackup()
	if simulation != nil {
		if s.lastBackup.data, err = s.takeBackup(rng); err != nil {
			return err
		}
		_, err := s.lastBackup.data.verifyAndRepair(s.ctx)
		return err
	}

	for _, args := range [][]string{
		{"create", "backups"},
		{"run", "backups", "--once"},
		{"retire"}, // The cluster would otherwise become degraded.
		{"verify", "backups"},
	} {
		if err := s.runCLI(rng, append([]string{"backup"}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// restoreOp loses the disks of all nodes, and restores the latest backup into a new cluster. That has the same peer
// addresses, Redis and sink, but often another number of shards. The clients keep their tokens and writer IDs.
func restoreOp() adminOp {
	return adminOp{
		name: "restore",
		rpcs: "Cluster.InitCluster " +
			"Uploads.BeginRestore Uploads.StageUpload Uploads.CommitUpload Uploads.GetUpload",
		before:        (*systemRun).replaceCluster,
		run:           (*systemRun).restore,
		replacesState: true,
	}
}

// restoreProcedure also restores the backup of a cluster that was itself restored.
func restoreProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		backup := adminOp{name: "backup", run: (*systemRun).backup}
		return []systemRound{
			{admin: restoreOp(), fault: faults}, {admin: backup, fault: faults}, {admin: restoreOp(), fault: faults},
		}
	}
	return procedure{name: "restore", needs: systemConfig{cluster: true, sink: true}, rounds: rounds}
}

const restoreToTimeName = "restore-to-time"

// restoreToTimeProcedure restores a time between two rounds. The change logs must add the first round to the backup,
// and nothing of the second.
func restoreToTimeProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		var until time.Time
		chooseTime := func(s *systemRun, _ *rand.Rand) error {
			data := s.lastBackup.data
			s.lastBackup = s.describeBackup()
			s.lastBackup.data = data

			// The time must be between the same writes on the clock of every shard.
			until = time.Now().Add(clockTolerance())
			time.Sleep(2 * clockTolerance())
			return nil
		}
		rollForward := func(s *systemRun, rng *rand.Rand) error { return s.rollBackupForward(rng, until) }

		return []systemRound{
			{admin: adminOp{name: "backup", run: (*systemRun).backup}, fault: faults},
			{admin: adminOp{name: "later writes", before: chooseTime, after: rollForward}, fault: faults},
			{admin: restoreOp(), fault: faults},
		}
	}
	return procedure{name: restoreToTimeName, needs: systemConfig{cluster: true}, rounds: rounds}
}

// rollBackupForward replays the change logs on the latest backup of a simulation, as `liana restore --to-time` does.
func (s *systemRun) rollBackupForward(rng *rand.Rand, until time.Time) error {
	round, err := s.readChangeLogs(rng, nil)
	if err != nil {
		return err
	}

	data := s.lastBackup.data
	err = data.Replay(s.ctx, until.UnixMicro(), 0, func(add func(row []byte) error) error {
		for _, resp := range round {
			for _, row := range resp.GetRows() {
				if err := add(row); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	faults, err := data.verifyAndRepair(s.ctx)
	return cmp.Or(err, checkOneOf("faults after the replay", faults, 0))
}

// replaceCluster replaces the cluster with one that awaits a restore. The faults of the round need nodes that have
// joined it.
func (s *systemRun) replaceCluster(rng *rand.Rand) error {
	if err := s.maybeRenameAndDrop(rng); err != nil {
		return err
	}
	if err := s.addInitialKeys(); err != nil {
		return err
	}
	s.watcher.stop()
	s.archived = nil // Each cluster has its own archive.

	hadGateway := s.gateway != nil
	if hadGateway {
		s.gateway.destroy()
		s.cluster.forget(s.gateway)
		s.gateway = nil
	}
	s.cluster.loseAllData(3 + rng.Intn(3))
	s.publishNodes()

	err := s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, err := d.cluster.InitCluster(ctx, &pb.InitClusterRequest{ForRestore: true})
		return transientIf("CLUSTER_EXISTS", err) // The node is about to join the cluster of an earlier attempt.
	})
	if err != nil {
		return err
	}
	for _, n := range s.cluster.nodes {
		n.daemon().startup.WaitJoined(s.t)
	}
	if err := s.awaitCluster(rng, "replicated", clustertest.IsStable); err != nil {
		return err
	}

	if hadGateway {
		return s.joinGateway(rng)
	}
	return nil
}

// addInitialKeys makes the default key an initial key of the clusters that the nodes create from now on.
func (s *systemRun) addInitialKeys() error {
	path := s.cluster.commonArgs[slices.Index(s.cluster.commonArgs, "--config")+1]
	config, err := os.ReadFile(path)
	if err != nil || strings.Contains(string(config), "initial_keys_file") {
		return err
	}

	keys, err := auth.Encode([]auth.Key{auth.Key{Name: "admin", Role: auth.Admin}.WithSecret(defaultKey())})
	if err != nil {
		return err
	}
	config = fmt.Appendf(config, "\nauth: {initial_keys_file: %q}\n", testenv.WriteFile(s.t, "keys.json", string(keys)))
	return os.WriteFile(path, config, 0o600)
}

// restore repeats the restore of the latest backup until the cluster serves it.
func (s *systemRun) restore(rng *rand.Rand) error {
	err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
		// An attempt may have been committed although it has failed. Until one has been, there is no schema.
		if _, err := d.admin.GetSchema(ctx, &pb.GetSchemaRequest{}); !hasReason(err, "BOOTSTRAPPING") {
			return err
		}

		err := s.attemptRestore(d)
		s.logf("  restore via %s: error %v", d.info["peer"], err)
		if err != nil {
			s.count("failed restore")
		}
		return errors.Join(err, errors.New("the cluster has not served the restored data yet"))
	})
	if err != nil {
		return err
	}

	if simulation == nil { // The location has an archive, so the cluster expects a backup service.
		if err := s.runCLI(rand.New(rand.NewSource(0)), "backup", "retire"); err != nil {
			return err
		}
	}

	b := s.lastBackup
	if s.schema.generation != b.schema.generation {
		s.count("restore of an older schema")
	}
	s.schema, s.schemaVersion = b.schema, b.schemaVersion+1
	s.keys.active = nil

	for i, c := range s.clients {
		c.model.setSchema(s.schema)
		b.restoreModels[i]()
		c.covered, c.replays = map[any]bool{}, nil
	}
	if err := s.resolveCounters(rng); err != nil {
		return err
	}
	return s.startWatcher(rng)
}

func (s *systemRun) attemptRestore(d *daemon) error {
	if simulation != nil {
		ctx, cancel := context.WithTimeout(s.ctx, systemTimeout)
		defer cancel()
		return s.lastBackup.data.restore(ctx, d)
	}

	manifests, _ := filepath.Glob(filepath.Join(s.dir, "backups", "*Z"))
	return s.runCLIOnce(d, "restore", "backups", filepath.Base(slices.Max(manifests)))
}
