// Package sqlsync keeps count columns in MySQL, such as notes.like_count, equal to Liana.
//
// A change is only a notice that a vertex is dirty. Once per interval, a round reads the changes since the
// previous round with Watch, reads the current values of each dirty vertex from Liana, updates the rows that
// differ, and saves the resume token in MySQL. Repeating a round is harmless, so the rows and the token need no
// common transaction, and MySQL holds no state for each row.
//
// Without a usable token, a comparison of all rows finds the vertices that are dirty. It starts after a new
// token has been taken, so each vertex is either changed later, which a round notices, or is constant while it
// is compared. Rounds continue meanwhile, because the change logs may be shorter than the comparison. Their
// writes wait until the comparison has found that it would not destroy much of a column. The token is saved
// only when the comparison has ended.
//
// A vertex whose row is locked in MySQL is blocked. It stays dirty, and later rounds try it again. The saved token
// and the reported time stay before the oldest change that a blocked vertex lacks.
//
// While a backfill or a bulk load produces some of the values, no session runs. A session checks for such jobs
// before and after each read of values that it writes.
//
// These invariants keep an old value from replacing a new one:
//
//   - One goroutine reads and writes the dirty vertices. The comparison only reports their IDs.
//   - Only the process that holds the lock in MySQL can write.
//   - A read of counts waits for the inverse edges, which arrive after Watch has reported their change.
package sqlsync
