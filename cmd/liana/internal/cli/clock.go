package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv/clock"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// ErrWrongClock means that either this machine or the cluster has the wrong time.
var ErrWrongClock = errors.New("a clock is wrong")

// CheckClock returns ErrWrongClock if this machine's clock is far from the cluster time. A command must call it
// before it decides by that clock which rows have expired.
func CheckClock(ctx context.Context, admin lianav1.AdminClient) error {
	local := clock.System()
	_, sent := local()
	response, err := admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}
	_, received := local()
	sample := clock.Sample{Time: response.GetTime(), Sent: sent, Received: received}
	if offset := clock.Compare(local, sample); offset.Abs() > clock.MaxCorrection {
		return fmt.Errorf("%w: this machine's clock is %s the cluster time, and the limit is %v; synchronize both",
			ErrWrongClock, clock.Describe(offset), clock.MaxCorrection)
	}
	return nil
}
