package archiver

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/lianadb/liana/cmd/liana/internal/s3storage"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// This test uses the real clock, because a fake one does not advance while a connection is open.
func TestRunningServiceHealsS3(t *testing.T) {
	testenv.Integration(t)
	s3 := s3test.Start(t)
	remove := func(prefix string) error {
		opts := minio.ListObjectsOptions{Prefix: prefix, Recursive: true}
		for object := range s3.ListObjectsIter(t.Context(), s3test.Bucket, opts) {
			if object.Err != nil {
				return object.Err
			}
			if err := s3.RemoveObject(t.Context(), s3test.Bucket, object.Key, minio.RemoveObjectOptions{}); err != nil {
				return err
			}
		}
		return nil
	}

	w := &world{t: t, cluster: "a"}
	location, err := s3storage.ParseLocation("s3://"+s3test.Bucket, "")
	w.must(err)
	w.repo, err = s3storage.Open(t.Context(), location, backup.Append, time.Minute)
	w.must(err)
	defer w.repo.Close()
	w.lock = func() (*backup.Repository, error) {
		return s3storage.Open(t.Context(), location, backup.Create, time.Minute)
	}

	var emptyDuringBackup atomic.Bool
	s := w.newService()
	s.surveyInterval = 300 * time.Millisecond
	s.cfg.ArchiveInterval = 100 * time.Millisecond
	s.cfg.Verify = func(context.Context, *backup.Repository, *backup.Manifest) (*backup.Totals, error) {
		if emptyDuringBackup.Swap(false) {
			return nil, remove("")
		}
		return nil, nil
	}
	w.run(s)
	defer w.stop()

	poll := polltest.Poller{Interval: 100 * time.Millisecond, Timeout: time.Minute}
	poll.UntilSuccess(t, "the first backup is complete", func() error { return w.checkHealed(time.Time{}) })

	const manifests, everything = "2", ""
	for _, prefixes := range [][]string{
		{manifests, backup.BlocksDir}, {backup.BlocksDir}, {backup.ChangesDir}, {everything},
	} {
		damaged := time.Now()
		emptyDuringBackup.Store(prefixes[0] == everything) // The second loss includes the lock and the new blocks.
		for _, prefix := range prefixes {
			w.must(remove(prefix))
		}
		poll.UntilSuccess(t, fmt.Sprintf("the loss of %q is healed", prefixes),
			func() error { return w.checkHealed(damaged) })
	}
}

// checkHealed returns an error unless the service reports no problem, and the newest backup is from after the damage
// and can be rolled forward.
func (w *world) checkHealed(damaged time.Time) error {
	ctx := w.t.Context()
	backups := w.backups(w.cluster)
	if len(backups) == 0 {
		return errors.New("the location has no backup")
	}
	m := backups[len(backups)-1]
	if !m.Verified || time.UnixMicro(m.Time()).Before(damaged) {
		return fmt.Errorf("the newest backup is still %s", m.Name)
	}
	if err := w.repo.ReadEach(ctx, &m.Shards[0], func(*backup.Block, []byte) error { return nil }); err != nil {
		return err
	}

	chains, err := w.repo.Chains(ctx)
	if err != nil {
		return err
	}
	chain, err := w.repo.ChainAfter(ctx, chains, m)
	if err != nil {
		return err
	}
	if chain == nil {
		return fmt.Errorf("no changes follow backup %s", m.Name)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.report.GetProblem() != "" || w.report.GetArchiveTime() < m.Time()/1e6 {
		return fmt.Errorf("the report is %v", w.report)
	}
	return nil
}
