package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
)

// likeInBatches adds the likes with the numbers from first up to end, which must be multiples of 1,000.
func (d *daemon) likeInBatches(first, end int) {
	for ; first < end; first += 1000 {
		req := new(pb.MutateEdgesRequest)
		for i := first; i < first+1000; i++ {
			req.Mutations = append(req.Mutations, &pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "like", SrcId: fmt.Sprint(1 + i/20), DstId: fmt.Sprint(1 + i%1000),
			})
		}
		d.retryWrite(func(ctx context.Context) error {
			resp, err := d.graph.MutateEdges(ctx, req)
			if len(resp.GetErrors()) > 0 {
				return fmt.Errorf("%v", resp.GetErrors()[0])
			}
			return err
		})
	}
}

// archiveRound reads the changes after the previous round, which may be nil, as the backup service does.
func archiveRound(
	t *testing.T, d *daemon, previous *toolsv1.ReadChangeLogsResponse,
) (last *toolsv1.ReadChangeLogsResponse) {
	t.Helper()
	client := toolsv1.NewBackupClient(d.conn)
	stream, err := client.ReadChangeLogs(t.Context(),
		&toolsv1.ReadChangeLogsRequest{Positions: previous.GetPositions()})
	for err == nil {
		var resp *toolsv1.ReadChangeLogsResponse
		if resp, err = stream.Recv(); err == nil {
			last = resp
		}
		if previous != nil && resp.GetGap() {
			t.Fatal("the archive has a gap")
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	seconds := time.UnixMicro(last.GetTime()).Unix()
	_, err = client.RecordBackup(testCtx(t), &toolsv1.RecordBackupRequest{ArchiveStart: seconds, ArchiveTime: seconds})
	if err != nil {
		t.Fatal(err)
	}
	return last
}

func TestUnarchivedChangesSurviveFailoverAndSplit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startOneShard(t, "storage: {change_log_entries: 100}")
		round := archiveRound(t, tc.node(0), nil)
		time.Sleep(3 * time.Second)
		tc.node(0).likeInBatches(0, 3000)
		leader := tc.leaderOfShard(tc.overview(), 0)
		tc.nodes[leader].kill()
		tc.restart(leader)
		tc.waitForStable()
		tc.split(0, 0)
		tc.waitForStable()
		tc.node(0).likeInBatches(3000, 10_000)
		time.Sleep(2 * time.Second)
		archiveRound(t, tc.node(0), round)
		poll.Until(t, "the archived changes are trimmed", func() bool {
			time.Sleep(time.Second)
			return tc.sumSamples("liana_change_log_entries") < 3*5000
		})
	})
}

func TestUnpublishedChangesSurviveAnOutage(t *testing.T) {
	simulate(t, testUnpublishedChangesSurviveAnOutage)
}

func testUnpublishedChangesSurviveAnOutage(t *testing.T) {
	broker := sinktest.StartSimulated(t, simulation.Network)
	config := testenv.WriteFile(t, "liana.yaml", broker.Config()+"\nstorage: {change_log_entries: 4000}")
	d := startDaemon(t, t.TempDir(), "--config", config, "--shards", "1")
	d.addLike(5000, 7)
	broker.Replay(t, func(c *sinktest.Copy) error { return wantLikes(c, 1) })
	broker.SetDown(true)
	d.likeInBatches(0, 2000)
	poll.Until(t, "the metric shows unread changes", func() bool {
		return !strings.Contains(d.get("/metrics"), "liana_change_log_unread_ratio{shard=\"0\"} 0\n")
	})
	d.likeInBatches(2000, 10_000)
	broker.SetDown(false)
	broker.Replay(t, func(c *sinktest.Copy) error { return wantLikes(c, 11) })
}

func TestArchiveHasNoGapAfterTenMillionLikes(t *testing.T) {
	testscale.RequireLong(t, "the test writes 10 million likes")
	d := startDaemon(t, t.TempDir(), "--shards", "1")
	round := archiveRound(t, d, nil)
	d.likeInBatches(0, 10_000_000)
	archiveRound(t, d, round)
}
