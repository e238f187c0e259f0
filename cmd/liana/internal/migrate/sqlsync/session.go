package sqlsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// A round stops reading changes at either of these limits, and the next one starts at once. The first limits
	// the memory. The second keeps the lock from timing out during a long backlog that has few vertices.
	maxDirtyVertices = 200_000
	maxWatchTime     = lockTimeout / 4
	// batchVertices is the number of vertices that are read from Liana before they are written.
	batchVertices = 10_000
	// maxBlockedVertices limits the memory while a large table stays locked.
	maxBlockedVertices = 1_000_000

	// lockTimeout, added to the interval, is how long the lock of a lost machine lasts.
	lockTimeout      = 2 * time.Minute
	progressInterval = 10 * time.Second
	// stateVersion begins the saved state, which continues with the number of tables, a digest of the settings and
	// a resume token.
	stateVersion = "1"
)

var (
	// errStartOver means that the session must be replaced, although nothing has failed.
	errStartOver          = errors.New("starting over")
	errRoundFull          = errors.New("the round has reached a limit")
	errIncompleteResponse = errors.New("the server's response lacks some of the requested values; check that the " +
		"server has the same version as this program")
	errOtherHistory = errors.New("the tables may count writes that this cluster lacks, as after a restore, a " +
		"promotion or a disk snapshot; either connect to a cluster that has those writes, " +
		"or add --full once to overwrite the counts")
)

// A position is a point up to which the changes have been read. The zero value is before the comparison.
type position struct {
	// round orders the positions of a session.
	round int
	token string
	// time is in Unix milliseconds, or 0. Every change that was acknowledged earlier is before the position.
	time int64
}

// A session syncs the tables for as long as its connections, its schema and its position remain valid.
type session struct {
	*worker
	changes lianav1.ChangesClient
	tables  *tables
	mapping *mapping
	// statePrefix begins a saved state if its token is valid for this session.
	statePrefix string

	// resumeToken follows the changes that have been read. It is empty until the first round if the
	// session starts with a comparison.
	resumeToken string
	savedToken  string
	// readToken is the consistency token of the last watch.
	readToken string
	// comparison is the running comparison, or nil.
	comparison *comparison

	// position is the end of the last round. The tables have all earlier changes, except those of blocked.
	position position
	// blocked maps the ID of each blocked vertex to a position before the changes that its rows lack.
	blocked map[string]position
	// blockedLoggedAt is when the blocked vertices were last logged.
	blockedLoggedAt time.Time
}

// runSession returns nil only if the worker stops when it has caught up.
func (w *worker) runSession(ctx context.Context, tables *tables) error {
	s := &session{worker: w, tables: tables, changes: w.env.Changes(), blocked: map[string]position{}}
	err := s.claim(ctx)
	if s.mustWait(err) {
		w.logf("waiting: %v", err)
		return s.awaitClaim(ctx)
	}
	if err != nil {
		return err
	}

	if err := s.loadPosition(ctx); err != nil {
		return err
	}

	err = s.follow(ctx)
	if cli.IsOtherHistory(err) {
		return errOtherHistory // The position stays saved, so a restarted process also stops.
	}
	if !isPositionLost(err) {
		return err
	}
	if err := tables.SaveState(ctx, ""); err != nil {
		return err
	}
	return fmt.Errorf("%w, because Liana no longer has the changes after the saved position (%s)",
		errStartOver, cli.ErrorInfo(err).GetReason())
}

// isPositionLost reports whether changes were trimmed or not logged, or the saved token is malformed.
func isPositionLost(err error) bool {
	info := cli.ErrorInfo(err)
	return info.GetReason() == "CHANGES_TRIMMED" || info.GetMetadata()["field"] == "resume_token"
}

