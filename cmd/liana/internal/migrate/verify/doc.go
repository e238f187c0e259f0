// Package verify compares a cluster with a live data source, and repairs the edges that differ.
//
// [Run] compares either a sample or everything. The source and Liana list edges in different orders, so a full
// comparison sorts both on local disk and merges them. Both sides may change meanwhile, so each difference is
// rechecked with point lookups before it is reported. The differences are queued on disk, so memory use does not
// depend on their number. A repair starts only when all of them have been rechecked, and have passed its limits.
// repair.go explains why it is safe beside the application's writes, and scan.go how a scan is checked against a
// count that the source computes.
//
// An edge is deleted only if its own, current source says so. A source therefore includes all shards of a table, and
// a repair does not read a replica.
package verify
