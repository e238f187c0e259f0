package workload

import (
	"fmt"
	"math"
	"math/rand/v2"
)

// share is the percentage of a workload's operations that are of one kind.
type share struct {
	kind    Kind
	percent float64
}

// Mix describes a workload. Use NewMix to create one.
type Mix struct {
	Name  string
	Users int
	Notes int
	IDs   IDs
	Seed  uint64
	// Graph, if non-nil, must be loaded before the workload starts.
	Graph *Graph

	// Only the "example" workload has these edges.
	reactions *Graph
	favorites *Graph

	userIDs Space
	noteIDs Space
	shares  []share
	next    func(s *Stream, op *Op)
	readers *Zipf
	writers *Zipf
	popular *Zipf
	batch   *CDF
}

// Names returns the workload names that NewMix accepts.
func Names() []string {
	return []string{"example", "app", "write", "batch", "churn", "likers", "hot", "has", "count", "feed", "counters"}
}

// In the "has" and "count" workloads, each user has hasDegree likes and each request looks up
// hasBatch notes.
const (
	hasDegree = 128
	hasBatch  = 100
)

// NewMix returns the named mix and generates its initial graph, if it needs one.
//
//	example    the calls of the Spring example, which adds views, reactions, authors and a ranking to app
//	app        the calls of a simple like service, on a graph with LikesPerUser likes per user
//	write      adds likes from uniformly chosen users to Zipf(0.99)-distributed notes
//	batch      the same, for callers that combine the likes into batches
//	churn      the same in sessions and with counts; every sixth call undoes an earlier like
//	likers     the same as write, but every other call reads the newest likers of a popular note
//	hot        adds to one note, each from a new user
//	has        100 lookups for a user with 128 likes; half of the edges exist
//	count      like counts of 100 notes, chosen by Zipf 0.99
//	feed       a synthetic read-heavy mix on a LinkBench graph
//	counters   increments of uniformly chosen keys; there are as many keys as notes
func NewMix(name string, seed uint64, users, notes int, ids IDs) (*Mix, error) {
	if users < 1 || notes < 100 || users > math.MaxInt32 || notes > math.MaxInt32 {
		return nil, fmt.Errorf("workload mix %s: got %d users and %d notes; want at least 1 user and 100 notes, "+
			"and fewer than 2^31 of each", name, users, notes)
	}

	m := &Mix{
		Name:    name,
		Users:   users,
		Notes:   notes,
		IDs:     ids,
		Seed:    seed,
		userIDs: ids.Space(users),
		noteIDs: ids.Space(notes),
		popular: NewZipf(notes, notePopularity),
		readers: NewZipf(users, linkReadShape),
		writers: NewZipf(users, linkWriteShape),
	}

	switch name {
	case "example":
		m.setExample()
	case "app":
		m.Graph, m.shares = NewUniformGraph(seed, users, notes, LikesPerUser), appShares()
		m.next = (*Stream).nextApp
	case "churn":
		m.next = (*Stream).nextChurn
	case "likers":
		m.next = (*Stream).nextLikers
	case "write", "batch":
		m.next = (*Stream).nextWrite
	case "counters":
		m.next = (*Stream).nextIncrement
	case "hot":
		m.next = (*Stream).nextHot
	case "has":
		m.Graph = NewUniformGraph(seed, users, notes, hasDegree)
		m.next = (*Stream).nextHas
	case "count":
		m.Graph = NewUniformGraph(seed, users, notes, hasDegree)
		m.next = (*Stream).nextCount
	case "feed":
		m.Graph = NewLinkBenchGraph(seed, users, notes)
		m.shares = feedShares()
		m.batch = GeometricCDF(feedBatch())
		m.next = (*Stream).nextFeed
	default:
		return nil, fmt.Errorf("unknown mix %q (allowed: %v)", name, Names())
	}
	return m, nil
}

// Stream generates the operations of one benchmark client. It is not safe for concurrent use.
type Stream struct {
	mix     *Mix
	rng     *rand.Rand
	caller  int
	callers int
	count   int
	liked   []Edge // likes that the "churn" workload has not undone, oldest first
}

// Stream returns the deterministic operation stream of one benchmark client. caller is the client's
// index in [0, callers). Changing salt gives different operations with the same distribution, so
// that a second run against the same server does not repeat the first.
func (m *Mix) Stream(caller, callers int, salt uint64) *Stream {
	rng := rand.New(rand.NewPCG(m.Seed+salt*0x9e3779b9, uint64(caller)))
	return &Stream{mix: m, rng: rng, caller: caller, callers: callers, count: int(salt) << 24}
}

// Next fills op with the next operation.
func (s *Stream) Next(op *Op) {
	ids := op.IDs[:0]
	*op = Op{IDs: ids}
	s.mix.next(s, op)
	s.count++
}

func (s *Stream) nextWrite(op *Op) {
	op.Kind = Add
	op.Edge = s.edge(s.rng.IntN(s.mix.Users), s.popularNote())
}

func (s *Stream) nextChurn(op *Op) {
	if s.count%6 == 5 && len(s.liked) > 0 {
		op.Kind = Unlike
		op.Edge = s.liked[0]
		s.liked = s.liked[1:]
		return
	}
	s.nextWrite(op)
	op.Kind = Like
	s.liked = append(s.liked, op.Edge)
}

