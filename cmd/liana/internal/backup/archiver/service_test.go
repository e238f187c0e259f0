package archiver

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/proto/clocktest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// verifyDuration is longer than a healthy cluster may lag.
const verifyDuration = 3 * time.Minute

// world is a location in memory and a cluster with one shard, which has a new change in every round.
type world struct {
	toolsv1.BackupClient
	t    *testing.T
	repo *backup.Repository
	lock func() (*backup.Repository, error)
	stop func()

	mu        sync.Mutex
	files     map[string][]byte
	archived  map[string]bool // by file name
	listErr   error
	verifyErr error // kv.ErrCorruption lasts until a full backup
	cluster   string
	origin    backup.Manifest // has RestoredFrom and RestoredAt
	epoch     epoch.Epoch
	position  uint64
	diverged  bool
	floor     uint64
	report    *toolsv1.RecordBackupRequest
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) Read(_ context.Context, name string, _ int64) (content []byte, _ error) {
	var isArchived bool
	w.locked(func() { content, isArchived = w.files[name], w.archived[name] })
	if isArchived {
		return nil, errors.New("the store has archived this object")
	}
	if content == nil {
		return nil, fs.ErrNotExist
	}
	return content, nil
}

func (w *world) Write(_ context.Context, name string, content []byte) error {
	w.locked(func() { w.files[name] = content })
	return nil
}

func (w *world) Remove(_ context.Context, name string) error {
	w.locked(func() { delete(w.files, name) })
	return nil
}

func (w *world) List(_ context.Context, dir string, _ bool, visit func(string, backup.FileInfo) error) (err error) {
	var files map[string][]byte
	var archived map[string]bool
	w.locked(func() { files, archived, err = maps.Clone(w.files), w.archived, w.listErr })
	for name, content := range files {
		info := backup.FileInfo{Size: int64(len(content)), Class: "STANDARD"}
		if archived[name] {
			info.Class = "GLACIER"
		}
		if err == nil && strings.HasPrefix(name, dir) {
			err = visit(name, info)
		}
	}
	return err
}

func (w *world) Sync() error  { return nil }
func (w *world) Close() error { return nil }

type roundStream struct {
	grpc.ClientStream
	responses []*toolsv1.ReadChangeLogsResponse
}

func (s *roundStream) Recv() (*toolsv1.ReadChangeLogsResponse, error) {
	if len(s.responses) == 0 {
		return nil, io.EOF
	}
	resp := s.responses[0]
	s.responses = s.responses[1:]
	return resp, nil
}

func (w *world) ReadChangeLogs(
	ctx context.Context, req *toolsv1.ReadChangeLogsRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[toolsv1.ReadChangeLogsResponse], error) {
	if err := wait.Sleep(ctx, time.Duration(req.DelayMs+1)*time.Millisecond); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.position++
	start := w.floor
	gap := len(req.Positions) == 0 || req.Positions[0].Position < w.floor
	if !gap {
		start = req.Positions[0].Position
	}
	stream := &roundStream{}
	for _, position := range []uint64{start, w.position} {
		stream.responses = append(stream.responses, &toolsv1.ReadChangeLogsResponse{
			ClusterId: w.cluster, Epoch: w.epoch.String(), Time: time.Now().UnixMicro(), Gap: gap,
			Positions: []*toolsv1.ChangeLogPosition{{Position: position}}, Diverged: w.diverged,
			RestoredFrom: w.origin.RestoredFrom,
		})
	}
	return stream, nil
}

func (w *world) RecordBackup(
	_ context.Context, req *toolsv1.RecordBackupRequest, _ ...grpc.CallOption,
) (*toolsv1.RecordBackupResponse, error) {
	if req.ArchiveTime != 0 || req.Problem != "" {
		w.locked(func() { w.report = req })
	}
	return nil, nil
}

