// Package tiers connects package cache to the graph router and store.
//
// [Reader] wraps the router and serves cacheable reads through the cache. [Storage]
// implements the interfaces through which the cache reads the graph. [Admin] provides stats and
// cluster-wide cache operations.
package tiers
