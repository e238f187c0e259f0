package catalog

// Feature levels count what programs of different age can read. A node registers with
// the level of its program; the level of the cluster is the lowest of them, follows them
// upwards and never comes down. What an older program could not read (a new kind of log
// entry, a new part of a message) is proposed or sent only once the cluster has reached
// the level that brought it, and a node below that level is not let in.
//
// Whoever adds something of that kind gives it the next level here, and asks for it
// where it is proposed.
const (
	// FirstLevel: everything up to the catalog's format 2, with SetSchema, RaiseLevel and
	// nodes that are Leaving.
	FirstLevel = 1
	// SplitLevel: StartSplit, FinishSplit, the parts of maps that come of them, and the
	// entries with which shards split.
	SplitLevel = 2
	// JobsLevel: schemas with derived counters over edges that are there already, which
	// shards count by entries of their logs.
	JobsLevel = 3

	// EditLevel: entries that edit counters in ways that depend on what they are, and the
	// call between nodes that asks for them.
	EditLevel = 4

	// VertexLevel: the entries and records with which vertices are deleted, hidden and
	// restored.
	VertexLevel = 5

	// BirthLevel: shards that are split off keep a row that names their parent.
	BirthLevel = 6

	// KeysLevel: API keys in the catalog.
	KeysLevel = 7

	// MendLevel: the entries and records with which a check compares replicas, and puts right
	// what it finds.
	MendLevel = 8

	// RetentionLevel: shards keep the bounds of their change logs, and marks in them.
	RetentionLevel = 9

	// RestoreLevel: the entries and rows with which shards are given the state of a backup.
	RestoreLevel = 10

	// EmptyLevel: the entry that empties a damaged list, so that it can be filled again.
	EmptyLevel = 11

	// CurrentLevel is the level of this program.
	CurrentLevel = EmptyLevel

	// MaxLevel bounds levels. It is part of the format.
	MaxLevel = 1<<31 - 1
)

// RequiredLevel returns the level that a cluster must have reached before an edit is proposed.
func RequiredLevel(e Edit) uint32 {
	switch e.(type) {
	case StartSplit, FinishSplit:
		return BirthLevel
	case SetKeys:
		return KeysLevel
	}
	return FirstLevel
}
