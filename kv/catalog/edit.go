package catalog

import (
	"errors"
	"fmt"
	"math"

	"github.com/lianadb/liana/kv"
)

// Errors with which the catalog rejects an edit, leaving the map unchanged. Test for them with
// errors.Is.
var (
	// ErrStale means that the edited node, shard or setting changed after the map version on which
	// the edit was based. Retry with a newer map.
	ErrStale = errors.New("concurrent modification")
	// ErrUninitialized means that the catalog has no map yet.
	ErrUninitialized = errors.New("the cluster is not initialized")
	// ErrNotFound means that a node, shard or replica does not exist.
	ErrNotFound = errors.New("not in the cluster map")
	// ErrRejected means that the edit is invalid or not allowed in the current state.
	ErrRejected = errors.New("rejected")
	// ErrWiped means that a node tried to register under an existing node ID, but with a different
	// data directory than before.
	ErrWiped = errors.New("data directory does not match the node ID")
	// ErrRemoved means that the node was removed from the cluster.
	ErrRemoved = errors.New("the node was removed")
)

// AnyVersion can be passed to EncodeCommand as the expected map version to disable conflict detection.
const AnyVersion = math.MaxUint64

// Edit is a change to one node, one shard or the cluster settings.
type Edit interface {
	kind() editKind
	encode(e *encoder)
	// evaluate returns the effect of the edit without modifying w.
	evaluate(w *state) (change, error)
	// targetVersion returns the map version at which the edited node, shard or setting last changed,
	// or 0 if it does not exist yet.
	targetVersion(w *state) uint64
}

// editKind identifies an edit in the Raft log. The values must not change.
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
	kindRecordBackup
	kindDeleteGateway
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
		kindRecordBackup: "record the backup", kindDeleteGateway: "delete the gateway",
	}[e.kind()]
}

// Initialize installs the first map of a new cluster. Repeating it has no effect, and it is
// rejected if the catalog already belongs to a different cluster.
type Initialize struct {
	// Map must have version 1.
	Map *Map
}

// FastForward replaces the catalog's cluster map with a newer copy. Nodes can have a newer copy in their
// caches if the catalog has lost the end of its Raft log. The edit has no effect if Map is not newer.
type FastForward struct{ Map *Map }

// RegisterNode adds a node or updates its addresses, roles, zone and feature level. It does not change
// Node.State. A node whose feature level is lower than the cluster's is rejected. Addresses need not be
// unique, because a restarted node can get an address that is still recorded for another node.
type RegisterNode struct {
	ID                 string
	Incarnation        uint64 // identifies the data directory; 0 skips the check for a wiped node
	PeerAddr, GRPCAddr string
	Gateway, Storage   bool
	Zone               string
	Level              uint32
}

// SetNodeState drains, activates or permanently removes a node. A node that has replicas or is the
// target of a move can become Leaving, but not Removed.
type SetNodeState struct {
	ID    string
	State NodeState
}

// DeleteGateway deletes the entry of a node that does not have the storage role. Unlike a Removed
// node, the gateway may register again with the same ID. That is safe because it has no Raft state.
// The edit has no effect if the node is unknown or Removed.
type DeleteGateway struct{ ID string }

// SetReplicas overwrites a shard's replica list in the cluster map to match its Raft configuration.
// The edit is rejected while a replica of the shard is moving.
type SetReplicas struct {
	Shard    uint32
	Replicas []Replica
}

// SetReplicaID records the ID of a newly created replica.
type SetReplicaID struct {
	Shard    uint32
	Node, ID string
}

// StartMove records the start of a replica move. The target nodes To and Next, if set, must be
// active storage nodes. See Move.
type StartMove struct {
	Shard          uint32
	From, To, Next string
}

// FinishMove completes a shard's move by replacing the source replica with the target replica.
type FinishMove struct{ Shard uint32 }

// CancelMove abandons a shard's move.
type CancelMove struct{ Shard uint32 }

// SetSchema replaces the schema. The caller must check that the new schema is a valid change to the
// current one, and must pass the map version that it checked against to EncodeCommand.
type SetSchema struct{ Text []byte }

// SetKeys replaces all API keys.
type SetKeys struct{ Text []byte }

// SetReplication sets the desired number of replicas per shard. If there are too few storage nodes,
// the missing replicas are added when nodes join.
type SetReplication struct{ Replicas int }

// StartSplit records the start of a split. At is the first slot of the new shard, and New is that
// shard's ID. A shard cannot move and split at the same time.
type StartSplit struct {
	Shard uint32
	At    uint16
	New   uint32
}

// FinishSplit completes a split by adding the new shard, with replicas on the same nodes as its
// parent's. At is the new shard's first slot, and New is its ID. The edit is rejected while a
// replica of the parent is moving.
type FinishSplit struct {
	Shard uint32
	At    uint16
	New   uint32
}

// RaiseLevel raises the cluster's feature level to Level. The edit is rejected if any node does not
// support Level, and has no effect if the cluster has already reached Level.
type RaiseLevel struct{ Level uint32 }

// RecordBackup sets Map.LastBackup to Time, which must be positive. An earlier time replaces a later
// one, so that a wrong clock cannot hide missing backups permanently.
type RecordBackup struct{ Time int64 }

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
func (RecordBackup) kind() editKind   { return kindRecordBackup }
func (DeleteGateway) kind() editKind  { return kindDeleteGateway }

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

func (c DeleteGateway) encode(e *encoder) { e.nodeID(c.ID) }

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

func (c RecordBackup) encode(e *encoder) { e.uvarint(uint64(c.Time)) }

// EncodeCommand encodes an edit for the catalog's Raft log. The catalog rejects the command with
// ErrStale if the edited node, shard or setting changed after the expected map version.
// EncodeCommand returns ErrRejected for malformed IDs and out-of-range values.
func EncodeCommand(expected uint64, edit Edit) ([]byte, error) {
	e := newEncoder(formatVersion, byte(edit.kind()))
	e.uvarint(expected)
	if f, ok := edit.(Initialize); ok {
		if f.Map == nil {
			return nil, fmt.Errorf("%w: the initial map is missing", ErrRejected)
		}
		if err := f.Map.Validate(); err != nil {
			return nil, fmt.Errorf("%w: invalid initial map: %w", ErrRejected, err)
		}
	}
	edit.encode(e)
	if _, _, err := DecodeCommand(e.b); err != nil || e.invalid {
		return nil, fmt.Errorf("%w: cannot %s: a value is malformed or out of range: %+v", ErrRejected, EditName(edit), edit)
	}
	return e.b, nil
}

// DecodeCommand decodes the output of EncodeCommand. Errors match kv.ErrCorruption. Use it to
// validate a command from another node before proposing the command, because applying a malformed
// command stops every catalog replica.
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
	case kindDeleteGateway:
		return DeleteGateway{ID: d.nodeID()}, nil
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
	case kindRecordBackup:
		return RecordBackup{Time: d.backupTime()}, nil
	}
	return nil, corruptf("command of unknown kind %d", kind)
}

func (d *decoder) shardID() uint32 { return uint32(d.uvarint(CatalogShard)) }
