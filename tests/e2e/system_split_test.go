package e2e

import (
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"syscall"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// withAutoSplit adds a round with an automatic split to half of the seeds. In the default seeds it comes
// last, where it does not affect the cases that the other rounds reach.
func withAutoSplit(seed int64, config systemConfig, rounds []systemRound) []systemRound {
	group := seed / int64(len(systemConfigs()))
	if (seed+group)%2 == 0 {
		return rounds
	}
	rng, at := rand.New(rand.NewSource(seed)), len(rounds)
	if group != 0 {
		at = rng.Intn(len(rounds))
	}
	faults := slices.DeleteFunc(systemFaults(), func(f systemFault) bool {
		return !config.provides(f.needs) || f.name == "split" // A manual split would use up max_shards.
	})
	return slices.Insert(rounds, at, systemRound{admin: autoSplitOp(), fault: drawFrom(rng, faults...)})
}

const autoSplitName = "automatic split"

func autoSplitOp() adminOp {
	a := new(autoSplitRound)
	return adminOp{name: autoSplitName, before: a.lowerLimit, run: a.await, after: a.verify}
}

// autoSplitRound lowers the size limit of automatic splits and allows one more shard.
type autoSplitRound struct {
	shards int // the expected number after the round, without the catalog
}

func (a *autoSplitRound) lowerLimit(s *systemRun, rng *rand.Rand) error {
	err := s.awaitCluster(rng, "healthy", func(cluster *pb.GetClusterResponse) bool {
		a.shards = len(cluster.GetShards()) // The catalog stands for the new shard.
		return clustertest.IsStable(cluster)
	})
	if err != nil {
		return err
	}
	path := s.cluster.commonArgs[slices.Index(s.cluster.commonArgs, "--config")+1]
	config, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	config = fmt.Appendf(config,
		"\ncluster: {auto_split: {shard_bytes: 1, delay: 1s, interval: 1s, max_shards: %d}}\n", a.shards)
	if err := os.WriteFile(path, config, 0o600); err != nil {
		return err
	}
	for _, n := range s.storageNodes() {
		n.markDown().signal(syscall.SIGTERM) // A clean stop flushes the data, so the shards have a size.
	}
	s.restartNodes(s.storageNodes(), func(n *clusterNode) { n.daemon().wait() })
	return nil
}

func (a *autoSplitRound) await(s *systemRun, rng *rand.Rand) error {
	return s.awaitCluster(rng, "split", func(cluster *pb.GetClusterResponse) bool {
		return len(cluster.GetShards()) > a.shards
	})
}

// verify requires exactly one split. Nobody has requested one, so it was automatic.
func (a *autoSplitRound) verify(s *systemRun, rng *rand.Rand) error {
	s.count(autoSplitName)
	return s.awaitCluster(rng, "split once and at its shard limit", func(cluster *pb.GetClusterResponse) bool {
		reportsLimit := strings.Contains(fmt.Sprint(cluster.GetAutoSplits()), "max_shards")
		return reportsLimit && clustertest.IsStable(cluster) && len(cluster.GetShards()) == a.shards+1
	})
}
