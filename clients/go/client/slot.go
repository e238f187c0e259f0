package client

import (
	"crypto/sha256"
	"encoding/binary"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	slotBits = 12
	lastSlot = 1<<slotBits - 1
)

// slotHash is the hash function of one vertex type. See "Slots" in clients/README.md.
type slotHash struct {
	seed      uint64
	stringIDs bool
}

// slot returns the slot of the vertex with the given ID. An invalid ID has an arbitrary slot.
func (h slotHash) slot(id string) uint32 {
	if h.stringIDs {
		var buf [128]byte // Most IDs fit, and then need no allocation.
		sum := sha256.Sum256(append(binary.BigEndian.AppendUint16(buf[:0], uint16(h.seed)), id...))
		return binary.BigEndian.Uint32(sum[:]) >> (32 - slotBits)
	}

	x := pb.IntID(id) + h.seed
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return uint32(x >> (64 - slotBits)) // The last step of SplitMix64 does not change these bits.
}
