// Package rediscache stores cache entries in standalone Redis, Sentinel or Redis Cluster. Gateways
// read and store entries through a [Tier], and shard leaders update them through a [Feeder]. All
// writes use the Lua scripts in the scripts directory. See cache/DESIGN.md for the protocol, and
// internal/layout for the formats of keys and values.
package rediscache
