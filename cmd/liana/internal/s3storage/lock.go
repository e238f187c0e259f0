package s3storage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/lianadb/liana/kv/backup"
)

const (
	lockPrefix        = backup.LockName + "."
	lockLease         = 10 * time.Minute
	lockRenewInterval = 30 * time.Second
)

// lockName matches the names that acquireLock generates. Other objects must not be removed as
// expired locks.
var lockName = regexp.MustCompile(`^` + regexp.QuoteMeta(lockPrefix) + `[A-Z2-7]{26,}$`)

// lock excludes other writers from a repository.
//
// Each writer creates its own lock object and then lists all of them. Of two concurrent writers, at
// least one sees the other and fails. This needs no conditional writes, which some servers ignore.
//
// A lock expires if it is not renewed for the duration of the lease, by the server's clock. The
// holder starts changes only in the first half of the lease, and a request times out within the
// second half. The holder has therefore stopped before another writer can start.
type lock struct {
	storage *storage
	name    string
	lease   time.Duration
	stop    chan struct{}
	renewer sync.WaitGroup

	mu      sync.Mutex
	renewed time.Time // when the last successful write of the lock object started
	expired bool      // permanent, because another writer may have run in the meantime
}

func acquireLock(ctx context.Context, s *storage, lease time.Duration) (*lock, error) {
	l := &lock{storage: s, name: lockPrefix + rand.Text(), lease: lease, stop: make(chan struct{}), renewed: time.Now()}
	if err := l.write(ctx); err != nil {
		_ = l.release() // The server may have stored the object even though the request failed.
		return nil, err
	}
	if err := l.excludeOthers(ctx); err != nil {
		return nil, errors.Join(err, l.release())
	}

	l.renewer.Go(func() {
		for {
			select {
			case <-l.stop:
				return
			case <-time.After(lockRenewInterval):
				l.renew()
			}
		}
	})
	return l, nil
}

func (l *lock) write(ctx context.Context) error {
	return l.storage.putObject(ctx, l.name, []byte("A liana backup command is writing to this location.\n"))
}

// excludeOthers fails if another writer has a valid lock. It removes expired locks.
func (l *lock) excludeOthers(ctx context.Context) error {
	modified := map[string]time.Time{}
	err := l.storage.listObjects(ctx, lockPrefix, false, func(name string, info minio.ObjectInfo) error {
		if lockName.MatchString(name) {
			modified[name] = info.LastModified
		}
		return nil
	})
	if err != nil {
		return err
	}

	// The new lock supplies the current time, so the ages depend only on the clock of the server.
	location := l.storage.location
	now, ok := modified[l.name]
	if !ok {
		return fmt.Errorf(
			"cannot lock %s: the server did not list a new object; backups require read-after-write consistency",
			location)
	}

	delete(modified, l.name)
	for name, renewed := range modified {
		if age := max(0, now.Sub(renewed)); age < l.lease {
			return fmt.Errorf("cannot lock %s; another backup or prune may be running; if that command was killed, "+
				"wait %v or delete %s%s",
				location, (l.lease - age).Round(time.Second), location, name)
		}
		if err := l.storage.removeObject(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// renew extends the lease. A failure is harmless if a later attempt succeeds.
func (l *lock) renew() {
	start := time.Now()
	if l.check() != nil || l.write(context.Background()) != nil || l.check() != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewed = start
}

// check returns an error unless the holder may start a change. A nil lock permits none.
func (l *lock) check() error {
	if l == nil {
		return errors.New("the backup location is open for reading only")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// The wall clock is needed too, because the monotonic clock stops while the machine is suspended.
	age := max(time.Since(l.renewed), time.Since(l.renewed.Round(0)))
	l.expired = l.expired || age >= l.lease/2
	if l.expired {
		return fmt.Errorf("lost the lock on %s because it could not be renewed for %v; run the command again",
			l.storage.location, l.lease/2)
	}
	return nil
}

// release removes the lock object, even if the command was interrupted. It waits for a renewal in
// progress, which could otherwise create the object again.
func (l *lock) release() error {
	close(l.stop)
	l.renewer.Wait()
	return l.storage.removeObject(context.Background(), l.name)
}
