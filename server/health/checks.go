package health

import (
	"fmt"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Checks describes the consistency checks of the whole cluster. Its times are in Unix seconds, or 0 for none. See
// pb.CheckStatus for the fields.
type Checks struct {
	Success        int64
	RunningSince   int64
	Step           string // of the running check
	Now            int64  // the cluster time
	Faults         uint64
	Skipped        uint64
	ShardsToRepair int
}

// proto returns nil if c is nil.
func (c *Checks) proto() *pb.CheckStatus {
	if c == nil {
		return nil
	}

	status := &pb.CheckStatus{
		SuccessTime:    c.Success,
		RunningSince:   c.RunningSince,
		Faults:         c.Faults,
		Skipped:        c.Skipped,
		ShardsToRepair: uint32(c.ShardsToRepair),
	}
	if c.Success != 0 {
		status.SuccessAgeSeconds = max(c.Now-c.Success, 0)
	}
	return status
}

func (c *Checks) problems() []Problem {
	if c.ShardsToRepair == 0 {
		return nil
	}

	message := fmt.Sprintf("%d of the shards may have edges in only one direction, so counts may be wrong and "+
		"vertex jobs wait; the repair runs by itself", c.ShardsToRepair)
	if c.Step != "" {
		message += ", and is " + c.Step
	}
	return []Problem{{Condition: NeedsRepair, Message: message}}
}
