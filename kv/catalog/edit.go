package catalog

import (
	"errors"
	"fmt"
	"math"

	"github.com/lianadb/liana/kv"
)

// Reasons why the catalog refuses an edit. They are wrapped with the words for
// people; test with errors.Is. Nothing was changed.
var (
	// ErrStale: what the edit is about was changed since the version that the editor
	// has seen. Look again, and decide anew.
	ErrStale = errors.New("changed meanwhile")
	// ErrUninitialized: the cluster is not founded yet.
	ErrUninitialized = errors.New("the cluster is not founded")
	// ErrNotFound: there is no such node or shard.
	ErrNotFound = errors.New("not in the map")
	// ErrRejected: the edit is not possible now, or never.
	ErrRejected = errors.New("refused")
	// ErrWiped: a node's data is not what the catalog knows under its id.
	ErrWiped = errors.New("another node's data")
	// ErrRemoved: the node was removed from the cluster.
	ErrRemoved = errors.New("the node was removed")
)

// AnyVersion as the version expected makes an edit whatever was changed meanwhile.
const AnyVersion = math.MaxUint64

// Edit is a change of the map: one of the types of this file. Each edits one thing,
// a node, a shard or the settings.
type Edit interface {
	kind() editKind
	encode(e *encoder)
	// evaluate returns what the edit makes of w. It changes nothing.
	evaluate(w *state) (change, error)
	// targetVersion is the version that changed last what the edit is about; 0 where that is new.
	targetVersion(w *state) uint64
}

// editKind numbers the edits in commands. The numbers are stored in logs.
type editKind byte

const (
	kindInitialize editKind = iota + 1
	kindRegisterNode
	kindSetNodeState
	kindSetReplicas
	kindSetReplicaID
	kindStartMove
	kindFinishMove
	kindCancelMove
	kindSetSchema
	kindSetReplication
	kindFinishSplit
	kindRaiseLevel
	kindStartSplit
	kindSetKeys
	kindFastForward
)

// EditName describes the kind of an edit for logs and error messages.
func EditName(e Edit) string {
	return [...]string{
		kindInitialize: "initialize the cluster", kindFastForward: "fast-forward the map", kindRaiseLevel: "raise the feature level",
		kindRegisterNode: "register the node", kindSetNodeState: "set the node state",
		kindSetReplicas: "set the replicas", kindSetReplicaID: "record the replica ID",
		kindStartMove: "start the move", kindFinishMove: "finish the move", kindCancelMove: "cancel the move",
		kindStartSplit: "start the split", kindFinishSplit: "finish the split",
		kindSetSchema: "set the schema", kindSetKeys: "set the API keys", kindSetReplication: "set the replication factor",
	}[e.kind()]
}

// Initialize founds the cluster: it is the first edit of a catalog, and the only one that
// an unfounded catalog takes. Founding the same cluster again changes nothing, another
// one is refused: a founder that was wiped, or a flag left over, makes no second cluster.
type Initialize struct {
	// Map is the whole of the first map, of version 1.
	Map *Map
}

// FastForward replaces the map with a newer version of it. It is for a catalog that lost the end
// of its log after nodes had seen those versions. A map that is not newer changes nothing.
type FastForward struct{ Map *Map }

// RegisterNode makes a node known, or its new addresses, roles, zone and level. A node
// proposes it for itself at each start. The node's state stays as it is. A node whose
// level is below the cluster's is refused: it could not read what the others write.
type RegisterNode struct {
	ID                 string
	Incarnation        uint64 // 0: not known, and then not compared
	PeerAddr, GRPCAddr string
	Gateway, Storage   bool
	Zone               string
	Level              uint32
}

// SetNodeState begins or ends the draining of a node, or removes it for good. A node
// that holds copies of shards, or is about to, cannot be removed; it can be Leaving.
type SetNodeState struct {
	ID    string
	State NodeState
}

// SetReplicas says where the copies of a shard are, whatever the catalog thought: it
// is for Raft's configuration, the truth, when the two differ. It is refused while
// the shard moves.
type SetReplicas struct {
	Shard    uint32
	Replicas []Replica
}

// SetReplicaID records the id of the copy of a shard on a node, once it was made.
type SetReplicaID struct {
	Shard    uint32
	Node, ID string
}

