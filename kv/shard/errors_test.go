package shard

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// A command may be retried only if Raft certainly did not append it.
func TestProposalError(t *testing.T) {
	for _, c := range []struct{ in, want error }{
		{raft.ErrNotLeader, kv.ErrNotLeader},
		{raft.ErrEnqueueTimeout, kv.ErrNotLeader},
		{raft.ErrLeadershipTransferInProgress, kv.ErrNotLeader},
		{raft.ErrLeadershipLost, kv.ErrOutcomeUnknown},
		{raft.ErrRaftShutdown, kv.ErrOutcomeUnknown},
		{raft.ErrAbortedByRestore, kv.ErrOutcomeUnknown},
		{errors.New("StoreLogs failed"), kv.ErrOutcomeUnknown},
	} {
		got := proposalError(c.in)
		if !errors.Is(got, c.want) || !errors.Is(got, c.in) {
			t.Errorf("proposalError(%v) = %v, want %v", c.in, got, c.want)
		}
		if errors.Is(got, kv.ErrNotLeader) && errors.Is(got, kv.ErrOutcomeUnknown) {
			t.Errorf("proposalError(%v) = %v, which matches both errors", c.in, got)
		}
	}
	if proposalError(nil) != nil {
		t.Error("proposalError(nil) is not nil")
	}

}

func TestIsCorrupt(t *testing.T) {
	for _, c := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{fmt.Errorf("entry 7: %w", kv.ErrCorruption), true},
		{fmt.Errorf("shard 1: %w", ErrLogLost), true},
		{snapshot.ErrUnknownRow, false},
		{fmt.Errorf("%w: %w", kv.ErrReplicaFailed, kv.Corruptionf("row")), true},
		{fmt.Errorf("entry 7: %w", syscall.EIO), false},
		{ErrForeignStore, false},
	} {
		if got := IsCorrupt(c.err); got != c.want {
			t.Errorf("IsCorrupt(%v) = %v, want %v", c.err, got, c.want)
		}
	}
}

func TestIsTransient(t *testing.T) {
	for _, c := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{fmt.Errorf("stable store: %w", syscall.ENOSPC), true},
		{fmt.Errorf("entry 7: %w", &os.PathError{Op: "open", Err: syscall.EMFILE}), true},
		{kv.Corruptionf("missing table: %w", syscall.ENOENT), false},
		{ErrDiverged, false},
		{errors.New("bug in the state machine"), false},
	} {
		if got := IsTransient(c.err); got != c.want {
			t.Errorf("IsTransient(%v) = %v, want %v", c.err, got, c.want)
		}
	}
}