// bind returns the mapping for the current schema. It fails with cli.ErrUnfinished if the values are not final.
func (s *session) bind(ctx context.Context) (*mapping, error) {
	schema, err := s.env.FetchSchema(ctx)
	if err != nil {
		return nil, err
	}
	m, err := s.layout.bind(schema)
	if err != nil {
		return nil, err
	}
	return m, m.values().CheckFinished(ctx, s.env.Graph(), schema)
}

// claim sets s.mapping, and takes the lock.
func (s *session) claim(ctx context.Context) (err error) {
	if s.mapping, err = s.bind(ctx); err != nil {
		return err
	}
	return s.tables.Lock(ctx, s.config.storedName(s.layout), s.config.Interval+lockTimeout)
}

// mustWait reports whether a claim has failed for a reason that the session should wait out.
func (s *session) mustWait(err error) bool {
	if errors.Is(err, sqltable.ErrLocked) {
		return !s.config.UntilCaughtUp
	}
	return errors.Is(err, cli.ErrUnfinished)
}

// awaitClaim waits until the tables may be written, without the cost of opening them for each attempt. It then ends
// the session, because the tables and their primaries may have changed in the meantime.
func (s *session) awaitClaim(ctx context.Context) error {
	for {
		if err := wait.Sleep(ctx, s.config.Interval); err != nil {
			return err
		}

		err := s.claim(ctx)
		if err == nil {
			return fmt.Errorf("%w, because the tables may now be written", errStartOver)
		}
		if !s.mustWait(err) {
			return err
		}
	}
}

// checkMapping returns an error if the values are no longer final, or if a name now stands for other data.
func (s *session) checkMapping(ctx context.Context) error {
	current, err := s.bind(ctx)
	if errors.Is(err, cli.ErrUnfinished) {
		return fmt.Errorf("%w, because a job in Liana has begun to replace the values", errStartOver)
	}
	if err != nil {
		return err
	}
	if current.identity() != s.mapping.identity() {
		return fmt.Errorf("%w, because the schema has changed", errStartOver)
	}
	return nil
}

// loadPosition sets s.resumeToken if the saved token is valid, and otherwise deletes that token.
func (s *session) loadPosition(ctx context.Context) error {
	c := s.config
	names := s.tables.names()
	settings := []string{c.VertexType, c.ShardRule, s.mapping.identity()}
	s.statePrefix = fmt.Sprintf("%s %d %s ", stateVersion, len(names), digest(settings, c.Columns, names))

	state, err := s.tables.LoadState(ctx)
	if err != nil {
		return err
	}
	if token, ok := strings.CutPrefix(state, s.statePrefix); ok && !s.mustCompare {
		s.resumeToken = token
		s.savedToken = token
		s.syncedWeights = s.mapping.weights
		s.logf("resuming from the saved position")
		return nil
	}

	// The counts of a table that is no longer visible would silently stay behind.
	var before int
	_, err = fmt.Sscanf(state, stateVersion+" %d", &before)
	if now := len(names); err == nil && now < before && !s.mustCompare {
		return fmt.Errorf("--table matches %s, but the last run had %d; check the URLs and the permissions of the "+
			"account, and add --full once if tables were removed on purpose", cli.Plural(now, "table"), before)
	}

	// An interrupted comparison must not be forgotten.
	if err := s.tables.SaveState(ctx, ""); err != nil {
		return err
	}
	s.mustCompare = false
	return nil
}

