// Package datasource reads edges and counters from files, SQL tables and Redis. Memory use does not depend on the
// size of a source, except that resolving the duplicates of a file takes one bit per row and one map entry per
// summed counter.
//
// A [Source] returns rows, and a [Mapping] converts a row to a mutation. A [LiveSource] can also look up the rows of
// single edges. Packages importer and verify use them.
//
// A source is read correctly or refused. [Prepare] must be called before its rows are used. It fails if the source
// is empty or ambiguous. An ambiguity is a reason to believe that the source would be misread, such as a column that
// is neither mapped nor ignored. The package reports what it has seen, and does not guess what the data means.
package datasource
