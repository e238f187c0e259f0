// Package edgelist stores the edges of one (vertex, edge type, direction) in pages. Lookups,
// inserts, deletes, counts over a time window and seeks by rank take O(log n) time. A list with a
// single edge, the most common case, needs little more space than the edge itself.
//
// The package does no I/O. It reads pages from a [Source] and writes them to a [Sink]. One [Writer]
// modifies a list by copy-on-write, while any number of readers use the flushed pages.
//
// # Packed and tree form
//
// A list that fits in one page is packed: its head page contains the edges, sorted by neighbor. In a
// larger list, the head points to two B+ trees, one sorted by neighbor and one by (time, neighbor).
// Branches store the edge count of each subtree, which supports counting and seeking by rank. Both
// trees store times, so a delete finds its by-time entry directly. Both also store the properties, so a
// page of the newest edges reads adjacent leaves instead of one by-id leaf for each edge.
//
//	             head                tail, count, roots, heights
//	          /        \
//	by-id branch      by-time branch     separator, child, subtree count
//	   /    \            /    \
//	leaf    leaf      leaf    leaf       id, time, properties | time, id, properties
//
// A page is split when it exceeds the limits in [Options] and merged when it is less than a quarter
// full. A tree is packed again when it fits in half a page. The thresholds are far apart so that
// alternating inserts and deletes do not repeatedly split and merge the same pages.
//
// A deleted edge leaves nothing behind: every separator except the first of a level is the key of an
// existing edge, and an empty list has no pages.
//
// # Tail
//
// The head of a tree also holds edges, in the same form as a packed head. They are called the tail.
// An edge is either in the tail, or in both trees and the label index. The tail's edges can have any
// time, so every read merges them with the trees.
//
// [Scratch.AppendInsert] and [Writer.InsertNew] add to the tail without reading the trees, so their
// caller should know that the edge is new. [Writer.MergeTail] moves the tail into the trees in one batch.
// An edge in the tail is updated or deleted in place.
//
// If the caller is wrong, the edge in the tail is a duplicate. It supersedes the older copy, just as it
// would overwrite one in the head: lookups and iterators ignore that copy, a delete removes both, and
// MergeTail combines them. The edges of a list thus never depend on when its tail was merged. Counts and
// Query.Skip do, because they include both copies until then.
//
// # Label index
//
// A packed list has no index, so a read by label filters its one page. A tree in which an edge has a
// label (see [Attributes]) also has a label index, which the Writer maintains from the properties.
//
// Each label has a nested list of the neighbors and times of its edges. Properties are read from the
// outer list. The head of a nested list is not a stored page, but part of the label's entry in the
// directory. A nested list is packed up to 16 edges, so a rare label needs only that entry. A larger
// one has its own pair of trees. The outer head allocates all page numbers.
//
// The directory is a by-id tree with one entry for each label that an edge has. The high 48 bits of
// an entry's ID are those of [LabelHash], and the low 16 bits distinguish labels whose hashes collide.
// A lookup compares the labels of all entries with its hash. The time of an entry holds the label's
// edge count, and its properties have this layout:
//
//	entry := length [1] | label | packed head or tree head
//
// # Page layout
//
// The first byte holds the kind and flags. A new layout requires a new kind. Sizes in bytes are in
// brackets, and uvarint is as in encoding/binary.
//
//	kind:  1 packed head   2 tree head   3 by-id leaf   4 by-time leaf
//	       5 by-id branch  6 by-time branch
//	flags: 0x80 operand    0x40 has properties   0x20 has weight
//
// Columns use frame-of-reference encoding with a fixed width per page, so they can be searched in
// place. Integers are little-endian. Pages rely on the storage engine's checksums.
//
//	page   := kind [1] | weight uvarint, if flagged | version uvarint, if a head | block
//	block  := n uvarint | headers | columns | props, if flagged    (ends after n if n = 0)
//	header := minlen<<4 + width [1] | min [minlen]                 (one per column)
//	column := n × (value - min) [width]                            (width is 0 to 8)
//	props  := endlen [1] | n × end offset [endlen] | data
//
// Each kind has the following columns. Times are signed, and their min is zigzag-encoded.
//
//	head, by-id leaf          id, time
//	by-time leaf              time, id
//	by-id branch              id, child, count
//	by-time branch            time, id, child, count
//
// The key of a branch entry is a lower bound for its child's keys. The leftmost entry of each level
// has the minimum key (id 0, time -2^63). A tree head is a page that holds the tail, followed by uvarints:
//
//	tree head := page | count | edges with props | props bytes | next page number |
//	             by-id root | by-id height | by-time root | by-time height |
//	             directory root | directory height      (both only if an edge has a label)
//
// # Merge operands
//
// A small change to a large page is stored as a merge operand, which the storage engine applies
// with [Scratch.Fold] and [Scratch.Combine]. An operand contains complete entries to put and keys to
// drop. It never contains increments, so applying it twice is harmless. The operands of both kinds of
// head have kind 1.
//
//	operand := kind|0x80 [1] | weight uvarint, if flagged | version uvarint, if packed |
//	           block of puts | block of drops (key columns only)
//
// The weight of an operand is the number of changes that it represents. The default is its number
// of entries, or 1 if it has none. Fold adds the weights of the operands to the weight stored in
// the page, and a Writer rewrites a page whose weight reaches Options.MaxDeltas. Because the weight
// is stored, the number of operands per page stays bounded even if the page is not cached between
// writes.
package edgelist