// follow runs a round in each interval. Between the rounds, it corrects what a comparison finds.
func (s *session) follow(ctx context.Context) error {
	var background sync.WaitGroup
	defer func() {
		background.Wait()
		if s.comparison != nil {
			s.comparison.queue.Reset()
		}
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	differences := make(chan []string)
	compared := make(chan error, 1)
	if s.resumeToken == "" {
		if err := s.prepareComparison(ctx); err != nil {
			return err
		}
		c := s.comparison
		background.Go(func() { compared <- c.run(ctx, differences) })
	}

	s.position = position{round: 1, token: s.resumeToken}
	nextRound := time.NewTimer(0)
	defer nextRound.Stop()
	progress := time.NewTicker(progressInterval)
	defer progress.Stop()

	for {
		select {
		case <-ctx.Done():
			return ctx.Err()

		case <-progress.C:
			if s.comparison != nil {
				s.logf("comparing: %s", s.comparison.progress())
			}

		case ids := <-differences:
			if err := s.checkMapping(ctx); err != nil {
				return err
			}
			if err := s.write(ctx, ids, position{}); err != nil {
				return err
			}

		case err := <-compared:
			if err != nil {
				// A refusal must not advise the operator to trust values that are not final.
				if err := s.checkMapping(ctx); err != nil {
					return err
				}
				return err
			}
			s.logf("compared %s, and found %s", cli.Plural(s.comparison.rows.Load(), "row"),
				cli.Plural(s.comparison.differences.Load(), "difference"))
			s.comparison = nil
			s.syncedWeights = s.mapping.weights
			nextRound.Reset(0)

		case <-nextRound.C:
			start := time.Now()
			caughtUp, err := s.round(ctx)
			if err != nil {
				return err
			}

			synced, err := s.savePosition(ctx)
			if err != nil {
				return err
			}
			if synced.time != 0 && s.config.UntilCaughtUp {
				return nil
			}

			if caughtUp {
				nextRound.Reset(s.config.Interval - time.Since(start))
			} else {
				nextRound.Reset(0)
			}
		}
	}
}

// prepareComparison takes the position after which rounds will see every change, and sets s.comparison.
func (s *session) prepareComparison(ctx context.Context) error {
	// The comparison starts later, so it covers any change that this watch returns.
	if _, _, err := s.readChanges(ctx); err != nil {
		return err
	}

	s.logf("comparing all rows of %s with Liana", cli.Plural(len(s.tables.set.Tables), "table"))
	s.comparison = newComparison(s)
	return nil
}

// round writes the vertices that have changed since the previous round, and then those that were blocked. It
// reports whether it has read all changes that were acknowledged before it began.
func (s *session) round(ctx context.Context) (caughtUp bool, err error) {
	start := time.Now()
	if err := s.tables.Ping(ctx); err != nil {
		return false, err
	}

	ids, caughtUp, err := s.readChanges(ctx)
	if err != nil {
		return false, err
	}
	// This check follows the watch, because the changes of a type that was renamed meanwhile mark no vertices.
	if err := s.checkMapping(ctx); err != nil {
		return false, err
	}

	if s.comparison != nil {
		if ids, err = s.comparison.postpone(ids); err != nil {
			return false, err
		}
	}

	for batch := range slices.Chunk(ids, batchVertices) {
		if err := s.write(ctx, batch, s.position); err != nil {
			return false, err
		}
	}
	if err := s.retryBlocked(ctx, ids); err != nil {
		return false, err
	}
	s.logBlocked()

	s.position.round++
	s.position.token = s.resumeToken
	if caughtUp {
		s.position.time = start.UnixMilli()
	}
	return caughtUp, nil
}

// retryBlocked writes the blocked vertices that are not in tried, which is sorted. It stops after a batch without
// progress, so that a large locked table does not prolong every round. The order of a map differs each time.
func (s *session) retryBlocked(ctx context.Context, tried []string) error {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(s.blocked)), func(id string) bool {
		_, found := slices.BinarySearch(tried, id)
		return found
	})

	for batch := range slices.Chunk(ids, batchVertices) {
		before := len(s.blocked)
		if err := s.write(ctx, batch, s.position); err != nil {
			return err
		}
		if len(s.blocked) == before {
			break
		}
	}
	return nil
}

// oldestBlocked returns the vertex that has been blocked for the longest time, and its position. If there is none,
// it returns the position of the session.
func (s *session) oldestBlocked() (oldestID string, oldest position) {
	oldest = s.position
	for id, p := range s.blocked {
		if p.round <= oldest.round {
			oldestID, oldest = id, p
		}
	}
	return oldestID, oldest
}

