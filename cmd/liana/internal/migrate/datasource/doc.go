// Package datasource reads edges and counters from files, SQL tables and Redis. Memory use does not depend on the
// size of a source, except that resolving the duplicates of a file takes one bit per row and one map entry per
// summed counter.
//
// A [Source] returns rows, and a [Mapping] converts a row to a mutation. A [LiveSource] can also look up the rows of
// single edges. Packages importer and verify use them.
//
// A source is read correctly or refused. [Prepare] must be called before its rows are used. It fails if the source
// is empty or ambiguous. An [AmbiguityError] lists the settings that resolve each ambiguity.
// The checks for columns that select rows, for wrapped IDs and for IDs that differ in case judge values, not names.
// They continue on every row that is read later, so they also find what a sample misses.
package datasource
