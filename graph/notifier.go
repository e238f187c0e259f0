package graph

import "sync"

// notifier wakes goroutines that wait for something to move.
type notifier struct {
	mu sync.Mutex
	ch chan struct{}
}

// Changed returns a channel that the next wake closes. Look at what is awaited
// after calling it.
func (n *notifier) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch == nil {
		n.ch = make(chan struct{})
	}
	return n.ch
}

func (n *notifier) Notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ch != nil {
		close(n.ch)
		n.ch = nil
	}
}
