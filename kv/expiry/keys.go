// Package expiry stores, for each slot of a shard, a queue of entries in the order in which they
// expire. It finds the counters, edges and request IDs that are due for deletion.
//
// An entry is a row with an empty value and the following key. The time is big-endian.
//
//	Keys.Prefix(slot) | time [8] | name
//
// Every key starts with the prefix of its slot, so splitting a shard rewrites none of them. The
// package is deterministic: replicas remove the same entries, whenever they commit or restart.
package expiry

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv"
)

// Keys locates the queues of the slots in [FirstSlot, EndSlot).
type Keys struct {
	// Prefix appends the key prefix of a slot's queue to dst. Prefixes must ascend with the slot, and
	// must not consist only of 0xff. No other row may have such a prefix.
	Prefix             func(dst []byte, slot uint16) []byte
	FirstSlot, EndSlot uint16
}

// Owns reports whether slot is in the range of k.
func (k Keys) Owns(slot uint16) bool { return slot >= k.FirstSlot && slot < k.EndSlot }

func (k Keys) appendKey(dst []byte, slot uint16, time int64, name ...[]byte) []byte {
	dst = binary.BigEndian.AppendUint64(k.Prefix(dst, slot), uint64(time))
	for _, part := range name {
		dst = append(dst, part...)
	}
	return dst
}

// appendEnd appends the first key after the queue of slot.
func (k Keys) appendEnd(dst []byte, slot uint16) []byte {
	dst = k.Prefix(dst, slot)
	for dst[len(dst)-1] == 0xff {
		dst = dst[:len(dst)-1]
	}
	dst[len(dst)-1]++
	return dst
}

// CheckEntries calls check for each stored entry of slot. It passes malformed keys to report.
func (k Keys) CheckEntries(view kv.Reader, slot uint16, report func(error), check EntryFunc) error {
	prefix := k.Prefix(nil, slot)
	return kv.ForEach(view, kv.PrefixSpan(prefix), func(key, _ []byte) error {
		if rest := key[len(prefix):]; len(rest) >= 8 {
			return check(slot, int64(binary.BigEndian.Uint64(rest)), rest[8:])
		}
		report(errShortKey(key))
		return nil
	})
}

// RequireEntry passes an error to report if the stored queue of slot lacks an entry. what describes
// the row that needs the entry. RequireEntry returns only read errors.
func (k Keys) RequireEntry(
	view kv.Reader, slot uint16, time int64, name []byte, what string, report func(error),
) error {
	_, err := view.Get(nil, k.appendKey(nil, slot, time, name))
	if errors.Is(err, kv.ErrNotFound) {
		report(fmt.Errorf("slot %d: %s has no expiry queue entry with time %d", slot, what, time))
		return nil
	}
	return err
}

func errShortKey(key []byte) error { return kv.Corruptionf("expiry queue key %x is too short", key) }
