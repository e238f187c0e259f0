// Package importer copies the rows of a data source to a cluster. It never deletes an edge.
//
// [Run] first reads a whole file without writing, because a retry could not undo what a wrong file has written.
//
// Run then converts the rows to mutations and writes them with package load. About once per second it saves a
// checkpoint. A later run resumes from it only if the source and the mapping are the same, and if the cluster
// still has the earlier rows (see cli.History). Otherwise it starts from the beginning. A run fails if the cluster
// may have lost its rows meanwhile.
//
// If the edge type is empty, Run can use a bulk load (package upload) instead, which is much faster. A bulk load
// interrupts the history of all types, so Run chooses one by itself only in an unused cluster. A load takes one edge
// type, and Run aborts it after any failure.
//
// An import with [Options.Add] adds to counters. Each increment carries the import's name as its receipt, which the
// server stores with the counter. The import can therefore repeat any row, and does not depend on its checkpoint for
// correctness.
//
// An import of a live source misses the rows that change behind it, and may write a row that has just been deleted.
// Package verify repairs both.
package importer
