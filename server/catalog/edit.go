package catalog

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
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
	// ErrRemoved means that the node was removed from the cluster.
	ErrRemoved = errors.New("the node was removed")
)

// AnyVersion can be passed to EncodeCommand as the expected map version to disable conflict detection.
const AnyVersion = math.MaxUint64

// Edit is a change to one node, one shard or the cluster settings. It is one of the messages that
// catalogv1.Command lists, such as *catalogv1.StartMove.
type Edit = proto.Message

// NewRegisterNode returns the edit that adds n to the map or updates its entry.
func NewRegisterNode(n Node) Edit { return &catalogv1.RegisterNode{Node: n.Proto()} }

// NewSetNodeState returns the edit that changes the state of a node.
func NewSetNodeState(id string, state NodeState) Edit {
	return &catalogv1.SetNodeState{Id: id, State: uint32(state)}
}

// NewSetReplicas returns the edit that overwrites the replica list of a shard.
func NewSetReplicas(shard uint32, replicas []Replica) Edit {
	return &catalogv1.SetReplicas{Shard: shard, Replicas: convert(replicas, Replica.proto)}
}

// editFields describes the alternatives of Command.edit.
func editFields() protoreflect.OneofDescriptor {
	return new(catalogv1.Command).ProtoReflect().Descriptor().Oneofs().ByName("edit")
}

// fieldOf returns the field of a Command that holds e.
func fieldOf(e Edit) protoreflect.FieldDescriptor {
	fields := editFields().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.Message().FullName() == proto.MessageName(e) {
			return f
		}
	}
	panic(fmt.Sprintf("bug: %T is not a catalog edit", e))
}

// EditName describes the kind of an edit for logs and error messages, for example as "start move".
func EditName(e Edit) string { return strings.ReplaceAll(string(fieldOf(e).Name()), "_", " ") }

// EncodeCommand encodes an edit for the catalog's Raft log. The catalog rejects the command with
// ErrStale if the edited node, shard or setting changed after the expected map version. It also
// checks the values in the edit. EncodeCommand returns ErrRejected for a string that is not UTF-8.
func EncodeCommand(expected uint64, edit Edit) ([]byte, error) {
	c := &catalogv1.Command{ExpectedVersion: expected}
	c.ProtoReflect().Set(fieldOf(edit), protoreflect.ValueOfMessage(edit.ProtoReflect()))
	b, err := marshal(c)
	if err != nil {
		return nil, fmt.Errorf("%w: cannot %s: %w", ErrRejected, EditName(edit), err)
	}
	return b, nil
}

// DecodeCommand decodes the output of EncodeCommand. Errors match kv.ErrCorruption. Use it to
// validate a command from another node before proposing the command, because applying a malformed
// command stops every catalog replica.
func DecodeCommand(b []byte) (expected uint64, edit Edit, err error) {
	var c catalogv1.Command
	if err := unmarshal(b, &c); err != nil {
		return 0, nil, err
	}
	field := c.ProtoReflect().WhichOneof(editFields())
	if field == nil {
		return 0, nil, corruptf("command without an edit")
	}
	return c.ExpectedVersion, c.ProtoReflect().Get(field).Message().Interface(), nil
}
