package workload

// Edge is a like from user Src to note Dst. Time is in Unix microseconds, and 0 means the current
// time.
type Edge struct {
	Src, Dst uint64
	Time     int64
}

// Kind identifies the type of an operation.
type Kind uint8

// These are the operation kinds. Each one's comment names the fields of Op that it uses.
const (
	Add         Kind = iota // operates on Op.Edge
	Delete                  // operates on Op.Edge
	Has                     // checks which notes in Op.IDs the user Op.Vertex likes
	Count                   // counts the likes of each vertex in Op.IDs; Op.In sets the direction
	ListNewest              // reads the first page of the list that Op.Vertex and Op.In select
	ListOlder               // is like ListNewest, but reads a later page
	Feed                    // reads what the user Op.Vertex sees of the notes in Op.IDs
	OwnLikes                // reads the newest Op.Limit likes of the user Op.Vertex in that user's session
	Like                    // adds Op.Edge in the user's session, and returns the note's count
	Unlike                  // deletes Op.Edge in the same way
	FeedAndView             // is a Feed, followed by a second call that counts a view of the first note
	React                   // toggles Op.Label on the reaction Op.Edge in the user's session
	AuthorTotal             // reads the likes that the notes of the user Op.Edge.Src have received
	Ranking                 // reads the notes with the most likes in the last 24 hours
	Increment               // adds 1 to the counter Op.Edge.Dst
	NumKinds
)

func (k Kind) String() string {
	return [...]string{
		"add", "delete", "has", "count", "list newest", "list older", "feed page", "list page", "like",
		"unlike", "page and view", "reaction", "author total", "ranking", "increment",
	}[k]
}

// Op is one operation. Stream.Next reuses the IDs slice.
type Op struct {
	Kind   Kind
	Edge   Edge
	Vertex uint64
	In     bool // true for a note's likers, false for a user's likes
	IDs    []uint64
	Skip   int
	Limit  int
	User   int // in the "app" and "example" workloads, the rank of the user Vertex
	Label  Label
}

// Units returns the number of items in a Has or Count operation, and 1 for other operations.
func (o *Op) Units() int {
	if o.Kind == Has || o.Kind == Count {
		return len(o.IDs)
	}
	return 1
}

// Clock generates increasing microsecond timestamps that span a fixed year.
type Clock struct {
	now, step int64
}

// yearEnd is 2025-01-01 UTC in microseconds.
const yearEnd = 1_735_689_600_000_000

// NewClock returns a clock that spreads n timestamps over the year.
func NewClock(n int) *Clock {
	const year = 365 * 24 * 3600 * 1_000_000
	step := int64(year / max(n, 1))
	return &Clock{now: yearEnd - step*int64(n), step: max(step, 1)}
}

// Next returns the next timestamp. It adds jitter, because evenly spaced times would compress
// unrealistically well.
func (c *Clock) Next() int64 {
	c.now += c.step
	return c.now - int64(uint64(c.now)*0x9e3779b97f4a7c15>>33)%c.step
}
