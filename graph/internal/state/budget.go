package state

import "github.com/lianadb/liana/edgelist"

// Work is counted in units of roughly one change to a list or a row. These constants decide which items of an
// entry are applied, so they are part of the log's format. Changing one, or adding a charge, requires a new
// feature level.
const (
	// entryWork is the soft limit of each account of a workBudget.
	entryWork = 1 << 16
	// stepOwners is the number of derived counters that one command updates for one vertex. See fanout.go.
	stepOwners = 1024

	bytesPerUnit = 64 // of an edge's attributes
	labelWork    = 3  // updating the index of one label
	seekWork     = 4  // opening a list, or reading and changing a counter
	scanWork     = 64 // starting a scan of the store
)

// A workBudget limits the work of one log entry, and thereby the bytes that the entry adds to the change log and
// the outbox. The size of an entry says little about either. For example, a delete of ten bytes can update 32
// label indexes.
//
// A command consists of items, such as mutations, delivered records or the edges of a job step. It asks the
// budget before each item, and its result or its cursor tells the proposer where to continue. Beyond the soft
// limit, each command still applies one item, so that a batch does not hold up the single writes behind it. At
// twice that limit, no item is started. Clients and background commands have separate accounts, so neither
// can starve the other.
//
// All replicas must stop at the same item. A charge may therefore depend on the content of the data, but not on
// its pages, on caches, or on which changes are already in the store.
type workBudget struct {
	limit   int
	owners  int // stepOwners, except in tests
	used    [2]int
	account workAccount // pays for the current command
}

type workAccount uint8

const (
	backgroundAccount workAccount = iota
	clientAccount
)

func (b *workBudget) startEntry() { clear(b.used[:]) }

func (b *workBudget) charge(units int) { b.used[b.account] += units }

// chargeAttributes charges for copying and indexing the attributes of one edge.
func (b *workBudget) chargeAttributes(props []byte) {
	if len(props) > 0 {
		b.charge(len(props)/bytesPerUnit + labelWork*edgelist.Edge{Props: props}.NumLabels())
	}
}

// allows reports whether a command that has applied done items may start another one.
func (b *workBudget) allows(done int) bool {
	if done == 0 {
		return b.used[b.account] < 2*b.limit
	}
	return b.used[b.account] < b.limit
}
