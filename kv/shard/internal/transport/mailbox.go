package transport

import (
	"context"
	"sync"

	"github.com/lianadb/liana/kv/wait"
)

// mailbox is an unbounded queue from which one goroutine takes batches.
type mailbox[T any] struct {
	ready chan struct{} // signaled when items are waiting

	mu    sync.Mutex
	items []T
}

func newMailbox[T any]() *mailbox[T] { return &mailbox[T]{ready: make(chan struct{}, 1)} }

func (m *mailbox[T]) put(item T) {
	m.mu.Lock()
	m.items = append(m.items, item)
	m.mu.Unlock()
	wait.Signal(m.ready)
}

func (m *mailbox[T]) take(limit int) []T {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := min(len(m.items), limit)
	batch := m.items[:n:n]
	if m.items = m.items[n:]; len(m.items) > 0 {
		wait.Signal(m.ready)
	}
	return batch
}

// wait blocks until the mailbox is signaled. It returns false once ctx has ended.
func (m *mailbox[T]) wait(ctx context.Context) bool {
	select {
	case <-m.ready:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
