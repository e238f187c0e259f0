package replica

import (
	"testing"

	"github.com/lianadb/liana/graph/internal/codec"
)

// slowCommand simulates a backup that starts while a command is being built.
type slowCommand struct {
	barrier *Barrier
	err     error
}

func (c *slowCommand) Build(bool) []byte {
	c.barrier.Hold(1, MaxPause)
	return []byte{codec.CmdDeliver}
}

func (c *slowCommand) Done(_ []codec.DeliverResult, err error) { c.err = err }

// Such a command may carry records that are newer than the backup's snapshot of their source shard.
func TestCommandBuiltDuringBackupIsNotSent(t *testing.T) {
	command := &slowCommand{barrier: new(Barrier)}
	deferred := &deferredCommand{command: command, barrier: command.barrier}
	if deferred.Build() != nil {
		t.Error("the command was sent")
	}
	deferred.Done(nil, nil)
	if command.err == nil {
		t.Error("the outbox got no error, want one that makes it resend the records")
	}
}
