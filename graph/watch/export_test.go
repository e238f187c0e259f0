package watch

// These names are for the external tests, whose harness imports this package.

type (
	ResumeToken   = resumeToken
	RangePosition = rangePosition
)
