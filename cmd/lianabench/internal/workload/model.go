package workload

// Change is an acknowledged write that changed the data.
type Change struct {
	Edge
	User  int  // rank of Src
	Kind  Kind // Like, Unlike, React or FeedAndView
	Label Label
}

// Model holds the expected data of the "app" or "example" workload. Its final state does not depend on the order
// of the changes, because concurrent callers do not know that order.
type Model struct {
	mix   *Mix
	notes map[uint64]Note
	users map[int]relations // by rank; a user is added on first use
}

// relations holds the edges of one user, by note ID.
type relations map[uint64]*relation

// relation describes the edges from one user to one note.
type relation struct {
	likes     int  // additions minus deletions
	recent    bool // the like was added during the run, so it is in the ranking's window
	favorited bool
	reactions uint8 // as in Note.OwnReactions
}

func (r relations) to(note uint64) *relation {
	if r[note] == nil {
		r[note] = &relation{}
	}
	return r[note]
}

// NewModel returns a model of the initial data of m.
func NewModel(m *Mix) *Model {
	return &Model{mix: m, notes: m.InitialNotes(), users: map[int]relations{}}
}

func (m *Model) user(rank int) relations {
	if r, ok := m.users[rank]; ok {
		return r
	}

	r := relations{}
	m.users[rank] = r
	for _, note := range m.mix.InitialLikes(rank) {
		r.to(note).likes = 1
	}
	if !m.mix.IsExample() {
		return r
	}

	for _, note := range m.mix.favorites.Likes(rank) {
		r.to(m.mix.noteIDs.ID(int(note))).favorited = true
	}
	for _, note := range m.mix.reactions.Likes(rank) {
		e := Edge{Src: m.mix.userIDs.ID(rank), Dst: m.mix.noteIDs.ID(int(note))}
		r.to(e.Dst).reactions = 1 << InitialLabel(e)
	}
	return r
}

// Apply records a change.
func (m *Model) Apply(c Change) {
	note := m.notes[c.Dst]
	switch c.Kind {
	case FeedAndView:
		note.Views++

	case Like:
		r := m.user(c.User).to(c.Dst)
		r.likes++
		r.recent = true
		note.Likes++

	case Unlike:
		m.user(c.User).to(c.Dst).likes--
		note.Likes--

	case React:
		r := m.user(c.User).to(c.Dst)
		r.reactions ^= 1 << c.Label
		if r.reactions&(1<<c.Label) != 0 {
			note.Reactions[c.Label]++
		} else {
			note.Reactions[c.Label]--
		}
	}
	m.notes[c.Dst] = note
}

// Note returns what the user with the given rank sees of a note.
func (m *Model) Note(user int, id uint64) Note {
	note := m.notes[id]
	if r := m.user(user)[id]; r != nil {
		note.Liked = r.likes == 1
		note.Favorited = r.favorited
		note.OwnReactions = r.reactions
	}
	return note
}

// LikesGiven returns the number of notes that the user with the given rank likes.
func (m *Model) LikesGiven(user int) (n int) {
	for _, r := range m.user(user) {
		if r.likes != 0 {
			n++
		}
	}
	return n
}

// AuthorTotals returns the likes that the notes of each author have received, by user ID.
func (m *Model) AuthorTotals() map[uint64]int64 {
	return m.sumByAuthor(func(n Note) int64 { return n.Likes })
}

// AuthorViews is like AuthorTotals for views.
func (m *Model) AuthorViews() map[uint64]int64 {
	return m.sumByAuthor(func(n Note) int64 { return n.Views })
}

func (m *Model) sumByAuthor(count func(Note) int64) map[uint64]int64 {
	sums := map[uint64]int64{}
	for rank := range m.mix.Notes {
		sums[m.mix.authorOf(rank)] += count(m.notes[m.mix.noteIDs.ID(rank)])
	}
	return sums
}

// Views returns the views of the notes that have any, by note ID.
func (m *Model) Views() map[uint64]int64 {
	views := map[uint64]int64{}
	for id, note := range m.notes {
		if note.Views > 0 {
			views[id] = note.Views
		}
	}
	return views
}

// RecentLikes returns the likes in the ranking's window, by note ID. All initial likes are older.
func (m *Model) RecentLikes() map[uint64]int64 {
	counts := map[uint64]int64{}
	for _, user := range m.users {
		for note, r := range user {
			if r.recent && r.likes == 1 {
				counts[note]++
			}
		}
	}
	return counts
}