// StartMove records that a copy of a shard is to move; see Move. The node it moves to
// must be an active storage node.
type StartMove struct {
	Shard          uint32
	From, To, Next string
}

// FinishMove records that the move of a shard has been made. Its copy on To takes the
// place of the one on From.
type FinishMove struct{ Shard uint32 }

// CancelMove records that the move of a shard was given up.
type CancelMove struct{ Shard uint32 }

// SetSchema sets the schema. That the new one only adds to the old is the caller's to
// check, and the version expected makes the check safe.
type SetSchema struct{ Text []byte }

// SetKeys sets the API keys of clients, all of them.
type SetKeys struct{ Text []byte }

// SetReplication sets how many copies of each shard are wanted. More than there are
// storage nodes is no error: what is missing is made when nodes join.
type SetReplication struct{ Replicas int }

// StartSplit notes that the slots of a shard from At on are to become shard New. It is
// refused while the shard moves, and no move begins before FinishSplit.
type StartSplit struct {
	Shard uint32
	At    uint16
	New   uint32
}

// FinishSplit gives the slots from At on to a new shard New, whose copies lie where
// those of Shard do. It is refused while the shard moves.
type FinishSplit struct {
	Shard uint32
	At    uint16
	New   uint32
}

// RaiseLevel makes Level the level of the cluster, if no node of it is below. A level is
// never lowered: raising it to a lower one changes nothing.
type RaiseLevel struct{ Level uint32 }

func (Initialize) kind() editKind     { return kindInitialize }
func (RegisterNode) kind() editKind   { return kindRegisterNode }
func (SetNodeState) kind() editKind   { return kindSetNodeState }
func (SetReplicas) kind() editKind    { return kindSetReplicas }
func (SetReplicaID) kind() editKind   { return kindSetReplicaID }
func (StartMove) kind() editKind      { return kindStartMove }
func (FinishMove) kind() editKind     { return kindFinishMove }
func (CancelMove) kind() editKind     { return kindCancelMove }
func (SetSchema) kind() editKind      { return kindSetSchema }
func (SetReplication) kind() editKind { return kindSetReplication }
func (FinishSplit) kind() editKind    { return kindFinishSplit }
func (RaiseLevel) kind() editKind     { return kindRaiseLevel }
func (StartSplit) kind() editKind     { return kindStartSplit }
func (FastForward) kind() editKind    { return kindFastForward }
func (SetKeys) kind() editKind        { return kindSetKeys }

func (c Initialize) encode(e *encoder) { e.bytes(c.Map.Encode()) }

func (c FastForward) encode(e *encoder) { e.bytes(c.Map.Encode()) }

func (c RegisterNode) encode(e *encoder) {
	e.nodeID(c.ID)
	e.uint64(c.Incarnation)
	e.roles(c.Gateway, c.Storage)
	e.uvarint(uint64(c.Level))
	e.string(c.PeerAddr)
	e.string(c.GRPCAddr)
	e.string(c.Zone)
}

func (c SetNodeState) encode(e *encoder) { e.nodeID(c.ID); e.byte(byte(c.State)) }

func (c SetReplicas) encode(e *encoder) { e.uvarint(uint64(c.Shard)); e.replicas(c.Replicas) }

func (c SetReplicaID) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.nodeID(c.Node)
	e.replicaID(c.Node, c.ID)
}

func (c StartMove) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.optionalNodeID(c.From)
	e.optionalNodeID(c.To)
	if c.Next != "" {
		e.nodeID(c.Next)
	}
}

func (c FinishMove) encode(e *encoder)     { e.uvarint(uint64(c.Shard)) }
func (c CancelMove) encode(e *encoder)     { e.uvarint(uint64(c.Shard)) }
func (c SetSchema) encode(e *encoder)      { e.bytes(c.Text) }
func (c SetKeys) encode(e *encoder)        { e.bytes(c.Text) }
func (c SetReplication) encode(e *encoder) { e.uvarint(uint64(c.Replicas)) }

func (c FinishSplit) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.uvarint(uint64(c.At))
	e.uvarint(uint64(c.New))
}

func (c StartSplit) encode(e *encoder) { FinishSplit(c).encode(e) }

func (c RaiseLevel) encode(e *encoder) { e.uvarint(uint64(c.Level)) }

