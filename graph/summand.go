package graph

import "fmt"

// MaxSummand limits the magnitude of the total and of each period of a metric that a derived counter sums. The shard
// that accepts a write does not know the sums, so it could not otherwise keep them from wrapping around. A sum can
// include over 900,000 vertices that are all at the limit.
const MaxSummand = 10_000_000_000_000

// ErrSummandTooLarge is the ErrOverflow of a write that would exceed MaxSummand.
var ErrSummandTooLarge = fmt.Errorf("a metric that a derived counter sums must stay between %d and %d, "+
	"so count it in a larger unit: %w", int64(-MaxSummand), int64(MaxSummand), ErrOverflow)