// copy stores a backup with one data block, which it shares with no other backup.
func (w *world) copy(ctx context.Context, repo *backup.Repository, full bool) (*backup.Manifest, error) {
	time.Sleep(time.Microsecond) // A snapshot is later than the last round.
	var shard backup.Shard
	content := []byte(time.Now().String())
	blocks := repo.NewShardWriter(&shard)
	err := blocks.Add(ctx, backup.Block{Digest: backup.DigestOf(content), Bytes: len(content)}, content)
	if err := errors.Join(err, blocks.Flush(ctx)); err != nil {
		return nil, err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if full && errors.Is(w.verifyErr, kv.ErrCorruption) {
		w.verifyErr = nil
	}
	shard.Position = w.position
	shard.Time = time.Now().UnixMicro()
	return &backup.Manifest{
		Name:         backup.NameAt(time.Now()),
		ClusterID:    w.cluster,
		Epoch:        w.epoch,
		FeatureLevel: graph.CurrentFeatureLevel,
		RestoredFrom: w.origin.RestoredFrom,
		RestoredAt:   w.origin.RestoredAt,
		Shards:       []backup.Shard{shard},
	}, nil
}

func (w *world) verify(ctx context.Context, _ *backup.Repository, _ *backup.Manifest) (_ *backup.Totals, err error) {
	w.locked(func() { err = w.verifyErr })
	return nil, errors.Join(err, wait.Sleep(ctx, verifyDuration))
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) start() { w.run(w.newService()) }

func (w *world) newService() *Service {
	return New(Config{
		Policy: Policy{
			ArchiveInterval: 30 * time.Second, BackupInterval: 90 * time.Minute,
			Retain: 2 * time.Hour, MaxChanges: 1000,
		},
		Console: cli.Console{Stderr: w.t.Output()}, Client: w, Repo: w.repo, Copy: w.copy, Verify: w.verify,
		Lock: w.lock,
	})
}

func (w *world) run(s *Service) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	w.stop = func() {
		cancel()
		w.must(<-done)
	}
}

// inWorld calls f on the fake clock, some minutes after the service has created its first backup.
func inWorld(t *testing.T, f func(*world)) {
	clocktest.Run(t, func(t *testing.T) {
		w := &world{t: t, files: map[string][]byte{}, cluster: "a"}
		w.lock = func() (*backup.Repository, error) { return w.repo, nil }
		var err error
		w.repo, err = backup.NewRepository(w, "memory")
		w.must(err)
		w.start()
		defer func() { w.stop() }()
		w.awaitProblem(time.Minute, "until a backup is complete")
		w.awaitHealthy(5 * time.Minute)
		w.staysHealthy(5 * time.Minute)
		f(w)
	})
}

// poll lets some time pass and returns the last report.
func (w *world) poll() (r *toolsv1.RecordBackupRequest, healthy bool) {
	time.Sleep(10 * time.Second)
	synctest.Wait()
	w.locked(func() { r = w.report })
	return r, r.GetProblem() == "" && time.Now().Unix()-r.GetArchiveTime() <= 60
}

func (w *world) awaitProblem(limit time.Duration, text string) *toolsv1.RecordBackupRequest {
	w.t.Helper()
	for start := time.Now(); time.Since(start) < limit; {
		if r, _ := w.poll(); strings.Contains(r.GetProblem(), text) {
			return r
		}
	}
	w.t.Fatalf("%q was not reported within %v", text, limit)
	return nil
}

func (w *world) awaitHealthy(limit time.Duration) {
	w.t.Helper()
	for start := time.Now(); time.Since(start) < limit; {
		if r, healthy := w.poll(); healthy {
			w.checkRange(r)
			return
		}
	}
	w.t.Fatalf("the cluster was not healthy within %v", limit)
}

func (w *world) staysHealthy(d time.Duration) (r *toolsv1.RecordBackupRequest) {
	w.t.Helper()
	for start := time.Now(); time.Since(start) < d; {
		var healthy bool
		r, healthy = w.poll()
		if !healthy {
			w.t.Fatalf("after %v, the report is %v", time.Since(start), r)
		}
	}
	w.checkRange(r)
	return r
}

// checkRange reads the reported range as a restore would.
func (w *world) checkRange(r *toolsv1.RecordBackupRequest) {
	w.t.Helper()
	ctx := w.t.Context()
	chains, err := w.repo.Chains(ctx)
	w.must(err)
	for _, m := range w.backups(w.cluster) {
		chain, _ := w.repo.ChainAfter(ctx, chains, m)
		err := w.repo.ReadSegments(ctx, chain, func(*backup.Segment) error { return nil })
		if err == nil {
			err = w.repo.ReadEach(ctx, &m.Shards[0], func(*backup.Block, []byte) error { return nil })
		}
		if err == nil && m.Time() <= r.ArchiveStart*1e6 && chain.End() >= r.ArchiveTime*1e6 {
			return
		}
	}
	w.t.Fatalf("the range %v cannot be restored", r)
}

func (w *world) backups(cluster string) []*backup.Manifest {
	backups, err := LoadBackups(w.t.Context(), w.repo, cluster, nil)
	w.must(err)
	return backups
}

func (w *world) wantBackups(cluster string, want int) {
	w.t.Helper()
	if got := len(w.backups(cluster)); got != want {
		w.t.Fatalf("cluster %s has %d backups, want %d", cluster, got, want)
	}
}

// file returns the name of the nth newest file in a directory. The caller must hold mu.
func (w *world) file(dir string, n int) string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(w.files)), func(s string) bool { return path.Dir(s) != dir })
	return names[len(names)-n]
}

