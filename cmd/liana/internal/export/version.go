package export

// An export file is identified by its columns, or by the keys of its lines, so that any program can read it as plain
// data. A new version must add a column, which every line has. An import then refuses a file that is newer than
// itself, because it does not know that column. The directory testdata of package migrate has files of each version.
//
//	Version  Change
//	1        Counters have CounterColumns, and edges have EdgeColumns and possibly AttributeColumns.
//	2        Counters also have PeriodColumns. This is the version of release 0.1.
//	3        Counters in CSV also have ExactKeyColumn, and no cell of a CSV file is a formula.

// These are the columns of a CSV export. They are also valid in --columns for an import.
const (
	EdgeColumns = "src,type,dst,time,properties"
	// AttributeColumns follow the other columns of an edge export that may have labels or expiry times.
	AttributeColumns = "labels,expire_at"

	CounterColumns = "vertex,metric,key,value,expire_at"
	PeriodColumns  = "period_start,period_end,periods_since"
	// ExactKeyColumn holds a key in base64 if TextCell has changed it in the column key.
	ExactKeyColumn = "binary_key"
)
