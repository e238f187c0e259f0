package health

import pb "github.com/lianadb/liana/proto/liana/v1"

// Checks describes the consistency checks of the whole cluster. Its times are in Unix seconds, or 0 for none. See
// pb.CheckStatus for the fields.
type Checks struct {
	Success          int64
	RunningSince     int64
	Now              int64 // the cluster time
	Faults           uint64
	Skipped          uint64
	UnverifiedShards int
}

// proto returns nil if c is nil.
func (c *Checks) proto() *pb.CheckStatus {
	if c == nil {
		return nil
	}

	status := &pb.CheckStatus{
		SuccessTime:      c.Success,
		RunningSince:     c.RunningSince,
		Faults:           c.Faults,
		Skipped:          c.Skipped,
		UnverifiedShards: uint32(c.UnverifiedShards),
	}
	if c.Success != 0 {
		status.SuccessAgeSeconds = max(c.Now-c.Success, 0)
	}
	return status
}
