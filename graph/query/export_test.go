package query

// These names are for the external tests, whose harness imports this package.

type SetCursor = setCursor

const MinRoundEdges = minRoundEdges

var (
	ParseSetCursor = parseSetCursor
	InWindow       = inWindow
	PeerTypeOf     = peerType
)
