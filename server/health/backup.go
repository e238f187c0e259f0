package health

import (
	"fmt"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// maxRecoveryLag is the age by which every change of a healthy cluster with backups can be restored.
const maxRecoveryLag = time.Minute

// Backups holds the last report of the backup service. Its times are in Unix seconds.
type Backups struct {
	// Start and End delimit the recoverable range. Start is 0 if the service cannot confirm the range.
	Start, End int64
	Problem    string
	// Now is the cluster time.
	Now int64
}

// configured reports whether the cluster expects a backup service.
func (b Backups) configured() bool { return b.End != 0 || b.Problem != "" }

func (b Backups) problems() []Problem {
	if b.Problem != "" {
		message := formatMessage(nil, "the backup service last reported: "+b.Problem)
		return []Problem{{Condition: BackupFailing, Message: message}}
	}
	lag := time.Duration(b.Now-b.End) * time.Second
	if !b.configured() || lag <= maxRecoveryLag {
		return nil
	}
	message := fmt.Sprintf("the last %v cannot be restored; check that `liana backup run` is running, "+
		"or run `liana backup retire` if you no longer want backups", lag)
	return []Problem{{Condition: BackupFailing, Message: message}}
}

func (b Backups) proto() *pb.RecoverableRange {
	switch {
	case !b.configured():
		return nil
	case b.Start == 0:
		return &pb.RecoverableRange{}
	}
	return &pb.RecoverableRange{StartTime: b.Start, EndTime: b.End}
}
