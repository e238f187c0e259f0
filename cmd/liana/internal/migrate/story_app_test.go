package migrate_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// writeMode is one of the modes in docs/migration.md.
type writeMode int

const (
	tableMode writeMode = iota
	copyMode
	bothMode
	lianaMode
)

// storyEdge identifies a like or a vote.
type storyEdge struct {
	edgeType   string
	user, note int
}

// storyRow is the state of an edge. The zero value means that it does not exist.
type storyRow struct {
	seconds   int64
	direction string // of a vote
}

// after returns the state of an edge after a request for another one. Only a vote replaces an existing edge.
func (r storyRow) after(request storyRow) storyRow {
	if r.seconds != 0 && request.seconds != 0 && request.direction == "" {
		return r
	}
	return request
}

// notesPerUser is the number of likes that each user has at first, apart from the popular note.
const notesPerUser = 20

// storyModel is what the users must see. It computes the initial rows, so that it has to store only the changes.
// It is safe for concurrent use.
type storyModel struct {
	// User u starts with likes of the notes whose distance from u is a multiple of stride. Every second user also
	// likes the popular note, and every twentieth has voted on the same notes.
	users, stride int

	mu      sync.Mutex
	changed map[storyEdge]storyRow
	deleted map[int]bool // notes, from the start of their deletion on
}

// popularNote returns the highest ID of a note. That note is never deleted.
func (m *storyModel) popularNote() int { return notesPerUser * m.stride }

func (m *storyModel) initial(e storyEdge) storyRow {
	row := storyRow{seconds: 1_600_000_000 + int64(e.user+e.note)}
	switch {
	case e.user >= m.users || e.note > m.popularNote():
		return storyRow{}
	case e.note == m.popularNote() && (e.edgeType == "vote" || e.user%2 != 0):
		return storyRow{}
	case e.note == m.popularNote():
		return row
	case e.note%m.stride != e.user%m.stride, e.edgeType == "vote" && e.user%20 != 0:
		return storyRow{}
	case e.edgeType == "vote":
		row.direction = "up"
	}
	return row
}

func (m *storyModel) get(e storyEdge) storyRow {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.deleted[e.note] {
		return storyRow{}
	}
	if row, ok := m.changed[e]; ok {
		return row
	}
	return m.initial(e)
}

func (m *storyModel) set(e storyEdge, row storyRow) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed[e] = row
}

func (m *storyModel) isDeleted(note int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.deleted[note]
}

// each calls f for every edge that exists. The application must have stopped.
func (m *storyModel) each(f func(storyEdge, storyRow)) {
	visit := func(e storyEdge) {
		if row := m.get(e); row.seconds != 0 {
			f(e, row)
		}
	}

	for user := range m.users {
		for i := range notesPerUser + 1 {
			note := min(user%m.stride+i*m.stride, m.popularNote())
			for _, e := range []storyEdge{{"like", user, note}, {"vote", user, note}} {
				if m.initial(e).seconds != 0 {
					visit(e)
				}
			}
		}
	}
	for e := range m.changed {
		if m.initial(e).seconds == 0 {
			visit(e)
		}
	}
}

// movingApp is an application that moves its likes from sharded MySQL tables, and its votes from PostgreSQL, to
// Liana. One percent of its second writes fail.
type movingApp struct {
	t     testing.TB
	likes *shardedLikes
	votes *sql.DB
	liana lianav1.GraphClient
	model *storyModel

	// Each request holds the lock of its writer, so that setMode can wait for those in the previous mode.
	writers []sync.Mutex
	mode    atomic.Int32

	requests, races, cascades, failedCopies atomic.Int64
}

// setMode returns once every writer has the mode.
func (a *movingApp) setMode(mode writeMode) {
	a.mode.Store(int32(mode))
	for i := range a.writers {
		a.writers[i].Lock()
		//lint:ignore SA2001 Acquiring the lock waits for the current request.
		a.writers[i].Unlock()
	}
}

// start calls act perSecond times per second, until stop is called.
func (a *movingApp) start(perSecond int) (stop func()) {
	ctx, cancel := context.WithCancel(a.t.Context())
	limiter := rate.NewLimiter(rate.Limit(perSecond), perSecond)

	var writers sync.WaitGroup
	for i := range a.writers {
		writers.Go(func() {
			for limiter.Wait(ctx) == nil {
				a.writers[i].Lock()
				err := a.act(i, writeMode(a.mode.Load()))
				a.writers[i].Unlock()
				if err != nil {
					a.t.Error(err)
					return
				}
			}
		})
	}

	stop = func() {
		cancel()
		writers.Wait()
	}
	a.t.Cleanup(stop)
	return stop
}

