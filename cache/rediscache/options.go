package rediscache

import "github.com/redis/go-redis/v9"

// ReaderOptions adapts client options for a Tier. It disables retries and enables context
// deadlines.
func ReaderOptions(o redis.UniversalOptions) redis.UniversalOptions {
	o.ContextTimeoutEnabled = true
	o.MaxRetries = -1
	o.DialerRetries = 1
	o.Protocol = 2 // With RESP3, the client checks for push messages on every call.
	// Reading from replicas would be correct, but a lagging replica would return only misses.
	o.ReadOnly, o.RouteByLatency, o.RouteRandomly = false, false, false
	return o
}

// FeederOptions adapts client options for a Feeder. In addition to ReaderOptions it disables
// redirects, because the feeder must notice slot migrations or entries could miss changes.
func FeederOptions(o redis.UniversalOptions) redis.UniversalOptions {
	o = ReaderOptions(o)
	o.MaxRedirects = -1
	return o
}
