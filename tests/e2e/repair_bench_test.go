package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// slowLinkDelay is how much longer one node's packets take to reach the other region.
const slowLinkDelay = 500 * time.Millisecond

// BenchmarkRepair measures the repair after a promotion, and the first backup. The cluster has four shards with
// LIANA_REPLICATION voters, and each region has one node more than that, so no node has all shards. It has the
// settings of BenchmarkRegions, and writes LIANA_RATE likes per second throughout.
func BenchmarkRepair(b *testing.B) {
	replication := benchSetting(b, "LIANA_REPLICATION", 1, 1)
	r := newRegionBench(b)
	r.nodeFlags = []string{"--read-replicas", "0"}

	east, west := r.start(replication+1, "--replication", fmt.Sprint(replication))
	r.awaitCopies(east, west)
	r.load(east)
	r.publishNewNotes(east)
	r.setLinks(linkFault{delay: regionDelay})
	r.awaitCopies(east, west)
	r.run(east, "cluster status")

	stop := r.startCalls(r.rate, r.liker(east))
	location := b.TempDir()
	start := time.Now()
	service := r.startBackups(east, location)
	service.await()
	r.report(time.Since(start).Seconds(), "ordinary-backup-s")

	for i := range r.nodes {
		r.setLink(0, i, linkFault{delay: regionDelay + slowLinkDelay})
	}
	time.Sleep(r.period)
	r.destroy(east)
	service.Kill()
	before := stop()

	defer r.startCalls(r.rate, r.liker(west))()
	start = time.Now()
	r.run(west, "cluster promote --yes")
	r.report(time.Since(start).Seconds(), "promote-command-s")

	service = r.startBackups(west, location)
	r.await(west, "the repair has ended", func(a *pb.GetClusterResponse) bool {
		check := a.GetHealth().GetCheck()
		return check != nil && check.GetShardsToRepair() == 0
	})
	r.report(time.Since(start).Seconds(), "repaired-s")

	service.await()
	r.report(time.Since(start).Seconds(), "backup-s")
	r.report(float64(len(r.lostLikes(west, before))), "lost")
	r.logRepair(west)

	// This fails unless the check is complete and clean, although the writes continue.
	start = time.Now()
	r.run(west, "check --cluster")
	r.report(time.Since(start).Seconds(), "full-check-s")
}

// publishNewNotes gives authors to the notes that get new likes, so that each like changes a derived counter.
func (r *regionBench) publishNewNotes(primary *benchRegion) {
	const batches, batchSize, authors = 50, 1000, 5000
	for batch := range uint64(batches) {
		req := new(pb.MutateEdgesRequest)
		for i := range uint64(batchSize) {
			n := batch*batchSize + i
			req.Mutations = append(req.Mutations, &pb.Mutation{
				Op:    pb.MutationOp_ADD,
				Type:  "published",
				SrcId: pb.FormatID(n % authors),
				DstId: pb.FormatID(r.notes() + n),
			})
		}

		if _, err := primary.graph.MutateEdges(r.b.Context(), req); err != nil {
			r.b.Fatal(err)
		}
	}
}

func (r *regionBench) logRepair(region *benchRegion) {
	for _, n := range region.nodes {
		for line := range strings.Lines(n.Log.String()) {
			if strings.Contains(line, "repair") {
				r.b.Log(strings.TrimSpace(line))
			}
		}
	}
}

// backupService is a running `liana backup run`.
type backupService struct {
	*testenv.Process
	b *testing.B
}

func (r *regionBench) startBackups(region *benchRegion, location string) backupService {
	cmd := exec.Command(r.cli, "backup", "run", location, "--addr", strings.Join(region.addrs, ","))
	return backupService{testenv.StartProcess(r.b, cmd), r.b}
}

var verifiedBackup = regexp.MustCompile(`(?m)^backup \S+ is complete and verified`)

// await waits for the service's first backup.
func (s backupService) await() {
	benchPoll.Until(s.b, "a backup is verified", func() bool {
		return verifiedBackup.MatchString(s.Log.String()) || !s.Running()
	})
	s.b.Logf("liana backup run:\n%s", s.Log.String())
	if !s.Running() {
		s.b.FailNow()
	}
}
