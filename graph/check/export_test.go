package check

const (
	NumBuckets       = numBuckets
	SuspectBatchSize = suspectBatchSize
)
