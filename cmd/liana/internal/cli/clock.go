package cli

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/kv/clock"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// CheckClock returns an error if this machine's clock is far from the cluster time. A command must call it
// before it decides by that clock which rows have expired.
func CheckClock(ctx context.Context, admin lianav1.AdminClient) error {
	local := clock.System()
	_, sent := local()
	response, err := admin.GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return err
	}
	_, received := local()
	sample := clock.Sample{Reading: clock.Reading{Time: response.GetTime()}, Sent: sent, Received: received}
	if offset := clock.Compare(local, sample); offset.Abs() > clock.MaxCorrection {
		return fmt.Errorf("this machine's clock is %s the cluster time, and the limit is %v; correct the wrong clock",
			clock.Describe(offset), clock.MaxCorrection)
	}
	return nil
}
