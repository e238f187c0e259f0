package statemachine

import "github.com/lianadb/liana/kv"

// Machine is the replicated state machine of one shard. The shard never calls
// it concurrently, though not always from the same goroutine. Its state after
// an entry depends on the entries alone: no clock, no randomness, no map order.
type Machine interface {
	// Apply changes the machine's working set only. results[i] answers
	// e.Commands[i]; an entry without commands (a new term, a tick) moves the
	// clock and has no results. An error means corruption or an unknown
	// command: the shard stops on this node, and nothing of the batch being
	// applied is cut. The commands may not be kept or changed.
	Apply(e Entry) (results []any, err error)
	// WriteBatch writes everything applied since the last Cut into b. The shard adds
	// its applied row to the same batch and commits it.
	WriteBatch(b kv.Batch) error
	// Publish makes what was cut visible to readers. It is called after the
	// batch was committed; applied is the index of the last entry in it.
	Publish(applied uint64)
	// Parts names the machine's state in the store: all of its rows and no others. They
	// are copied to replicas that are too far behind, and replaced by theirs.
	Parts() kv.SpanSet
	// Restore takes over a state that was installed in the store: it drops what it has
	// in memory and loads. Publish follows. It is called between entries.
	Restore() error
	// SetLeader is called with true when this replica leads and has applied an
	// entry of its own term, so its state holds every acknowledged write, and
	// with false when it stops leading. Calls alternate. The first may come
	// before StartShard has returned.
	SetLeader(leading bool)
}

// DeferredWriter is what a Machine is beside that can show readers what it has applied without
// a cut. What is not cut is in the log, and applied again after a restart: so a cut less
// costs nothing but that. Shard.Settle has all of it cut, for who reads it in the store.
type DeferredWriter interface {
	Machine
	// PublishUnwritten is called in place of Cut and Publish. It makes everything applied visible to
	// readers, or returns false and changes nothing: then a cut follows.
	PublishUnwritten(applied uint64) bool
}

// ReplaceObserver is what a Machine is beside whose readers keep views of the store: where another state
// takes the place of its rows, they vanish from these (RULES 8).
type ReplaceObserver interface {
	// BeforeReplace is called between entries, before the rows vanish. Restore follows, unless the
	// state could not be put in their place.
	BeforeReplace()
}

// KeyValidator is what a Machine is beside that can tell its rows from those of a newer
// program. A state with a row that it does not know is not taken: the shard stops on this
// node, and says why (CASES 46).
type KeyValidator interface {
	// ValidateKey returns an error for a row of an unknown kind. It is called at any time.
	ValidateKey(key []byte) error
}

// Entry is one entry of a shard's log as its machine sees it.
type Entry struct {
	Index, Term uint64
	// Now is the log time: µs since 1970 UTC, stamped by the leader. It never
	// runs backwards.
	Now int64
	// Elapsed is the dedupe clock in µs. It counts time that passed under a
	// leader and never runs faster than real time, whatever the wall clocks do.
	Elapsed int64
	// Commands are in the order they were proposed.
	Commands [][]byte
}

// Splitter is what a Machine is beside whose shard can be split in two. The child
// begins on every node that has a replica of the parent, as that one applies the entry
// that splits (RULES D2, F2).
type Splitter interface {
	Machine
	// AfterEntry is called once after each Apply. It returns what that entry requires of the shard.
	AfterEntry() Effects
	// IsSplitCommand reports whether a command may split the shard where it is applied.
	IsSplitCommand(command []byte) bool
	// WasSplit reports whether the state is of after a split. It is called between
	// entries.
	WasSplit() bool
	// PartsToReplace returns what gives way to a state with these parts that is to be
	// installed, or why it may not be installed now.
	PartsToReplace(in kv.SpanSet) (kv.SpanSet, error)
}

// Effects is what an entry asks of its shard.
type Effects struct {
	// Write: what was applied is cut before the next entry.
	Write bool
	// Split: Child was split off. The batch of the cut has its state, and the shard
	// adds what the replica of Child on this node needs to begin. It implies Cut.
	Split bool
	Child uint32
}
