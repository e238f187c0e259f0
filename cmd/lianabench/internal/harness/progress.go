package harness

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/kv/wait"
)

// Progress prints progress messages to standard error. On a terminal, it also shows a status line.
type Progress struct {
	mu         sync.Mutex
	out        io.Writer
	isTerminal bool
	start      time.Time
}

func newProgress(quiet bool) *Progress {
	if quiet {
		return &Progress{out: io.Discard, start: time.Now()}
	}
	info, err := os.Stderr.Stat()
	return &Progress{out: os.Stderr, isTerminal: err == nil && info.Mode()&os.ModeCharDevice != 0, start: time.Now()}
}

// Logf prints a message prefixed with the elapsed time.
func (p *Progress) Logf(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
	fmt.Fprintf(p.out, "%6.1f s  %s\n", time.Since(p.start).Seconds(), fmt.Sprintf(format, args...))
}

func (p *Progress) clear() {
	if p.isTerminal {
		fmt.Fprintf(p.out, "\r%s\r", strings.Repeat(" ", 78))
	}
}

// Track shows the value and growth rate of the done counter in the status line until stop is
// called. If total is positive, Track adds a progress bar. Without a terminal, it prints an
// occasional line instead.
func (p *Progress) Track(label string, done *atomic.Int64, total int64) (stop func()) {
	interval := 200 * time.Millisecond
	if !p.isTerminal {
		interval = 15 * time.Second
	}

	quit := make(chan struct{})
	start := time.Now()
	var drawing sync.WaitGroup
	drawing.Go(func() {
		wait.Every(quit, interval, func() { p.draw(label, done.Load(), total, time.Since(start)) })
	})

	return func() {
		close(quit)
		drawing.Wait()
	}
}

func (p *Progress) draw(label string, done, total int64, elapsed time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	text := fmt.Sprintf("%6.1f s  %s  %s", time.Since(p.start).Seconds(), label, report.Number(float64(done)))
	if total > 0 {
		const width = 20
		full := int(min(done, total) * width / total)
		text += fmt.Sprintf(" of %s [%s%s]", report.Number(float64(total)), strings.Repeat("#", full),
			strings.Repeat("·", width-full))
	}
	p.clear()
	fmt.Fprintf(p.out, "%s  %s/s", text, report.Number(float64(done)/elapsed.Seconds()))
	if !p.isTerminal {
		fmt.Fprintln(p.out)
	}
}
