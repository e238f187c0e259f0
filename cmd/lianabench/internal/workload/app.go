package workload

import "slices"

// These constants are parameters of the "app" workload.
const (
	LikesPerUser = 24 // in the initial graph
	PageSize     = 20 // notes in a feed page or a list page
)

// Note is what a feed page shows about one note.
type Note struct {
	Likes, Favorites, Views int64
	Liked                   bool // the viewer likes the note

	// Only the "example" workload has the remaining fields.
	Favorited    bool
	OwnReactions uint8 // has the bit 1<<label for each label of the viewer's reaction
	Claps        int64
	Reactions    [NumLabels]int64
}

// NoteTotals holds the numbers of a note that the "app" workload reads but never changes.
type NoteTotals struct {
	ID               uint64
	Favorites, Views int64
}

// Totals returns the favorites and views that must be loaded before the workload starts. In the
// "app" workload, the most popular tenth of the notes has both. Other workloads need none.
func (m *Mix) Totals() []NoteTotals {
	if m.Name != "app" {
		return nil
	}
	totals := make([]NoteTotals, m.Notes/10)
	for rank := range totals {
		totals[rank] = NoteTotals{m.noteIDs.ID(rank), int64(1 + rank%5), int64(1e9 / (rank + 1))}
	}
	return totals
}

// InitialNotes returns the state of every note before the workload starts, by ID.
func (m *Mix) InitialNotes() map[uint64]Note {
	byRank := make([]Note, m.Notes)
	for _, rank := range m.Graph.likes {
		byRank[rank].Likes++
	}
	for rank, t := range m.Totals() {
		byRank[rank].Favorites = t.Favorites
		byRank[rank].Views = t.Views
	}
	if m.IsExample() {
		m.addExampleCounts(byRank)
	}

	notes := make(map[uint64]Note, m.Notes)
	for rank, note := range byRank {
		notes[m.noteIDs.ID(rank)] = note
	}
	return notes
}

// InitialLikes returns the IDs of the notes that a user likes before the workload starts, oldest
// like first. The user is identified by rank.
func (m *Mix) InitialLikes(user int) (notes []uint64) {
	for _, rank := range m.Graph.Likes(user) {
		notes = append(notes, m.noteIDs.ID(int(rank)))
	}
	return notes
}

func (s *Stream) nextApp(op *Op) {
	op.Kind, op.User, op.Limit = drawKind(s.rng, s.mix.shares), s.mix.readers.Draw(s.rng), PageSize
	op.Vertex = s.userID(op.User)
	switch op.Kind {
	case Feed, FeedAndView:
		for len(op.IDs) < PageSize {
			if id := s.noteID(s.popularNote()); !slices.Contains(op.IDs, id) {
				op.IDs = append(op.IDs, id)
			}
		}
	case Like:
		op.Edge = s.edge(op.User, s.popularNote())
	case Unlike:
		op.Edge = s.edge(s.existingEdge(op.User, 0))
	case React:
		op.Edge = s.edge(op.User, s.popularNote())
		op.Label = labelOf(s.rng.Uint64())
	case AuthorTotal:
		op.Edge.Src = s.mix.authorOf(s.popularNote())
	}
}

// Sweep returns a read-only workload that fills a cache for the service m, and the number of calls in which it reads
// all notes, all users and the totals of any authors. It starts with the most popular ones.
func (m *Mix) Sweep() (sweep *Mix, calls int) {
	pages := max(m.Users, (m.Notes+PageSize-1)/PageSize)
	calls = pages
	if m.IsExample() {
		calls += m.Notes / notesPerAuthor
	}

	sweep = new(*m)
	sweep.next = func(s *Stream, op *Op) {
		i := s.count*s.callers + s.caller
		if i >= pages && i < calls {
			op.Kind, op.Edge.Src = AuthorTotal, m.authorOf(i-pages)
			return
		}

		op.Kind, op.Vertex, op.IDs = Feed, s.userID(i%m.Users), append(op.IDs, s.noteID(i*PageSize%m.Notes))
		for note := i*PageSize + 1; note < min((i+1)*PageSize, m.Notes); note++ {
			op.IDs = append(op.IDs, s.noteID(note))
		}
	}
	return sweep, calls
}

// Active returns a workload with the calls of the service m, but only for its most popular users and notes. Their
// IDs are spread among those of the others. Only m describes the initial data.
func (m *Mix) Active(users, notes int) *Mix {
	active := new(*m)
	active.Users = users
	active.Notes = notes
	active.readers = NewZipf(users, linkReadShape)
	active.popular = NewZipf(notes, notePopularity)
	return active
}

// FeedPages returns a workload with only the feed pages of "app", on the users and notes of m.
func (m *Mix) FeedPages() *Mix {
	pages := new(*m)
	pages.Name, pages.shares, pages.next = "feed pages", []share{{Feed, 100}}, (*Stream).nextApp
	return pages
}

// AppWrites returns a workload with only the likes and unlikes of "app", on the users and notes of m.
func (m *Mix) AppWrites() *Mix {
	writes := new(*m)
	writes.Name, writes.shares, writes.next = "writes", []share{{Like, 80}, {Unlike, 20}}, (*Stream).nextApp
	return writes
}
