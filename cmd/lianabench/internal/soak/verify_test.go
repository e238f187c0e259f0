package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

var (
	added        = write{liked: true, changed: true}
	deleted      = write{changed: true}
	alreadyThere = write{liked: true}
	maybeAdded   = write{liked: true, uncertain: true}
	maybeDeleted = write{uncertain: true}

	rejected = write{liked: true, rejected: true}
)

// at returns w as a write in the given phase of its user.
func (w write) at(p phase) write {
	w.phase = p
	w.racing = p.hasJob()
	return w
}

// checkError checks that err contains want, or is nil if want is empty.
func checkError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if err == nil {
		if want != "" {
			t.Errorf("%s: got no error, want %q", name, want)
		}
		return
	}
	if want == "" || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %q, want %q", name, err, want)
	}
}

func TestHistoryExplainsFinalState(t *testing.T) {
	for _, c := range []struct {
		name            string
		writes          []write
		present, absent bool // the final states that are allowed
	}{
		{"like", []write{added, alreadyThere}, true, false},
		{"unlike", []write{added, deleted}, false, true},
		{"lost like that is repeated", []write{added, added}, false, false},
		{"like from nowhere", []write{alreadyThere}, false, false},
		{"uncertain like", []write{maybeAdded}, true, true},
		{"uncertain like cannot delete", []write{added, maybeAdded}, true, false},
		{"uncertain unlike may apply late", []write{maybeDeleted, added}, true, true},
		{"uncertain unlike applies only once", []write{added, maybeDeleted, added}, true, false},
		{"like of a hidden user is rejected", []write{rejected.at(2)}, false, true},
		{"like of a hidden user is accepted", []write{added.at(2)}, false, false},
		{"like of an unhidden user is rejected", []write{rejected.at(4)}, false, false},
		{"hidden like is lost", []write{added, rejected.at(2)}, false, false},
		{"hidden like is deleted", []write{added, deleted.at(2)}, false, true},
		{"likes overlap jobs", []write{rejected.at(1), added.at(3)}, true, false},
	} {
		h := &history{writes: c.writes}
		for final, want := range map[bool]bool{true: c.present, false: c.absent} {
			if got := h.explains(false, final); got != want {
				t.Errorf("%s: explains(false, %t) = %t, want %t", c.name, final, got, want)
			}
		}
	}
}

func TestEventsFollowJobs(t *testing.T) {
	const add, del = true, false
	for _, c := range []struct {
		name   string
		writes []write // of an edge that exists at first
		end    phase
		events []bool
		want   bool
	}{
		{"hidden", nil, 2, []bool{del}, true},
		{"hide is not published", nil, 2, nil, false},
		{"unhidden", nil, 4, []bool{del, add}, true},
		{"both jobs are not published", nil, 4, nil, false},
		{"deleted before the jobs", []write{deleted}, 4, []bool{del}, true},
		{"deleted while hidden", []write{deleted.at(2), added.at(4)}, 6, []bool{del, add, del}, true},
		{"deleted edge returns", []write{deleted.at(2)}, 4, []bool{del, add}, false},
		{"deleted before the job reached it", []write{deleted.at(3)}, 4, []bool{del}, true},
		{"deleted after the job reached it", []write{deleted.at(3)}, 4, []bool{del, add, del}, true},
		{"delete during a job is lost", []write{deleted.at(3)}, 4, []bool{del, add}, false},
		{"event during a job is repeated", []write{deleted.at(1)}, 4, []bool{del, del}, false},
	} {
		h := &history{writes: c.writes}
		if got := h.matchesEvents(true, c.end, c.events); got != c.want {
			t.Errorf("%s: matchesEvents = %t, want %t", c.name, got, c.want)
		}
	}
}

// memoryStore keeps both directions and the counts separately, so that a test can damage each of them.
type memoryStore struct {
	target.Session
	forward  map[workload.Edge]bool
	likers   map[uint64][]uint64
	notes    map[uint64]workload.Note
	given    map[uint64]int64
	writeErr error // returned after a write has been applied
}

func newMemoryStore(mix *workload.Mix) *memoryStore {
	s := &memoryStore{
		forward: map[workload.Edge]bool{}, likers: map[uint64][]uint64{}, notes: map[uint64]workload.Note{},
		given: map[uint64]int64{},
	}
	for _, t := range mix.Totals() {
		s.notes[t.ID] = workload.Note{Favorites: t.Favorites, Views: t.Views}
	}
	_ = mix.Graph.Load(mix.IDs, func(e workload.Edge) error {
		s.set(workload.Edge{Src: e.Src, Dst: e.Dst}, true)
		return nil
	})
	return s
}

