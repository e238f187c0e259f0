package kv

// StateMachine is the replicated state machine of one shard. The shard never calls its methods
// concurrently, but it may call them from different goroutines.
//
// A machine must be deterministic. Its state must depend only on the entries that it has applied,
// and never on a clock, randomness or map iteration order.
type StateMachine interface {
	// Apply applies e in memory. results[i] is the result of e.Commands[i]. An entry without commands
	// only advances the machine's time to e.Now and e.Elapsed. Apply must not retain or modify the
	// commands.
	//
	// An error means corruption or an unknown command. It stops the replica, and nothing applied
	// since the last WriteBatch is written.
	Apply(e LogEntry) (results []any, err error)
	// WriteBatch adds everything applied since the previous call to b. The shard adds the applied
	// index to the same batch and commits it.
	WriteBatch(b Batch) error
	// Publish makes the last batch visible to readers after it has been committed, or after its commit
	// has started if the machine is a shard.BackgroundWriter. applied is the index of the last entry in
	// the batch.
	Publish(applied uint64)
	// Parts returns the key spans that hold exactly the machine's rows. A snapshot consists of
	// these rows.
	Parts() SpanSet
	// Restore discards the in-memory state and reloads it from the store after a snapshot was
	// installed. The shard calls Publish afterward.
	Restore() error
	// SetLeader is called with true once this replica is the leader and has applied an entry of its
	// own term, so that its state includes every acknowledged write. It is called with false when
	// the leadership ends. The first call may happen before StartShard returns. When it is called
	// with true, the shard already accepts proposals and linearizable reads.
	SetLeader(leading bool)
}

// DeferredWriter is an optional StateMachine interface. It makes applied entries visible to readers
// before they are written to the store. After a crash, unwritten entries are replayed from the log.
// Code that reads the store directly must call Shard.Flush first.
type DeferredWriter interface {
	StateMachine
	// PublishUnwritten makes all applied entries visible without writing them. If it returns false,
	// readers must see no change, and the shard calls WriteBatch and Publish instead.
	PublishUnwritten(applied uint64) bool
}

// Prefetcher is an optional StateMachine interface that reads the data for an entry in advance.
type Prefetcher interface {
	// Prefetch starts to read what applying the commands will need. It must not block or affect any
	// result, because the entry may never be committed. It may be called concurrently with any other
	// method, and may retain the commands. If wait is not nil, the shard may call it just before Apply.
	Prefetch(commands [][]byte) (wait func())
}

// ReplaceObserver is an optional interface for a StateMachine whose readers hold store snapshots.
// Installing a Raft snapshot removes the old rows even from store snapshots that are already open.
type ReplaceObserver interface {
	// BeforeReplace is called just before the installation of a Raft snapshot removes the machine's
	// rows. Restore is called afterward, unless the installation fails.
	BeforeReplace()
}

// KeyValidator is an optional StateMachine interface that detects rows written by a newer version. A
// replica that receives such a row rejects the whole snapshot and stops.
type KeyValidator interface {
	// ValidateKey returns an error if key has an unknown type. It may be called concurrently with
	// any other method.
	ValidateKey(key []byte) error
}

// LogEntry is a committed log entry.
type LogEntry struct {
	Index, Term uint64
	// Now is the timestamp that the leader assigned to the entry, in microseconds since the Unix
	// epoch. It decreases only in an entry with RewoundFrom.
	Now int64
	// RewoundFrom is the previous entry's Now if an operator has set the time back with this entry, or 0.
	RewoundFrom int64
	// Elapsed is the total time during which the shard has had a leader, in microseconds. It is used
	// to expire the request IDs that deduplicate retries. It ignores wall clocks and never runs
	// faster than real time.
	Elapsed int64
	// Commands holds the commands in the order in which they were proposed.
	Commands [][]byte
}

// Splitter is an optional interface for a StateMachine whose shard can be split. Each replica of the
// parent creates a replica of the child on its own node when it applies the split.
type Splitter interface {
	StateMachine
	// AfterEntry is called once after each Apply. It returns the actions that the shard must take
	// because of the applied entry.
	AfterEntry() Effects
	// IsSplitCommand reports whether applying command could split the shard.
	IsSplitCommand(command []byte) bool
	// ForbidsReplay reports whether a new replica must start from a snapshot, as it must after a split.
	ForbidsReplay() bool
	// PartsToReplace takes the key spans of an incoming Raft snapshot and returns the spans of this
	// node's store that installing the snapshot overwrites. It returns an error if the snapshot cannot
	// be installed now.
	PartsToReplace(in SpanSet) (SpanSet, error)
}

// Effects lists the actions that the shard must take after an entry.
type Effects struct {
	// Write requests that the applied state be written to the store before the next entry is applied.
	Write bool
	// Split reports that the entry split off a new shard with the ID Child. It implies Write. The machine
	// adds the new shard's state to the write batch, and its caller adds the new shard's Raft metadata.
	Split bool
	Child uint32
}
