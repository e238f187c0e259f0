package cluster

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/internal/backend"
)

func TestRejectOperationSaysRejectedOnce(t *testing.T) {
	err := rejectOperation(fmt.Errorf("%w: no spare node", catalog.ErrRejected))
	if err.Error() != "operation rejected: no spare node" || !errors.Is(err, catalog.ErrRejected) ||
		!errors.Is(err, backend.ErrOperationRejected) {
		t.Errorf("got %q, want one prefix and both causes", err)
	}
}