func (s *memoryStore) set(e workload.Edge, liked bool) (changed bool) {
	if s.forward[e] == liked {
		return false
	}
	s.forward[e] = liked
	if liked {
		s.likers[e.Dst] = append(s.likers[e.Dst], e.Src)
		s.given[e.Src]++
	} else {
		s.deleteInverse(e)
		s.given[e.Src]--
	}
	note := s.notes[e.Dst]
	note.Likes = int64(len(s.likers[e.Dst]))
	s.notes[e.Dst] = note
	return true
}

func (s *memoryStore) deleteInverse(e workload.Edge) {
	s.likers[e.Dst] = slices.DeleteFunc(s.likers[e.Dst], func(user uint64) bool { return user == e.Src })
}

func (s *memoryStore) SetLike(_ context.Context, e workload.Edge, liked bool) (bool, int64, error) {
	return s.set(e, liked), 0, s.writeErr
}

func (s *memoryStore) HasLikes(_ context.Context, edges []workload.Edge) ([]bool, error) {
	return lookUp(s.forward, edges), nil
}

func (s *memoryStore) Likers(_ context.Context, note uint64) ([]uint64, error) {
	return slices.Clone(s.likers[note]), nil
}

func (s *memoryStore) Notes(_ context.Context, ids []uint64) ([]workload.Note, error) {
	return lookUp(s.notes, ids), nil
}

func (s *memoryStore) LikesGiven(_ context.Context, users []uint64) ([]int64, error) {
	return lookUp(s.given, users), nil
}

func lookUp[K comparable, V any](m map[K]V, keys []K) (values []V) {
	for _, key := range keys {
		values = append(values, m[key])
	}
	return values
}

func TestVerifyStoreFindsLostWrites(t *testing.T) {
	mix, err := workload.NewMix("app", 1, 10, 1000, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}
	user := mix.IDs.Space(mix.Users).ID(3)
	like := workload.Edge{Src: user, Dst: mix.IDs.Space(mix.Notes).ID(999)}
	unlike := workload.Edge{Src: user, Dst: mix.InitialLikes(3)[0]}
	uncertain := workload.Edge{Src: user, Dst: mix.IDs.Space(mix.Notes).ID(998)}
	for _, c := range []struct {
		name   string
		damage func(*memoryStore)
		want   string
	}{
		{"intact", func(*memoryStore) {}, ""},
		{"lost like", func(s *memoryStore) { s.set(like, false) }, "forward edge"},
		{"lost unlike", func(s *memoryStore) { s.set(unlike, true) }, "forward edge"},
		{"lost inverse edge", func(s *memoryStore) { s.deleteInverse(like) }, "inverse edge"},
		{"extra liker", func(s *memoryStore) { s.likers[like.Dst] = append(s.likers[like.Dst], 77) }, "likers"},
		{"lost count of a note", func(s *memoryStore) { delete(s.notes, like.Dst) }, "counts of note"},
		{"lost count of a user", func(s *memoryStore) { s.given[user]-- }, "count of user"},
		{"uncertain like not applied", func(s *memoryStore) { s.set(uncertain, false) }, ""},
		{"uncertain like half applied", func(s *memoryStore) { s.deleteInverse(uncertain) }, "inverse edge"},
	} {
		s := newMemoryStore(mix)
		session := recordingSession{s, newLedger()}
		_, _, _ = session.SetLike(t.Context(), like, true)
		_, _, _ = session.SetLike(t.Context(), unlike, false)
		s.writeErr = errors.New("the response is lost")
		_, _, _ = session.SetLike(t.Context(), uncertain, true)
		c.damage(s)
		checkError(t, c.name, verifyStore(t.Context(), s, mix, session.ledger), c.want)
	}
}