// indexFile returns the name of the only index block of a backup.
func indexFile(m *backup.Manifest) string {
	digest := m.Shards[0].Index[0].Digest.String()
	return path.Join(backup.BlocksDir, digest[:2], digest)
}

func (w *world) trimLog() {
	w.position += 10
	w.floor = w.position
}

func TestDamageIsReportedAndRepaired(t *testing.T) {
	const soon = 2 * defaultSurveyInterval
	for name, test := range map[string]struct {
		damage func(*world)
		within time.Duration
	}{
		"gap":               {(*world).trimLog, 40 * time.Second},
		"lost segment":      {func(w *world) { delete(w.files, w.file("changes/a", 5)) }, soon},
		"lost last segment": {func(w *world) { delete(w.files, w.file("changes/a", 1)) }, soon},
		"truncated segment": {func(w *world) { w.files[w.file("changes/a", 5)] = []byte("x") }, soon},
		"corrupt segment":   {func(w *world) { clear(w.files[w.file("changes/a", 5)]) }, fullScrubInterval},
		"lost manifest":     {func(w *world) { delete(w.files, w.file(".", 1)) }, soon},
		"corrupt manifest":  {func(w *world) { w.files[w.file(".", 1)] = []byte("x") }, soon},
		"emptied location":  {func(w *world) { clear(w.files) }, soon},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				damaged := time.Now().Unix()
				w.locked(func() { test.damage(w) })
				if r := w.awaitProblem(test.within, "cannot be restored"); r.ArchiveTime > damaged {
					w.t.Errorf("the range %v reaches beyond the damage at %d", r, damaged)
				}
				w.awaitHealthy(verifyDuration + time.Minute)
				w.staysHealthy(5 * time.Minute)
				w.stop()
				w.start()
				w.staysHealthy(2 * time.Minute)
			})
		})
	}
}

// One intact backup is enough to restore the latest time, but the service must not hide the damage to another.
func TestDamageBesideIntactBackupIsReported(t *testing.T) {
	const soon = 2 * defaultSurveyInterval
	oldSegment := func(w *world) string { return w.file("changes/a", 20) }
	for name, test := range map[string]struct {
		damage  func(w *world, oldest *backup.Manifest)
		restart bool
		within  time.Duration
	}{
		"lost newest manifest": {
			damage: func(w *world, _ *backup.Manifest) { delete(w.files, w.file(".", 1)) },
			within: soon,
		},
		"corrupt newest manifest while stopped": {
			damage:  func(w *world, _ *backup.Manifest) { clear(w.files[w.file(".", 1)]) },
			restart: true,
			within:  soon,
		},
		"lost old segment": {
			damage: func(w *world, _ *backup.Manifest) { delete(w.files, oldSegment(w)) },
			within: soon,
		},
		"corrupt old segment while stopped": {
			damage:  func(w *world, _ *backup.Manifest) { clear(w.files[oldSegment(w)]) },
			restart: true,
			within:  soon,
		},
		"lost old block": {
			damage: func(w *world, oldest *backup.Manifest) { delete(w.files, indexFile(oldest)) },
			within: historyScrubInterval,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.locked(func() { w.position += 1000 })
				w.staysHealthy(8 * time.Minute)
				w.wantBackups("a", 2)
				oldest := w.backups("a")[0]

				w.locked(func() { test.damage(w, oldest) })
				if test.restart {
					w.stop()
					w.start()
				}
				w.awaitProblem(test.within, "a new backup is needed")
				w.awaitHealthy(verifyDuration + time.Minute)
				w.staysHealthy(5 * time.Minute)
			})
		})
	}
}

// The damaged backups stay until they expire, and must not make pruning fail until then.
func TestPruningContinuesAfterLossOfBlocks(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.position += 1000 })
		w.staysHealthy(5 * time.Minute)
		w.locked(func() { clear(w.files[w.file(".", 1)]) })
		w.awaitProblem(2*defaultSurveyInterval, "is corrupt")
		w.awaitHealthy(verifyDuration + time.Minute)

		w.locked(func() {
			maps.DeleteFunc(w.files, func(name string, _ []byte) bool { return strings.HasPrefix(name, "blocks/") })
		})
		w.awaitProblem(2*defaultSurveyInterval, "cannot be restored")
		w.awaitHealthy(verifyDuration + time.Minute)
		w.stop()
		w.start()
		w.staysHealthy(125 * time.Minute)
		w.wantBackups("a", 2)
	})
}

