package edgelist

import "fmt"

// Options limit the size of pages. They may change between runs: a page that exceeds a lowered
// limit is split when it is next modified.
type Options struct {
	// SplitEntries is the maximum number of edges that a page holds before it is split. The default is 512.
	SplitEntries int
	// MaxPageBytes limits the worst-case encoded size of a page, including properties. Default 16
	// KiB.
	MaxPageBytes int
	// MaxDeltas is the number of changes that are stored as merge operands before a page is
	// rewritten. Default 128.
	MaxDeltas int
	// MaxChildren is the maximum number of children of a branch page. Default 256.
	MaxChildren int
}

// Upper limits for Options.
const (
	maxSplitEntries = 1 << 15
	maxPageBytes    = 1 << 20
)

// DefaultOptions returns the default options. Run BenchmarkThresholds to compare them with other values.
func DefaultOptions() Options {
	return Options{SplitEntries: 512, MaxPageBytes: 16 << 10, MaxDeltas: 128, MaxChildren: 256}
}

// EdgesPerPage returns about how many edges fill a leaf if each has propBytes bytes of properties.
func (o Options) EdgesPerPage(propBytes int) int {
	return min(o.SplitEntries, o.MaxPageBytes/(leafRowBytes+propsRowBytes+propBytes))
}

// Validate returns an error for the first invalid option.
func (o Options) Validate() error {
	switch {
	case o.SplitEntries < 4 || o.SplitEntries > maxSplitEntries:
		return fmt.Errorf("edgelist: SplitEntries %d: must be 4 to %d", o.SplitEntries, maxSplitEntries)
	case o.MaxChildren < 4 || o.MaxChildren > maxSplitEntries:
		return fmt.Errorf("edgelist: MaxChildren %d: must be 4 to %d", o.MaxChildren, maxSplitEntries)
	case o.MaxDeltas < 1 || o.MaxDeltas > maxSplitEntries:
		return fmt.Errorf("edgelist: MaxDeltas %d: must be 1 to %d", o.MaxDeltas, maxSplitEntries)
	case o.MaxPageBytes < 4*(MaxProps+leafRowBytes+propsRowBytes+pageOverhead) || o.MaxPageBytes > maxPageBytes:
		// A page must hold four maximum-size edges so that it can always be split.
		return fmt.Errorf("edgelist: MaxPageBytes %d: must be %d to %d",
			o.MaxPageBytes, 4*(MaxProps+leafRowBytes+propsRowBytes+pageOverhead), maxPageBytes)
	case o.MaxChildren*branchRowBytes+pageOverhead > o.MaxPageBytes:
		return fmt.Errorf("edgelist: MaxChildren %d: a full branch could exceed MaxPageBytes %d",
			o.MaxChildren, o.MaxPageBytes)
	case o.SplitEntries*leafRowBytes+pageOverhead > o.MaxPageBytes:
		return fmt.Errorf("edgelist: SplitEntries %d: a full leaf could exceed MaxPageBytes %d",
			o.SplitEntries, o.MaxPageBytes)
	}
	return nil
}
