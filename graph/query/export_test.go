package query

// These names are exported for the tests, which are in an external package because storetest imports this one.

type SetCursor = setCursor

const MinRoundEdges = minRoundEdges

var (
	ParseSetCursor = parseSetCursor
	InWindow       = inWindow
)