// act makes a random request for a user of one writer. Sometimes a second request for the same edge races with it.
func (a *movingApp) act(writer int, mode writeMode) error {
	m := a.model
	if mode != lianaMode && rand.IntN(250) == 0 {
		return a.deleteNote(mode)
	}

	e := storyEdge{edgeType: "like", user: rand.IntN(m.users/len(a.writers))*len(a.writers) + writer}
	e.note = []int{m.popularNote(), rand.IntN(m.popularNote()), e.user%m.stride + rand.IntN(notesPerUser)*m.stride,
		e.user % m.stride}[rand.IntN(4)]
	if e.user%20 == 0 {
		e.edgeType = "vote"
	}
	if mode == lianaMode && m.isDeleted(e.note) { // No foreign key stops such a request any longer.
		return nil
	}

	first, second := newRequest(e), storyRow{}
	if rand.IntN(2) == 0 {
		first, second = second, first
	}
	before := m.get(e)
	if rand.IntN(5) > 0 {
		m.set(e, before.after(first))
		return a.serve(mode, e, first)
	}

	a.races.Add(1)
	other := make(chan error)
	go func() { other <- a.serve(mode, e, second) }()
	if err := errors.Join(a.serve(mode, e, first), <-other); err != nil {
		return err
	}

	// Either order is right. The database that serves the writes has decided.
	got, err := a.readRow(e)
	if mode == lianaMode {
		got, err = a.readEdge(e)
	}
	if err != nil {
		return err
	}
	if got != before.after(first).after(second) && got != before.after(second).after(first) && !m.isDeleted(e.note) {
		return fmt.Errorf("%v was %v, and is %v after the requests %v and %v", e, before, got, first, second)
	}
	m.set(e, got)
	return nil
}

// newRequest returns a request that adds an edge.
func newRequest(e storyEdge) storyRow {
	row := storyRow{seconds: 1_700_000_000 + rand.Int64N(1e7)}
	if e.edgeType == "vote" {
		row.direction = []string{"up", "down"}[rand.IntN(2)]
	}
	return row
}

// serve handles a request as the guide describes.
func (a *movingApp) serve(mode writeMode, e storyEdge, request storyRow) error {
	defer a.requests.Add(1)
	if mode == lianaMode {
		return a.writeEdge(e, request, e.edgeType == "vote")
	}
	return a.writeBoth(mode, func() error { return a.writeRow(e, request) }, func() error { return a.copy(e) })
}

// writeBoth makes the first write, and then the second one if the mode has it.
func (a *movingApp) writeBoth(mode writeMode, first, second func() error) error {
	attempt := func() error {
		if err := first(); err != nil {
			return err
		}
		return second()
	}

	if mode == bothMode { // The request fails, and the user repeats it.
		return clitest.SlowPoll.Retry(attempt)
	}

	if err := first(); err != nil {
		return err
	}
	if mode == copyMode {
		_ = second() // A repair corrects the edge.
	}
	return nil
}

// copy makes an edge equal to its row.
func (a *movingApp) copy(e storyEdge) error {
	row, err := a.readRow(e)
	for err == nil {
		copied := row
		if err := a.sometimesFail(func() error { return a.writeEdge(e, copied, true) }); err != nil {
			return err
		}
		if row, err = a.readRow(e); row == copied {
			break
		}
	}
	return err
}

// sometimesFail fails one percent of the calls. Half of those have their effect nevertheless.
func (a *movingApp) sometimesFail(write func() error) error {
	n := rand.IntN(200)
	if n >= 2 {
		return write()
	}

	a.failedCopies.Add(1)
	if n == 0 {
		_ = write()
	}
	return errors.New("the second write has failed")
}

// deleteNote deletes a random note. Its likes and votes go with it, through ON DELETE CASCADE.
func (a *movingApp) deleteNote(mode writeMode) error {
	m := a.model
	note := rand.IntN(m.popularNote() / 4) // The others remain however long the test takes.
	m.mu.Lock()
	m.deleted[note] = true
	m.mu.Unlock()
	defer a.cascades.Add(1)

	statement := fmt.Sprint("DELETE FROM notes WHERE id = ", note)
	deleteRows := func() error {
		return errors.Join(execSQL(a.likes.servers[0].DB, statement), execSQL(a.likes.servers[1].DB, statement),
			execSQL(a.votes, statement))
	}
	deleteVertex := func() error {
		req := &lianav1.DeleteVertexRequest{Vertex: &lianav1.Vertex{Type: "note", Id: fmt.Sprint(note)}}
		_, err := a.liana.DeleteVertex(context.Background(), req)
		return err
	}
	return a.writeBoth(mode, deleteRows, func() error { return a.sometimesFail(deleteVertex) })
}