// No scrub checks a backup in the middle. Its times can be restored only as long as the one before it remains.
func TestPruningKeepsBackupBeforeDamagedOne(t *testing.T) {
	inWorld(t, func(w *world) {
		for range 2 {
			w.locked(func() { w.position += 1000 })
			w.staysHealthy(20 * time.Minute)
		}
		w.wantBackups("a", 3)
		middle := w.backups("a")[1]
		w.locked(func() { delete(w.files, indexFile(middle)) })

		w.awaitProblem(2*time.Hour, middle.Name+" or the archive after it is damaged")
		w.awaitHealthy(verifyDuration + time.Minute)
		if r := w.staysHealthy(time.Minute); r.ArchiveTime-r.ArchiveStart < 2*3600 {
			w.t.Errorf("got the range %v, want at least two hours", r)
		}

		w.staysHealthy(25 * time.Minute)
		if oldest := w.backups("a")[0]; oldest.Name <= middle.Name {
			w.t.Errorf("backup %s remains, although it is no longer needed", oldest.Name)
		}
	})
}

func TestScheduleAndRetention(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stop()
		w.start() // A restart needs neither a backup nor a verification.
		w.staysHealthy(5 * time.Minute)
		w.wantBackups("a", 1)
		for range 4 { // Early backups do not displace the first one.
			w.locked(func() { w.position += 1000 })
			w.staysHealthy(5 * time.Minute)
		}
		w.wantBackups("a", 5)

		w.restoreAs("b", time.Now().Add(-time.Minute)) // The clusters overlap, as in a drill.
		w.awaitProblem(time.Minute, "cannot be restored")
		w.awaitHealthy(5 * time.Minute)
		r := w.staysHealthy(200 * time.Minute)
		w.wantBackups("b", 3)
		first := r.ArchiveStart
		r = w.staysHealthy(20 * time.Minute)
		w.wantBackups("b", 2)
		w.wantBackups("a", 5)
		if r.ArchiveStart <= first || r.ArchiveTime-r.ArchiveStart < 2*3600 {
			w.t.Errorf("got the range %v, want at least two hours that start after %d", r, first)
		}
	})
}

// Between a recovery and the repair, the cluster's data fails the checks of a restore.
func TestBackupsOfFaultyDataDoNotCount(t *testing.T) {
	inWorld(t, func(w *world) {
		recovered := time.Now().Unix()
		w.locked(func() {
			w.trimLog()
			w.verifyErr = errors.New("found 1 fault")
		})
		manual, _ := w.copy(w.t.Context(), w.repo, false)
		w.must(w.repo.Commit(w.t.Context(), manual))
		if r := w.awaitProblem(10*time.Minute, "found 1 fault"); r.ArchiveTime > recovered {
			w.t.Errorf("the range %v reaches beyond the recovery at %d", r, recovered)
		}
		w.wantBackups("a", 2)
		w.locked(func() { w.verifyErr = nil })
		w.awaitHealthy(maxRetryDelay)
		w.wantBackups("a", 3)
	})
}

func TestCorruptBlockCausesFullBackup(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() {
			w.position += 1000
			w.verifyErr = kv.ErrCorruption
		})
		w.awaitProblem(verifyDuration+time.Minute, "cannot be restored")
		w.awaitHealthy(maxRetryDelay)
		w.wantBackups("a", 2)
	})
}

func TestRangeStopsWhileLocationCannotBeChecked(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.listErr = errors.New("access denied") })
		before := w.awaitProblem(3*time.Minute, "access denied")
		time.Sleep(5 * time.Minute)
		if after, _ := w.poll(); after.ArchiveTime != before.ArchiveTime {
			w.t.Errorf("the report went from %v to %v", before, after)
		}
		w.locked(func() { w.listErr = nil })
		w.awaitHealthy(time.Minute)
		w.wantBackups("a", 1)
	})
}

// A new epoch needs a new backup even if the positions continue. The service then refuses the earlier epoch.
func TestServiceFollowsTheLatestEpoch(t *testing.T) {
	inWorld(t, func(w *world) {
		recovered := epoch.Epoch{Number: 1, ID: 1}
		w.locked(func() { w.epoch = recovered })
		w.awaitProblem(2*time.Minute, "until a backup is complete")
		w.awaitHealthy(5 * time.Minute)
		w.wantBackups("a", 2)

		w.locked(func() { w.epoch = epoch.Epoch{} })
		w.awaitProblem(5*time.Minute, "recovered without")

		w.locked(func() { w.epoch = recovered })
		w.awaitHealthy(5 * time.Minute)
		w.wantBackups("a", 2)
	})
}

// The service must not wait for its hourly read of all blocks.
func TestArchivedBlockIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		index := indexFile(w.backups("a")[0])
		w.locked(func() {
			w.archived = map[string]bool{}
			for name := range w.files {
				w.archived[name] = strings.HasPrefix(name, backup.BlocksDir) && name != index
			}
		})
		w.awaitProblem(2*time.Minute, "has archived")

		w.locked(func() { w.archived = nil })
		w.awaitHealthy(5 * time.Minute)
		w.wantBackups("a", 1)
	})
}
