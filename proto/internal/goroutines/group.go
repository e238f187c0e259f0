// Package goroutines provides sync.WaitGroup.Go, which this module's oldest Go version lacks.
package goroutines

import "sync"

// Group waits for a set of goroutines. The zero value is ready to use.
type Group struct{ running sync.WaitGroup }

// Go calls f in a new goroutine.
func (g *Group) Go(f func()) {
	g.running.Add(1)
	go func() {
		defer g.running.Done()
		f()
	}()
}

// Wait blocks until all goroutines have returned.
func (g *Group) Wait() { g.running.Wait() }
