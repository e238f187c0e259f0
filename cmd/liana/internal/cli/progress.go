package cli

import (
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	barWidth    = 24
	barInterval = 200 * time.Millisecond
	logInterval = 10 * time.Second
)

// Progress shows a progress bar on a terminal, and otherwise prints a line every 10 seconds.
type Progress struct {
	w        io.Writer
	terminal bool
	silent   bool
	unit     string
	now      func() time.Time

	start, lastShown time.Time
	// Resumed is the amount of work, such as rows, that earlier runs completed. It is excluded from
	// the displayed rate.
	Resumed uint64
	drawn   bool
}

// NewProgress returns a Progress that counts the given unit, such as "rows".
func (c Console) NewProgress(unit string) *Progress {
	now := time.Now()
	return &Progress{
		w:         c.Stderr,
		terminal:  IsTerminal(c.Stderr),
		silent:    c.HideProgress,
		unit:      unit,
		now:       time.Now,
		start:     now,
		lastShown: now,
	}
}

// Update records and displays the progress so far. units is the total number of units completed.
// fraction is the completed share of the work, from 0 to 1, or negative if it is unknown.
func (p *Progress) Update(units uint64, fraction float64) {
	interval := logInterval
	if p.terminal {
		interval = barInterval
	}
	now := p.now()
	if p.silent || now.Sub(p.lastShown) < interval {
		return
	}
	p.lastShown = now
	text := p.format(units, fraction, now.Sub(p.start))
	if !p.terminal {
		fmt.Fprintln(p.w, text)
		return
	}
	fmt.Fprintf(p.w, "\r\x1b[K%s", text)
	p.drawn = true
}

func (p *Progress) format(units uint64, fraction float64, elapsed time.Duration) string {
	rate := float64(units-min(p.Resumed, units)) / max(elapsed.Seconds(), 1e-3)
	text := fmt.Sprintf("%d %s, %.0f/s", units, p.unit, rate)
	if fraction < 0 {
		return text
	}
	fraction = min(fraction, 1)
	full := int(fraction * barWidth)
	bar := strings.Repeat("=", full) + strings.Repeat(" ", barWidth-full)
	text = fmt.Sprintf("[%s] %3.0f%%  %s", bar, fraction*100, text)
	if fraction > 0 && fraction < 1 {
		left := time.Duration(float64(elapsed) * (1 - fraction) / fraction)
		text += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	return text
}

// Clear erases the bar so that other lines can be printed.
func (p *Progress) Clear() {
	if p.drawn {
		fmt.Fprint(p.w, "\r\x1b[K")
		p.drawn = false
	}
}

// Fraction returns done/total, or -1 (unknown) if total is 0.
func Fraction(done, total uint64) float64 {
	if total == 0 {
		return -1
	}
	return float64(done) / float64(total)
}