func (s *Stream) nextLikers(op *Op) {
	if s.count%2 == 0 {
		s.nextWrite(op)
		return
	}
	op.Kind = ListNewest
	op.In = true
	op.Limit = PageSize
	op.Vertex = s.noteID(s.popularNote())
}

// Writes returns n likes of the "write" workload on the users and notes of m. See Stream for salt.
func (m *Mix) Writes(n int, salt uint64) Source {
	return func(emit func(Edge) error) error {
		var op Op
		s := m.Stream(0, 1, salt)
		return Repeat(n, func(int) Edge {
			s.nextWrite(&op)
			return op.Edge
		})(emit)
	}
}

// Likes is the Source of the initial likes. If the mix does not need its graph, Likes generates one with
// LikesPerUser likes per user.
func (m *Mix) Likes(emit func(Edge) error) error {
	if m.Graph == nil {
		return m.StreamLikes(make([]uint32, m.Notes))(emit)
	}
	return m.Graph.Load(m.IDs, emit)
}

// nextHot generates a like of one fixed note. Each like comes from a different user, so none is a
// duplicate. It uses the second most popular note, because the "write" workload already writes
// heavily to the most popular one.
func (s *Stream) nextHot(op *Op) {
	op.Kind = Add
	op.Edge = s.edge(s.count*s.callers+s.caller, 1)
}

func (s *Stream) nextIncrement(op *Op) {
	op.Kind = Increment
	op.Edge.Dst = uint64(s.uniformNote())
}

func (s *Stream) nextHas(op *Op) {
	user := s.mix.readers.Draw(s.rng)
	s.fillHas(op, user, hasBatch, s.uniformNote)
}

func (s *Stream) nextCount(op *Op) {
	op.Kind = Count
	op.In = true
	for range hasBatch {
		op.IDs = append(op.IDs, s.noteID(s.popularNote()))
	}
}

func (s *Stream) nextFeed(op *Op) {
	op.Kind = drawKind(s.rng, s.mix.shares)
	reader := s.mix.readers.Draw(s.rng)

	switch op.Kind {
	case Has:
		s.fillHas(op, reader, s.mix.batch.Draw(s.rng), s.popularNote)
	case Count:
		op.In = true
		for range s.mix.batch.Draw(s.rng) {
			op.IDs = append(op.IDs, s.noteID(s.popularNote()))
		}
	case Add:
		s.fillWrite(op, addExists)
	case Delete:
		s.fillWrite(op, deleteExists)
	default:
		// Half of the list requests read a note's likers, and half read a user's likes.
		op.Limit = 20
		if op.In = s.rng.IntN(2) == 0; op.In {
			op.Vertex = s.noteID(s.popularNote())
		} else {
			op.Vertex = s.userID(reader)
		}
		if op.Kind == ListOlder {
			op.Skip = op.Limit * (1 + s.rng.IntN(10))
		}
	}
}

func drawKind(rng *rand.Rand, shares []share) Kind {
	x := rng.Float64() * 100
	for _, sh := range shares {
		if x -= sh.percent; x < 0 {
			return sh.kind
		}
	}
	return shares[0].kind
}

// fillWrite sets the edge that op writes. The exists argument is the probability of choosing an
// edge of the initial graph instead of a random user and note.
func (s *Stream) fillWrite(op *Op, exists float64) {
	user := s.mix.writers.Draw(s.rng)
	note := s.popularNote()
	if s.rng.Float64() < exists {
		user, note = s.existingEdge(user, note)
	}
	op.Edge = s.edge(user, note)
}

// existingEdge returns a random edge of user, or of the next user that has edges.
func (s *Stream) existingEdge(user, note int) (int, int) {
	g := s.mix.Graph
	for range g.Users() {
		if likes := g.Likes(user); len(likes) > 0 {
			return user, int(likes[s.rng.IntN(len(likes))])
		}
		user = (user + 1) % g.Users()
	}
	return user, note
}

// fillHas makes op a batch query that checks which notes the user likes. size is the number of
// notes. With probability getExists, each note is picked from the user's existing likes. Otherwise,
// it is picked by calling other.
func (s *Stream) fillHas(op *Op, user, size int, other func() int) {
	op.Kind, op.Vertex = Has, s.userID(user)
	likes := s.mix.Graph.Likes(user)
	for range size {
		note := 0
		if len(likes) > 0 && s.rng.Float64() < getExists {
			note = int(likes[s.rng.IntN(len(likes))])
		} else {
			note = other()
		}
		op.IDs = append(op.IDs, s.noteID(note))
	}
}

func (s *Stream) uniformNote() int { return s.rng.IntN(s.mix.Notes) }
func (s *Stream) popularNote() int { return s.mix.popular.Draw(s.rng) }

func (s *Stream) userID(rank int) uint64 { return s.mix.userIDs.ID(rank) }
func (s *Stream) noteID(rank int) uint64 { return s.mix.noteIDs.ID(rank) }

func (s *Stream) edge(user, note int) Edge {
	return Edge{Src: s.userID(user), Dst: s.noteID(note)}
}
