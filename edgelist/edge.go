package edgelist

import (
	"errors"
	"fmt"
	"math"
)

// MaxProps is the maximum size of an edge's properties in bytes. It allows for 1 KiB of user data
// plus encoding overhead.
const MaxProps = 1<<10 + 128

// Errors returned by this package. Test for them with errors.Is.
var (
	// ErrCorrupt indicates a malformed page or merge operand, or pages that contradict each other.
	ErrCorrupt = errors.New("edgelist: corrupt")
	// ErrPropsTooLarge is returned if an edge's properties exceed MaxProps. The list is unchanged.
	ErrPropsTooLarge = errors.New("edgelist: properties too large")
	// ErrFull is returned when a list has used up its 2^32 page numbers.
	ErrFull = errors.New("edgelist: the list has run out of page numbers")
)

func corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCorrupt, fmt.Errorf(format, args...))
}

// Edge is one edge of a list, seen from the vertex that owns the list.
type Edge struct {
	Neighbor uint64 // ID of the vertex at the other end
	Time     int64  // microseconds since the epoch
	Props    []byte // see Attributes; at most MaxProps bytes, and nil if empty
}

// Order is a sort order of edges. A large list has one B+ tree per order, so an Order also
// identifies a tree.
type Order uint8

// The supported sort orders.
const (
	ByID   Order = iota // by neighbor
	ByTime              // by time, then neighbor
)

// labelIndex takes the place of the sort order in the PageID of every page of the label index.
const labelIndex Order = 2

// String returns "by-id" or "by-time", or "labels" for the Order in the ID of a page of the label index.
func (o Order) String() string {
	switch o {
	case ByTime:
		return "by-time"
	case labelIndex:
		return "labels"
	}
	return "by-id"
}

// Key is the sort key of an edge. ByID ignores Time.
type Key struct {
	Time int64
	ID   uint64
}

// minKey returns the smallest possible key, whether edges are sorted by ID or by time.
func minKey() Key { return Key{Time: math.MinInt64} }

// key returns the sort key of (t, id) in order o.
func (o Order) key(t int64, id uint64) Key {
	if o == ByID {
		t = 0
	}
	return Key{Time: t, ID: id}
}

// compare returns -1, 0 or 1 if a sorts before, equal to or after b.
func (o Order) compare(a, b Key) int {
	switch {
	case o == ByTime && a.Time != b.Time:
		if a.Time < b.Time {
			return -1
		}
		return 1
	case a.ID < b.ID:
		return -1
	case a.ID > b.ID:
		return 1
	}
	return 0
}

// PageID identifies a page within its list. The zero value identifies the head page, the list's
// entry point. B+ tree pages are numbered from 1, and the list's trees never share a number.
// The pages of the label index have an Order of their own, which follows ByTime.
type PageID struct {
	Order Order
	Num   uint32
}

// String formats the ID as "head", "by-id/7", "by-time/8" or "labels/9".
func (id PageID) String() string {
	if id == (PageID{}) {
		return "head"
	}
	return fmt.Sprintf("%s/%d", id.Order, id.Num)
}

// pack encodes the ID as an integer that sorts in the order in which pages are written: the head
// page, then the pages of the ByID tree, the ByTime tree and the label index.
func (id PageID) pack() uint64 { return uint64(id.Order)<<32 | uint64(id.Num) }

func unpack(v uint64) PageID { return PageID{Order: Order(v >> 32), Num: uint32(v)} }

// Source reads the pages of a list. Its Page method returns nil, nil for an absent page. This package never
// modifies a page that it gets from a Source, and propagates any error that the Source returns.
type Source interface {
	Page(id PageID) (*Page, error)
}

// Sink receives the modified pages of a list. In Put and Merge, p is the updated page, which the
// Sink may cache. The Sink takes ownership of the byte slices passed to it.
type Sink interface {
	// Put stores value as the whole page.
	Put(id PageID, p *Page, value []byte) error
	// Merge adds operand to the page's stored value (see Fold).
	Merge(id PageID, p *Page, operand []byte) error
	// Remove deletes the page.
	Remove(id PageID) error
}
