// Package migrate imports edges and counters from files, SQL tables and Redis, and verifies them
// against the source. Memory use does not depend on the size of the source, except that resolving
// the duplicates of a file takes one bit per row and one map entry per summed counter.
//
// Import and Verify first inspect the source. They stop before they write if it is empty, or if it is
// doubtful how it should be read. A [DoubtError] lists the settings that settle each doubt. The checks
// for columns that select rows and for wrapped IDs judge values, not names. They continue on every row
// that is read later, so they also find what a sample misses.
//
// [Import] converts the rows of a [Source] to mutations and writes them with package load. About
// once per second it saves a checkpoint. A later run resumes from it only if the source, the
// mapping and the cluster are the same, and the cluster has not been restored from a backup. If the
// edge type is empty, Import can use a bulk load (package upload) instead, which is much faster.
//
// An import with [ImportOptions.Add] adds to counters. Each increment carries the import's name as
// its receipt, which the server stores with the counter. The import can therefore repeat any row, and
// does not depend on its checkpoint for correctness.
//
// [Verify] compares either a sample or everything. The source and Liana list edges in different orders,
// so a full comparison sorts both on local disk and merges them. Both sides may change meanwhile, so
// each difference is rechecked with point lookups before it is reported or repaired. The differences
// are queued on disk, are all rechecked, and are then repaired in batches. Repair is needed because of
// a race: if the application deletes an edge after the import has read it but before the import has
// written it, the import recreates the edge in Liana.
//
// An edge is deleted only if its own, current source says so. A source therefore includes all shards of a
// table, and a repair does not read a replica.
// A source states its number of tables, so a table that the account cannot see does not pass for an empty one.
package migrate