// logBlocked logs the blocked vertices, at most once per progressInterval.
func (s *session) logBlocked() {
	if len(s.blocked) == 0 || time.Since(s.blockedLoggedAt) < progressInterval {
		return
	}
	s.blockedLoggedAt = time.Now()
	id, _ := s.oldestBlocked()
	s.logf("found %s locked in MySQL, such as that of %q; retrying in each round",
		cli.Plural(len(s.blocked), "row"), id)
}

// savePosition saves and returns the position up to which the tables have all changes.
func (s *session) savePosition(ctx context.Context) (position, error) {
	if s.comparison != nil {
		return position{}, nil
	}

	_, synced := s.oldestBlocked()
	if synced.token != "" && synced.token != s.savedToken {
		err := s.tables.SaveState(ctx, s.statePrefix+synced.token)
		if err == nil {
			s.savedToken = synced.token
		} else if !sqltable.IsLockTimeout(err) { // An older position only makes the next start repeat some work.
			return position{}, err
		}
	}

	if synced.time != 0 {
		s.status.syncedAt.Store(synced.time)
	}
	return synced, nil
}

// readChanges advances s.resumeToken, and returns the dirty IDs of the changes that it has passed.
func (s *session) readChanges(ctx context.Context) (ids []string, caughtUp bool, err error) {
	req := s.mapping.filter()
	req.ResumeToken = s.resumeToken
	req.UntilCaughtUp = true
	req.HeartbeatMs = 500 // A long run of irrelevant changes must not look like a stalled stream.

	start := time.Now()
	dirty := map[string]bool{}
	err = cli.Receive(ctx, s.env.Conn.Timeout, s.changes.Watch, req, func(resp *lianav1.WatchResponse) error {
		s.status.changes.Add(uint64(len(resp.GetChanges())))
		for _, change := range resp.GetChanges() {
			s.mapping.markDirty(change, dirty)
		}

		if resp.GetToken() != "" {
			s.readToken = resp.GetToken()
		}
		if resp.GetResumeToken() == "" {
			return nil
		}
		s.resumeToken = resp.GetResumeToken()
		if len(dirty) >= maxDirtyVertices || time.Since(start) >= maxWatchTime {
			return errRoundFull
		}
		return nil
	})

	if err != nil && !errors.Is(err, errRoundFull) {
		return nil, false, err
	}
	if s.readToken == "" {
		return nil, false, errIncompleteResponse
	}
	return slices.Sorted(maps.Keys(dirty)), err == nil, nil
}

// write makes the rows of some distinct IDs equal to their current values in Liana, or adds the IDs to s.blocked.
// since is a position before the changes that have made them dirty.
func (s *session) write(ctx context.Context, ids []string, since position) error {
	values, _, err := s.mapping.read(ctx, s.env.Graph(), ids, s.readToken)
	if err != nil {
		return err
	}

	// This check follows the read, so that the values are final and belong to the mapping.
	if err := s.checkMapping(ctx); err != nil {
		return err
	}

	// A long round may not write to some server, which would then release the lock.
	if err := s.tables.Ping(ctx); err != nil {
		return err
	}

	result, err := s.tables.Write(ctx, values)
	s.status.updated.Add(result.Updated)
	s.status.missing.Add(result.Missing)
	if err != nil {
		return err
	}

	slices.Sort(result.Blocked)
	for _, id := range ids {
		if _, isBlocked := slices.BinarySearch(result.Blocked, id); !isBlocked {
			delete(s.blocked, id)
		} else if earlier, ok := s.blocked[id]; !ok || since.round < earlier.round {
			s.blocked[id] = since
		}
	}
	if len(s.blocked) > maxBlockedVertices {
		return fmt.Errorf("%w, because more than %d rows are locked in MySQL", errStartOver, maxBlockedVertices)
	}
	return nil
}
