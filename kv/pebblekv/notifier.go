package pebblekv

// notifier runs a callback serially on its own goroutine, because Pebble holds locks while it
// reports events.
type notifier[T any] struct {
	queue chan T
	quit  chan struct{}
	done  chan struct{}
}

// newNotifier starts a notifier that queues up to depth events.
func newNotifier[T any](depth int, call func(T)) *notifier[T] {
	n := &notifier[T]{queue: make(chan T, depth), quit: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(n.done)
		for {
			select {
			case v := <-n.queue:
				call(v)
			case <-n.quit:
				return
			}
		}
	}()
	return n
}

// notify queues an event without blocking. It drops the event if the queue is full.
func (n *notifier[T]) notify(v T) {
	select {
	case n.queue <- v:
	default:
	}
}

// close stops the notifier and waits for a running callback to return. Queued events are dropped.
func (n *notifier[T]) close() {
	close(n.quit)
	<-n.done
}
