package testenv

import (
	"os"
	"slices"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"
)

// Deadlines for tests. A busy machine exceeds the default ones, which would fail tests of something else.
const (
	// RESPTimeout replaces resp.request_timeout.
	RESPTimeout = time.Minute
	// RedisTimeout replaces cache.redis_timeout, and is its maximum. A read that exceeds it falls back to
	// storage, and so does not test the cache.
	RedisTimeout = 250 * time.Millisecond
)

// WithLongDeadlines returns the flags of lianad with a configuration file that has the deadlines for tests.
// If the flags name a file, the new one is a copy of it, and its own settings take precedence. A test of a
// deadline therefore sets that deadline.
func WithLongDeadlines(t testing.TB, flags []string) []string {
	t.Helper()
	config := map[string]any{}
	if path := configPath(flags); path != "" {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := yaml.Unmarshal(text, &config); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}

	setDefault(config, "resp", "request_timeout", RESPTimeout)
	setDefault(config, "cache", "redis_timeout", RedisTimeout)

	text, err := yaml.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(flags, []string{"--config", WriteFile(t, "liana.yaml", string(text))})
}

// configPath returns the value of the last --config flag, or "".
func configPath(flags []string) (path string) {
	for i := 1; i < len(flags); i++ {
		if flags[i-1] == "--config" {
			path = flags[i]
		}
	}
	return path
}

func setDefault(config map[string]any, section, key string, value time.Duration) {
	settings, ok := config[section].(map[string]any)
	if !ok {
		settings = map[string]any{}
		config[section] = settings
	}
	if _, ok := settings[key]; !ok {
		settings[key] = value.String()
	}
}
