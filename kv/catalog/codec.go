package catalog

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// maxVersion limits decoded versions, so that incrementing one cannot overflow.
const maxVersion = 1<<62 - 1

// maxGen limits Shard.Gen, which counts a shard's splits. Each split takes at least one slot from
// the shard, so there cannot be more splits than slots.
const maxGen = kv.NumSlots

// encoder writes one message. It writes each node ID in full the first time and as an index after
// that, because a large cluster map repeats each ID many times.
type encoder struct {
	b       []byte
	ids     map[string]uint64 // index of each node ID, starting at 1
	invalid bool              // a replica ID was malformed
}

func newEncoder(head ...byte) *encoder {
	return &encoder{b: head, ids: make(map[string]uint64)}
}

func (e *encoder) byte(v byte)       { e.b = append(e.b, v) }
func (e *encoder) uvarint(v uint64)  { e.b = binary.AppendUvarint(e.b, v) }
func (e *encoder) uint64(v uint64)   { e.b = binary.BigEndian.AppendUint64(e.b, v) }
func (e *encoder) bytes(v []byte)    { e.b = wire.AppendBytes(e.b, v) }
func (e *encoder) string(v string)   { e.b = wire.AppendBytes(e.b, v) }
func (e *encoder) replica(r Replica) { e.nodeID(r.Node); e.replicaID(r.Node, r.ID) }
func (e *encoder) replicas(rs []Replica) {
	e.uvarint(uint64(len(rs)))
	for _, r := range rs {
		e.replica(r)
	}
}

func (e *encoder) nodeID(v string) {
	if n, ok := e.ids[v]; ok {
		e.uvarint(n)
		return
	}
	e.ids[v] = uint64(len(e.ids)) + 1
	e.uvarint(0)
	e.string(v)
}

func (e *encoder) optionalNodeID(id string) {
	if id == "" {
		e.byte(0)
		return
	}
	e.byte(1)
	e.nodeID(id)
}

// replicaID writes the numeric suffix of an optional replica ID.
func (e *encoder) replicaID(node, id string) {
	n, ok := replicaNumber(node, id)
	if !ok {
		e.invalid = e.invalid || id != ""
		e.byte(0)
		return
	}
	e.byte(1)
	e.uint64(n)
}

func (e *encoder) node(n *Node) {
	e.nodeID(n.ID)
	e.uvarint(n.Changed)
	e.uint64(n.Incarnation)
	e.roles(n.Gateway, n.Storage)
	e.byte(byte(n.State))
	e.uvarint(uint64(n.Level))
	e.string(n.PeerAddr)
	e.string(n.GRPCAddr)
	e.string(n.Zone)
}

func (e *encoder) roles(gateway, storage bool) {
	var roles byte
	if gateway {
		roles |= 1
	}
	if storage {
		roles |= 2
	}
	e.byte(roles)
}

func (e *encoder) shard(s *Shard) {
	e.uvarint(uint64(s.ID))
	e.uvarint(s.Changed)
	e.uvarint(uint64(s.First))
	e.uvarint(uint64(s.Last))
	e.replicas(s.Replicas)
	var flags byte
	if s.Moving != nil {
		flags |= flagMove
	}
	if s.Splitting != nil {
		flags |= flagSplit
	}
	if s.Gen > 0 {
		flags |= flagGen
	}
	if s.Moving != nil && s.Moving.Next != "" {
		flags |= flagMoveNext
	}
	e.byte(flags)
	if s.Moving != nil {
		e.optionalNodeID(s.Moving.From)
		e.optionalNodeID(s.Moving.To)
		e.replicaID(s.Moving.To, s.Moving.ID)
	}
	if flags&flagMoveNext != 0 {
		e.nodeID(s.Moving.Next)
	}
	if s.Splitting != nil {
		e.uvarint(uint64(s.Splitting.At))
		e.uvarint(uint64(s.Splitting.New))
	}
	if s.Gen > 0 {
		e.uvarint(uint64(s.Gen))
	}
}

// These flags mark the optional parts of an encoded shard.
const (
	flagMove     = 1
	flagSplit    = 2
	flagGen      = 4
	flagMoveNext = 8
)

// decoder accepts only the canonical encoding of a message. After the first error it returns zero
// values. Decoded values do not alias the input.
type decoder struct {
	in   wire.Decoder
	ids  []string // node IDs in order of first appearance
	seen map[string]bool
}

// newDecoder reads and checks the format version that starts every message.
func newDecoder(b []byte) *decoder {
	d := &decoder{in: wire.Decoder{Rest: b}, seen: make(map[string]bool)}
	if v := d.in.Byte(); v != formatVersion {
		d.in.Failf("unsupported format version %d (this binary reads version %d)", v, formatVersion)
	}
	return d
}

