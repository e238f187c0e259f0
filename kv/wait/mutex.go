package wait

import "sync"

// Mutex is a lock that may be held while waiting for a timer or another node. Its waiters block on a
// channel, so they do not stop the fake clock of package testing/synctest, as those of a sync.Mutex do.
// The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock waits until m is unlocked, and locks it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock unlocks m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }
