package rediscache

import "github.com/redis/go-redis/v9"

// ReaderOptions adapts client options for a Tier. It disables retries and enables context
// deadlines.
func ReaderOptions(o redis.UniversalOptions) redis.UniversalOptions {
	o.ContextTimeoutEnabled = true
	o.MaxRetries = -1
	o.DialerRetries = 1
	o.Protocol = 2 // With RESP3, the client checks for push messages on every call.
	// Reading from Redis replicas would be safe, but entries from a lagging replica would be rejected
	// as stale.
	o.ReadOnly = false
	o.RouteByLatency = false
	o.RouteRandomly = false
	return o
}

// FeederOptions adapts client options for a Feeder. It applies ReaderOptions and also disables
// Redis Cluster redirects. Following a redirect would hide a hash slot migration from the feeder,
// and entries can miss updates during a migration.
func FeederOptions(o redis.UniversalOptions) redis.UniversalOptions {
	o = ReaderOptions(o)
	o.MaxRedirects = -1
	return o
}