// require records the problem as an error unless ok is true. It reports whether the input is valid
// so far.
func (d *decoder) require(ok bool, problem string) bool {
	if !ok {
		d.in.Failf("%s", problem)
	}
	return d.in.Err == nil
}

// finish returns the first error, or an error if there is unread input.
func (d *decoder) finish(name string) error {
	if err := d.in.Finish(); err != nil {
		return fmt.Errorf("catalog: decode %s: %w", name, err)
	}
	return nil
}

func corruptf(format string, args ...any) error { return corrupt(fmt.Errorf(format, args...)) }

func corrupt(err error) error { return kv.Corruptionf("catalog: %w", err) }

func (d *decoder) take(n uint64) (b []byte) {
	if d.require(n <= uint64(len(d.in.Rest)), "unexpected end of input") {
		b, d.in.Rest = d.in.Rest[:n], d.in.Rest[n:]
	}
	return b
}

func (d *decoder) byte(limit byte) byte {
	if v := d.in.Byte(); d.require(v <= limit, "value out of range") {
		return v
	}
	return 0
}

func (d *decoder) uvarint(limit uint64) uint64 {
	start := d.in.Rest
	v := d.in.Uvarint()
	n := len(start) - len(d.in.Rest)
	if d.require(v <= limit, "value out of range") && d.require(n == 1 || start[n-1] != 0, "overlong varint") {
		return v
	}
	return 0
}

func (d *decoder) uint64() uint64 {
	if b := d.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (d *decoder) level() uint32 { return uint32(d.uvarint(MaxLevel)) }

// bytes reads a length-prefixed value of at most limit bytes. It returns nil if the value is empty.
func (d *decoder) bytes(limit uint64) []byte {
	return append([]byte(nil), d.take(d.uvarint(limit))...)
}

func (d *decoder) string(limit uint64) string { return string(d.take(d.uvarint(limit))) }

func (d *decoder) nodeID() string {
	n := d.uvarint(uint64(len(d.ids)))
	if n > 0 {
		return d.ids[n-1]
	}
	id := d.string(MaxNodeID)
	if !d.require(id != "" && !d.seen[id], "empty or repeated node ID") {
		return ""
	}
	d.seen[id] = true
	d.ids = append(d.ids, id)
	return id
}

func (d *decoder) optionalNodeID() string {
	if d.byte(1) == 0 {
		return ""
	}
	return d.nodeID()
}

func (d *decoder) replicaID(node string) string {
	if d.byte(1) == 0 {
		return ""
	}
	n := d.uint64()
	if !d.require(node != "", "replica ID is set, but its node ID is empty") {
		return ""
	}
	return kv.ReplicaID(node, n)
}

func (d *decoder) replicas() []Replica {
	n := d.uvarint(MaxReplication)
	if n == 0 {
		return nil
	}
	rs := make([]Replica, n)
	for i := range rs {
		rs[i].Node = d.nodeID()
		rs[i].ID = d.replicaID(rs[i].Node)
	}
	return rs
}

func (d *decoder) node() Node {
	n := Node{ID: d.nodeID(), Changed: d.uvarint(maxVersion), Incarnation: d.uint64()}
	n.Gateway, n.Storage = d.roles()
	n.State = NodeState(d.byte(byte(Leaving)))
	n.Level = d.level()
	n.PeerAddr, n.GRPCAddr, n.Zone = d.string(MaxAddress), d.string(MaxAddress), d.string(MaxZone)
	return n
}

func (d *decoder) roles() (gateway, storage bool) {
	roles := d.byte(3)
	return roles&1 != 0, roles&2 != 0
}

func (d *decoder) shard() Shard {
	s := Shard{ID: d.shardID(), Changed: d.uvarint(maxVersion)}
	s.First, s.Last = uint16(d.uvarint(kv.NumSlots-1)), uint16(d.uvarint(kv.NumSlots-1))
	s.Replicas = d.replicas()
	flags := d.byte(flagMove | flagSplit | flagGen | flagMoveNext)
	if flags&flagMove != 0 {
		v := Move{From: d.optionalNodeID(), To: d.optionalNodeID()}
		v.ID = d.replicaID(v.To)
		if flags&flagMoveNext != 0 {
			v.Next = d.nodeID()
		}
		s.Moving = &v
	} else {
		d.require(flags&flagMoveNext == 0, "shard has a second target node for a replica move, but no move is in progress")
	}
	if flags&flagSplit != 0 {
		s.Splitting = &Split{At: uint16(d.uvarint(kv.NumSlots - 1)), New: uint32(d.uvarint(kv.NumSlots - 1))}
	}
	if flags&flagGen != 0 {
		s.Gen = uint32(d.uvarint(maxGen))
		d.require(s.Gen != 0, "shard has its generation flag set, but the generation is 0")
	}
	return s
}
