// Package batching has the rules for writes of unrelated callers that share one call of the backend. No caller may
// fail because of another one, so a write for which a function of this package is true must be repeated alone.
package batching

import (
	"context"
	"errors"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
)

// MayConcernOneWrite reports whether err, the error of a whole batch, means that nothing was changed and
// that a write may succeed without the others. For example, a full disk still accepts deletes.
func MayConcernOneWrite(err error) bool {
	return !graph.IsOutcomeUnknown(err) && !graph.CanRetryWrite(err) &&
		!errors.Is(err, admission.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded)
}

// MayConcernAnotherWrite reports whether err, the error in the result of one write, is a failed validation. That is
// reported for all writes that were sent to one node if any of them is invalid. err may be nil.
func MayConcernAnotherWrite(err error) bool {
	_, ok := errors.AsType[*graph.InvalidError](err)
	return ok
}
