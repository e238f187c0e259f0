package graph

import "strconv"

// Cause is the reason for a change of an edge or counter. The zero value is an application's write.
type Cause uint8

// These are the causes. The values are stored and must not change.
const (
	CauseApplication Cause = iota
	CauseImport            // a write that copies data from a file or another database
	CauseUndo              // a write that brings back deleted data
	CauseJob               // a vertex was hidden, unhidden or deleted, or a list was cleared
	CauseExpiry
	// CauseDerived is the cause of every change of a derived counter. Such a change sums up edge changes of
	// several shards, which can have different causes.
	CauseDerived
	// CauseRepair marks an EdgeUpdated or EdgeDeleted change that only restates the current state of a forward
	// edge, because a check found that its two copies differed. The edge's previous state is unknown, so OldTime
	// and OldProps repeat the current values.
	CauseRepair
	CauseSnapshot // existing data that is repeated for a new copy; it is never logged
)

var causeNames = [...]string{
	CauseApplication: "APPLICATION",
	CauseImport:      "IMPORT",
	CauseUndo:        "UNDO",
	CauseJob:         "JOB",
	CauseExpiry:      "EXPIRY",
	CauseDerived:     "DERIVED",
	CauseRepair:      "REPAIR",
	CauseSnapshot:    "SNAPSHOT",
}

// String returns the name that the API and the sinks use.
func (c Cause) String() string {
	if int(c) >= len(causeNames) {
		return strconv.Itoa(int(c))
	}
	return causeNames[c]
}

// IsWrite reports whether a client may give its write this cause.
func (c Cause) IsWrite() bool { return c <= CauseUndo }
