// Package sqlsync keeps MySQL tables equal to Liana: either count columns, such as notes.like_count, or
// tables with one row for each edge.
//
// A change is only a notice that a key, which is a vertex or an edge, is dirty. Once per interval, a round
// reads the changes since the previous round with Watch, reads the current value of each dirty key from
// Liana, writes the rows that differ, and saves the resume token in MySQL. Repeating a round is harmless, so
// the rows and the token need no common transaction, and MySQL holds no state for each row.
//
// Without a usable token, a comparison of all rows finds the keys that are dirty. It starts after a new
// token has been taken, so each key is either changed later, which a round notices, or is constant while it
// is compared. Rounds continue meanwhile, because the change logs may be shorter than the comparison. The
// token is saved only when the comparison has ended.
//
// These invariants keep an old value from replacing a new one:
//
//   - One goroutine reads and writes the dirty keys of a target. The comparison only reports keys.
//   - Only the process that holds the target's lock in MySQL can write.
//   - A read of counts waits for the inverse edges, which arrive after Watch has reported their change.
//
// Edge tables are written only while their cutover is complete. Until then, they are the source of truth.
package sqlsync
