package node

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/lianadb/liana/server"
)

// NewLogger returns a logger with the format and level of cfg. It limits the rate of each distinct
// message, so that a persistent failure cannot fill a disk. After lines have been dropped, the next
// line with that message reports their number as "suppressed". The audit records of sensitive calls are
// exempt from the limit and from the level.
func NewLogger(cfg Config, w io.Writer) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(cfg.LogLevel)) // Validate reports an invalid level.
	opts := &slog.HandlerOptions{Level: level, ReplaceAttr: omitStackTrace}
	var handler slog.Handler = slog.NewTextHandler(w, opts)
	if cfg.LogFormat == "json" {
		handler = slog.NewJSONHandler(w, opts)
	}
	return slog.New(rateLimitedHandler{handler, &logLimiter{}})
}

// omitStackTrace replaces an error with its message. The text handler would format it with %+v,
// which prints kilobytes of stack trace for a Pebble error.
func omitStackTrace(_ []string, a slog.Attr) slog.Attr {
	if err, ok := a.Value.Any().(error); ok {
		a.Value = slog.StringValue(err.Error())
	}
	return a
}

type rateLimitedHandler struct {
	slog.Handler
	limiter *logLimiter
}

// Enabled implements slog.Handler.
func (h rateLimitedHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return server.IsSensitiveRecord(ctx) || h.Handler.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h rateLimitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if server.IsSensitiveRecord(ctx) {
		return h.Handler.Handle(ctx, r)
	}
	suppressed, ok := h.limiter.allow(r.Message, r.Time)
	if !ok {
		return nil
	}
	if suppressed > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("suppressed", suppressed))
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h rateLimitedHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return rateLimitedHandler{h.Handler.WithAttrs(attrs), h.limiter}
}

// WithGroup implements slog.Handler.
func (h rateLimitedHandler) WithGroup(name string) slog.Handler {
	return rateLimitedHandler{h.Handler.WithGroup(name), h.limiter}
}

const (
	logBurst    = 20
	logInterval = 500 * time.Millisecond
	// maxTrackedMessages bounds memory use in case a library logs messages that are not constant.
	maxTrackedMessages = 1000
)

// logLimiter keeps a token bucket per message.
type logLimiter struct {
	mu      sync.Mutex
	buckets map[string]*logBucket
}

type logBucket struct {
	tokens     *rate.Limiter
	suppressed int
}

// allow reports whether message may be logged, and how often it was dropped since it was last logged.
func (l *logLimiter) allow(message string, now time.Time) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.buckets[message]
	if b == nil {
		if l.buckets == nil || len(l.buckets) >= maxTrackedMessages {
			l.buckets = map[string]*logBucket{}
		}
		b = &logBucket{tokens: rate.NewLimiter(rate.Every(logInterval), logBurst)}
		l.buckets[message] = b
	}
	if !b.tokens.AllowN(now, 1) {
		b.suppressed++
		return 0, false
	}
	suppressed = b.suppressed
	b.suppressed = 0
	return suppressed, true
}

// warnFunc returns a function that logs the errors of a retry loop, at most once per ten seconds.
func warnFunc(log *slog.Logger, msg string) func(error) {
	limit := rate.Sometimes{Interval: 10 * time.Second}
	return func(err error) { limit.Do(func() { log.Warn(msg, "error", err) }) }
}
