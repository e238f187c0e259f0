// Package cache serves reads from cached entries while honoring consistency tokens and a staleness
// bound. DESIGN.md describes the protocol and its invariants.
//
// An [Entry] holds a vertex's packed counts ([Counts]), the newest edges of a list ([NewestEdges]) or a
// membership bitmap ([Bitmap]), as of some position in the change log. For each query, a
// [Reader] derives a minimum position from the request's token and from the last rounds of the
// [LogFollower]. Any entry at or after that position can serve the query, regardless of its age. Other
// queries go directly to storage.
//
// Tiers implement [Source] and are stacked in this order. Every tier is optional.
//
//	Reader -> Auditor -> MemoryTier -> rediscache.Tier -> SingleFlight -> Storage
//
// Package countcopy serves counts before a read reaches the Reader, with or without Redis. It uses the same rounds.
//
// No lock in this package is held while acquiring another lock or calling a Source.
package cache
