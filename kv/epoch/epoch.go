// Package epoch identifies the periods between the forced membership changes of a cluster.
//
// A recovery from a lost quorum overrides Raft's configuration, but keeps the cluster ID, the replica IDs
// and the terms. Raft therefore cannot tell the recovered nodes from those that were declared lost, which
// may only have been cut off. Each recovery starts a new epoch, with these invariants:
//
//   - A node stores its epoch before it changes a replica, and keeps it for as long as it runs.
//   - Nodes of different epochs never exchange data. See peer.Fence.
//   - A node that dials another node of its cluster and finds a later epoch stops, and does not start again.
//   - Consistency tokens, sink checkpoints, backups, the change archive and the keys of the Redis cache carry
//     the epoch, because both sides may still reach the same clients and external systems.
//
// Two recoveries that do not know of each other can choose the same number. Their epochs differ in the ID,
// and neither is later than the other.
package epoch

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/kv/wire"
)

// Epoch identifies a recovery. The zero value is the epoch of a cluster that has never been recovered.
type Epoch struct {
	// Number exceeds the numbers of all epochs that the recovered nodes knew.
	Number uint32
	// ID is a hash of the state from which the recovery started.
	ID uint64
}

// maxStep limits by how much one message can raise an epoch number. Each attempt at a recovery adds 1, so no node
// misses that many, and a faulty or hostile one cannot use up the numbers at once.
const maxStep = 1000

// CanFollow reports whether the epoch number next is a plausible successor of last.
func CanFollow(last, next uint32) bool { return next > last && next-last <= maxStep }

// IsZero reports whether e is the first epoch of a cluster.
func (e Epoch) IsZero() bool { return e == Epoch{} }

// After reports whether e supersedes other.
func (e Epoch) After(other Epoch) bool { return e.Number > other.Number }

// Conflicts reports whether e and other come from independent recoveries, so that neither supersedes the other.
func (e Epoch) Conflicts(other Epoch) bool { return e.Number == other.Number && e.ID != other.ID }

// String returns "0" for the zero epoch. For any other, it returns the number, a hyphen and the ID as 16
// hexadecimal digits.
func (e Epoch) String() string {
	if e.IsZero() {
		return "0"
	}
	return fmt.Sprintf("%d-%016x", e.Number, e.ID)
}

// Parse is the inverse of Epoch.String. It returns the zero epoch for the empty string.
func Parse(text string) (Epoch, error) {
	var e Epoch
	if text == "" || text == "0" {
		return e, nil
	}

	_, err := fmt.Sscanf(text, "%d-%x", &e.Number, &e.ID)
	if err != nil || e.Number == 0 || e.String() != text {
		return Epoch{}, fmt.Errorf("invalid epoch %.40q: want 0, or a number, a hyphen and 16 hexadecimal digits", text)
	}
	return e, nil
}

// MarshalText implements encoding.TextMarshaler.
func (e Epoch) MarshalText() ([]byte, error) { return []byte(e.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (e *Epoch) UnmarshalText(text []byte) (err error) {
	*e, err = Parse(string(text))
	return err
}

// Append appends the number as a uvarint, and the ID as 8 big-endian bytes.
func (e Epoch) Append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(e.Number))
	return binary.BigEndian.AppendUint64(b, e.ID)
}

// Decode reads the output of Epoch.Append. It records any error in d.
func Decode(d *wire.Decoder) Epoch {
	return Epoch{Number: d.Uint32(), ID: d.Fixed64()}
}
