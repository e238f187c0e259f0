package backend

import "errors"

// ErrSinkDisabled means that no node of the cluster publishes changes.
var ErrSinkDisabled = errors.New(
	"no sink is configured; set sink.kafka.brokers or sink.redis.addrs on every storage node")