// execSQL runs a statement, and repeats it after a deadlock.
func execSQL(db *sql.DB, statement string, args ...any) error {
	for {
		_, err := db.Exec(statement, args...)
		if err == nil || !strings.Contains(strings.ToLower(err.Error()), "deadlock") {
			return err
		}
	}
}

// writeRow applies a request to its table. It changes nothing if the note has been deleted.
func (a *movingApp) writeRow(e storyEdge, request storyRow) error {
	server, table := a.likes.shard(e.user)
	switch isDelete := request.seconds == 0; {
	case e.edgeType == "like" && isDelete:
		return execSQL(server.DB, "DELETE FROM "+table+" WHERE user_id = ? AND note_id = ?", e.user, e.note)
	case e.edgeType == "like":
		return execSQL(server.DB, "INSERT IGNORE INTO "+table+" VALUES (?, ?, FROM_UNIXTIME(?))",
			e.user, e.note, request.seconds)
	case isDelete:
		return execSQL(a.votes, "UPDATE votes SET deleted_at = now() WHERE user_id = $1 AND note_id = $2",
			e.user, e.note)
	}
	return execSQL(a.votes, `INSERT INTO votes SELECT $1, id, $3, to_timestamp($4) FROM notes WHERE id = $2 FOR KEY SHARE
		ON CONFLICT (user_id, note_id) DO UPDATE SET score = $3, created_at = to_timestamp($4), deleted_at = NULL`,
		e.user, e.note, map[string]int{"up": 1, "down": -1}[request.direction], request.seconds)
}

func (a *movingApp) readRow(e storyEdge) (row storyRow, err error) {
	if e.edgeType == "like" {
		server, table := a.likes.shard(e.user)
		err = server.DB.QueryRow("SELECT UNIX_TIMESTAMP(created_at) FROM "+table+" WHERE user_id = ? AND note_id = ?",
			e.user, e.note).Scan(&row.seconds)
	} else {
		err = a.votes.QueryRow(`SELECT extract(epoch FROM created_at)::bigint,
				CASE score WHEN 1 THEN 'up' ELSE 'down' END
			FROM votes WHERE user_id = $1 AND note_id = $2 AND deleted_at IS NULL`, e.user, e.note).
			Scan(&row.seconds, &row.direction)
	}

	if errors.Is(err, sql.ErrNoRows) {
		return storyRow{}, nil
	}
	return row, err
}

func (a *movingApp) writeEdge(e storyEdge, row storyRow, replace bool) error {
	m := &lianav1.Mutation{
		Op:    lianav1.MutationOp_ADD,
		Type:  e.edgeType,
		SrcId: fmt.Sprint(e.user),
		DstId: fmt.Sprint(e.note),
		Time:  time.Unix(row.seconds, 0).UnixMicro(),
	}
	if row.seconds == 0 {
		m.Op = lianav1.MutationOp_DELETE
	} else if replace {
		m.Op = lianav1.MutationOp_UPSERT
	}
	if row.direction != "" {
		m.Labels = []string{row.direction}
	}

	req := &lianav1.MutateEdgesRequest{Mutations: []*lianav1.Mutation{m}}
	resp, err := a.liana.MutateEdges(context.Background(), req)
	if failed := resp.GetErrors(); len(failed) > 0 && failed[0].GetReason() != "INVERSE_PENDING" {
		return errors.New(failed[0].GetMessage())
	}
	return err
}

func (a *movingApp) readEdge(e storyEdge) (storyRow, error) {
	resp, err := a.liana.HasEdges(context.Background(), &lianav1.HasEdgesRequest{
		Type:           e.edgeType,
		SrcIds:         []string{fmt.Sprint(e.user)},
		DstIds:         []string{fmt.Sprint(e.note)},
		IncludeDetails: true,
		Consistency:    &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	})
	if len(resp.GetDetails()) == 0 {
		return storyRow{}, err
	}
	details := resp.GetDetails()[0]
	return rowOf(&lianav1.Edge{Time: details.Time, Labels: details.Labels}), nil
}

func rowOf(e *lianav1.Edge) storyRow {
	return storyRow{seconds: e.GetTime() / 1e6, direction: strings.Join(e.GetLabels(), ",")}
}
