package query

// These names are exported for the tests, which are in an external package because storetest imports this one.

const MinRoundEdges = minRoundEdges

var (
	EncodeSetCursor = encodeSetCursor
	ParseSetCursor  = parseSetCursor
	InWindow        = inWindow
)
