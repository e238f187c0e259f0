package node

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// stackError prints a stack trace when formatted, like a Pebble error.
type stackError struct{ error }

func (stackError) Format(s fmt.State, _ rune) { fmt.Fprint(s, "long\nstack\ntrace") }

func TestLoggerOmitsStackTraces(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var out bytes.Buffer
		log := NewLogger(Config{LogLevel: "info", LogFormat: format}, &out)
		log.With("a", stackError{errors.New("first")}).Info("m", "b", stackError{errors.New("second")})
		line := out.String()
		if strings.Contains(line, "stack") || !strings.Contains(line, "first") || !strings.Contains(line, "second") {
			t.Errorf("%s: got %s, want both messages and no stack trace", format, line)
		}
	}
}

func TestLoggerLimitsEachMessageSeparately(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var out bytes.Buffer
		log := NewLogger(DefaultConfig(), &out)
		for i := range 1000 {
			log.With("store", i%2).WithGroup("g").Warn("repeated", "i", i)
		}
		log.Warn("once")
		repeated, once := strings.Count(out.String(), "msg=repeated"), strings.Count(out.String(), "msg=once")
		if repeated != logBurst || once != 1 {
			t.Errorf("got %d and %d lines, want %d and 1", repeated, once, logBurst)
		}
	})
}

func TestLogLimiterCountsSuppressedLines(t *testing.T) {
	l, now := &logLimiter{}, time.Now()
	for range logBurst + 30 {
		l.allow("m", now)
	}
	for _, step := range []struct {
		elapsed    time.Duration
		suppressed int
		ok         bool
	}{{logInterval - time.Millisecond, 0, false}, {logInterval, 31, true}, {2 * logInterval, 0, true}} {
		if suppressed, ok := l.allow("m", now.Add(step.elapsed)); suppressed != step.suppressed || ok != step.ok {
			t.Errorf("after %v: got %d, %t; want %d, %t", step.elapsed, suppressed, ok, step.suppressed, step.ok)
		}
	}
	for i := range 3 * maxTrackedMessages {
		l.allow(fmt.Sprint(i), now)
	}
	if len(l.buckets) > maxTrackedMessages {
		t.Errorf("got %d buckets, want at most %d", len(l.buckets), maxTrackedMessages)
	}
}