func TestOnlyLaterWritesMayBeLost(t *testing.T) {
	mix, err := workload.NewMix("app", 1, 10, 1000, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}
	user := mix.IDs.Space(mix.Users).ID(3)
	early := workload.Edge{Src: user, Dst: mix.IDs.Space(mix.Notes).ID(999)}
	late := workload.Edge{Src: user, Dst: mix.IDs.Space(mix.Notes).ID(998)}

	for _, c := range []struct {
		name   string
		damage func(*memoryStore)
		want   string
	}{
		{"nothing is lost", func(*memoryStore) {}, ""},
		{"late like is lost", func(s *memoryStore) { s.set(late, false) }, ""},
		{"late like is not repaired", func(s *memoryStore) { s.deleteInverse(late) }, "inverse edge"},
		{"early like is lost", func(s *memoryStore) { s.set(early, false) }, "forward edge"},
	} {
		s := newMemoryStore(mix)
		l := newLedger()
		for i, e := range []workload.Edge{early, late} {
			s.set(e, true)
			l.history(e).writes = []write{{liked: true, changed: true, end: time.Unix(int64(i), 0)}}
		}

		l.allowLossAfter(time.Unix(0, 0))
		c.damage(s)
		checkError(t, c.name, verifyStore(t.Context(), s, mix, l), c.want)
	}
}

func TestVerifyStoreAccountsForHiddenUsers(t *testing.T) {
	mix, err := workload.NewMix("app", 1, 10, 1000, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}
	user := mix.IDs.Space(mix.Users).ID(3)
	notes := mix.InitialLikes(3)

	for _, c := range []struct {
		name      string
		end       phase
		invisible []uint64
		want      string
	}{
		{"hidden", 2, notes, ""},
		{"partly hidden", 2, notes[1:], "forward edge"},
		{"unhidden", 4, nil, ""},
		{"partly unhidden", 4, notes[:1], "forward edge"},
	} {
		l := newLedger()
		l.follow(user, notes)
		l.phases[user] = c.end
		s := newMemoryStore(mix)
		for _, note := range c.invisible {
			s.set(workload.Edge{Src: user, Dst: note}, false)
		}
		checkError(t, c.name, verifyStore(t.Context(), s, mix, l), c.want)
	}
}

func TestConsumerFindsLostChanges(t *testing.T) {
	event := func(id int, kind string, note int) string {
		return fmt.Sprintf(`{"id": "%d", "kind": %q, "slot": 5, "src": "user:1", "dst": "note:%d"}`, id, kind, note)
	}
	gap := `{"id": "0", "kind": "GAP"}`
	add := event(1, "EDGE_ADDED", 7)
	del := event(2, "EDGE_DELETED", 7)
	l := newLedger()
	l.history(workload.Edge{Src: 1, Dst: 7}).writes = []write{added, alreadyThere, deleted}
	l.history(workload.Edge{Src: 1, Dst: 8}).writes = []write{maybeAdded}
	for _, c := range []struct {
		name   string
		events []string
		want   string
	}{
		{"complete", []string{gap, add, del}, ""},
		{"duplicates", []string{add, del, add, del}, ""},
		{"uncertain write applied", []string{add, del, event(3, "EDGE_ADDED", 8)}, ""},
		{"lost change", []string{add}, "note 7"},
		{"lost changes that cancel out", nil, "note 7"},
		{"out of order", []string{del, add}, "note 7"},
		{"applied twice", []string{add, del, event(3, "EDGE_ADDED", 7)}, "note 7"},
		{"never written", []string{add, del, event(3, "EDGE_ADDED", 9)}, "no write"},
		{"gap during the run", []string{add, gap, del}, "GAP"},
	} {
		consumer := newConsumer()
		for _, e := range c.events {
			if err := consumer.consume(0, []byte(e)); err != nil {
				t.Fatal(err)
			}
		}
		checkError(t, c.name, consumer.verify(l, nil), c.want)
	}
}

func TestVerifyRecoverableFindsGaps(t *testing.T) {
	backup := func(verified bool, from, to int64) string {
		return fmt.Sprintf(`{"verified": %t, "recoverable_from": %q, "recoverable_to": %q}`,
			verified, time.Unix(from, 0).Format(time.RFC3339), time.Unix(to, 0).Format(time.RFC3339))
	}
	const failure = "no verified backup"
	for list, want := range map[string]string{
		backup(true, 5, 25):                              "",
		backup(false, 5, 25):                             failure,
		`{"verified": true}`:                             failure,
		backup(true, 5, 14) + "," + backup(true, 15, 25): failure,
	} {
		checkError(t, list, verifyRecoverable("["+list+"]", time.Unix(10, 0), time.Unix(20, 0)), want)
	}
}