// EncodeCommand returns the bytes of an edit, to be proposed to the catalog's group. It is
// refused there (ErrStale) when what it edits was changed after the version expected,
// commonly that of the map which the editor has looked at.
//
// An edit that no catalog would take is an error here: ids of nodes and replicas that
// cannot be ones, figures out of bounds.
func EncodeCommand(expected uint64, edit Edit) ([]byte, error) {
	e := newEncoder(formatVersion, byte(edit.kind()))
	e.uvarint(expected)
	if f, ok := edit.(Initialize); ok {
		if f.Map == nil {
			return nil, fmt.Errorf("%w: the first map is missing", ErrRejected)
		}
		if err := f.Map.Validate(); err != nil {
			return nil, fmt.Errorf("%w: the first map: %w", ErrRejected, err)
		}
	}
	edit.encode(e)
	if _, _, err := DecodeCommand(e.b); err != nil || e.invalid {
		return nil, fmt.Errorf("%w: cannot %s: a value is malformed or out of range: %+v", ErrRejected, EditName(edit), edit)
	}
	return e.b, nil
}

// DecodeCommand reads what Command made. Anything else is an error marked
// kv.ErrCorruption. Whoever takes commands from another node parses them before
// proposing them: bytes that cannot be applied stop the catalog on every node.
func DecodeCommand(b []byte) (expected uint64, edit Edit, err error) {
	d := newDecoder(b)
	kind := editKind(d.byte(math.MaxUint8))
	if expected = d.uvarint(math.MaxUint64); d.in.Err != nil {
		return 0, nil, d.finish("command")
	}
	edit, err = d.edit(kind)
	if err != nil {
		return 0, nil, err
	}
	return expected, edit, d.finish("command")
}

func (d *decoder) edit(kind editKind) (Edit, error) {
	switch kind {
	case kindInitialize:
		m, err := DecodeMap(d.bytes(math.MaxInt32))
		if err != nil {
			return nil, err
		}
		return Initialize{Map: m}, nil
	case kindFastForward:
		m, err := DecodeMap(d.bytes(math.MaxInt32))
		return FastForward{Map: m}, err
	case kindRegisterNode:
		c := RegisterNode{ID: d.nodeID(), Incarnation: d.uint64()}
		c.Gateway, c.Storage = d.roles()
		c.Level = d.level()
		c.PeerAddr, c.GRPCAddr, c.Zone = d.string(MaxAddress), d.string(MaxAddress), d.string(MaxZone)
		return c, nil
	case kindSetNodeState:
		return SetNodeState{ID: d.nodeID(), State: NodeState(d.byte(byte(Leaving)))}, nil
	case kindSetReplicas:
		return SetReplicas{Shard: d.shardID(), Replicas: d.replicas()}, nil
	case kindSetReplicaID:
		c := SetReplicaID{Shard: d.shardID(), Node: d.nodeID()}
		c.ID = d.replicaID(c.Node)
		return c, nil
	case kindStartMove:
		c := StartMove{Shard: d.shardID(), From: d.optionalNodeID(), To: d.optionalNodeID()}
		if len(d.in.Rest) > 0 {
			c.Next = d.nodeID()
		}
		return c, nil
	case kindFinishMove:
		return FinishMove{Shard: d.shardID()}, nil
	case kindCancelMove:
		return CancelMove{Shard: d.shardID()}, nil
	case kindSetSchema:
		return SetSchema{Text: d.bytes(MaxSchema)}, nil
	case kindSetKeys:
		return SetKeys{Text: d.bytes(MaxKeys)}, nil
	case kindSetReplication:
		return SetReplication{Replicas: int(d.uvarint(MaxReplication))}, nil
	case kindFinishSplit:
		return FinishSplit{Shard: d.shardID(), At: uint16(d.uvarint(kv.NumSlots - 1)), New: d.shardID()}, nil
	case kindStartSplit:
		return StartSplit{Shard: d.shardID(), At: uint16(d.uvarint(kv.NumSlots - 1)), New: d.shardID()}, nil
	case kindRaiseLevel:
		return RaiseLevel{Level: uint32(d.uvarint(MaxLevel))}, nil
	}
	return nil, corruptf("command of unknown kind %d", kind)
}

func (d *decoder) shardID() uint32 { return uint32(d.uvarint(CatalogShard)) }
