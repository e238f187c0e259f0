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
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// A round stops reading changes at either of these limits, and the next one starts at once. The first limits
	// the memory. The second keeps the lock from timing out during a long backlog that has few keys.
	maxDirtyKeys = 200_000
	maxWatchTime = lockTimeout / 4
	// batchKeys is the number of keys that are read from Liana before they are written.
	batchKeys = 10_000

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
)

// A session syncs a target for as long as its connections, its schema and its position remain valid.
type session struct {
	*worker
	changes lianav1.ChangesClient
	tables  *tables
	mapping mapping
	// statePrefix begins a saved state if its token is valid for this session.
	statePrefix string

	// resumeToken follows the changes that have been written. It is empty until the first round if the
	// session starts with a comparison.
	resumeToken string
	savedToken  string
	// readToken is the consistency token of the last watch.
	readToken string
	// comparison is the running comparison, or nil.
	comparison *comparison
}

// runSession returns nil only if the worker stops when it has caught up.
func (w *worker) runSession(ctx context.Context, tables *tables) error {
	s := &session{worker: w, tables: tables, changes: w.env.Changes()}
	err := s.claim(ctx)
	if mustWait(err) && !w.opts.UntilCaughtUp {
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
	if !isPositionLost(err) {
		return err
	}
	if err := tables.SaveState(ctx, ""); err != nil {
		return err
	}
	return fmt.Errorf("%w, because Liana no longer has the changes after the saved position (%s)",
		errStartOver, cli.ErrorInfo(err).GetReason())
}

// isPositionLost reports whether changes were trimmed, or were never logged because of a restore or a bulk load.
func isPositionLost(err error) bool {
	info := cli.ErrorInfo(err)
	return info.GetReason() == "CHANGES_TRIMMED" || info.GetReason() == "OLD_TIMELINE" ||
		info.GetMetadata()["field"] == "resume_token"
}

// bind returns the mapping for the current schema.
func (s *session) bind(ctx context.Context) (mapping, error) {
	resp, err := s.env.Admin().GetSchema(ctx, new(lianav1.GetSchemaRequest))
	if err != nil {
		return nil, err
	}
	schema, err := graph.ParseSchema([]byte(resp.GetYaml()))
	if err != nil {
		return nil, fmt.Errorf("cannot read the schema of the server; use a client of the same version: %w", err)
	}
	return s.layout.bind(schema, resp.GetCutovers(), s.tables.Columns)
}

// claim sets s.mapping, and takes the lock.
func (s *session) claim(ctx context.Context) (err error) {
	if s.mapping, err = s.bind(ctx); err != nil {
		return err
	}
	return s.tables.Lock(ctx, s.target.storedName(s.layout), s.opts.Interval+lockTimeout)
}

// mustWait reports whether a claim has failed because the application or another process writes to the tables.
func mustWait(err error) bool {
	return errors.Is(err, errNotCutOver) || errors.Is(err, sqltable.ErrLocked)
}

// awaitClaim waits until the tables may be written, without the cost of opening them for each attempt. It then ends
// the session, because the tables and their primaries may have changed in the meantime.
func (s *session) awaitClaim(ctx context.Context) error {
	for {
		if err := wait.Sleep(ctx, s.opts.Interval); err != nil {
			return err
		}

		err := s.claim(ctx)
		if err == nil {
			return fmt.Errorf("%w, because the tables may now be written", errStartOver)
		}
		if !mustWait(err) {
			return err
		}
	}
}

// checkMapping returns an error if the cutover was reverted, or if a name now stands for other data.
func (s *session) checkMapping(ctx context.Context) error {
	current, err := s.bind(ctx)
	if errors.Is(err, errNotCutOver) {
		return fmt.Errorf("%w, because the cutover was reverted", errStartOver)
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
	t := s.target
	names := s.tables.names()
	settings := []string{t.VertexType, t.Mapping.Type, t.Mapping.Label, t.TimeZone, t.ShardRule, s.mapping.identity()}
	s.statePrefix = fmt.Sprintf("%s %d %s ", stateVersion, len(names), digest(settings, t.Columns, names))

	state, err := s.tables.LoadState(ctx)
	if err != nil {
		return err
	}
	if token, ok := strings.CutPrefix(state, s.statePrefix); ok && !s.mustCompare {
		s.resumeToken = token
		s.savedToken = token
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
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	differences := make(chan []key)
	compared := make(chan error, 1)
	if s.resumeToken == "" {
		if err := s.prepareComparison(ctx); err != nil {
			return err
		}
		c := s.comparison
		background.Go(func() { compared <- c.run(ctx, s.mapping, s.target.TrustLiana, differences) })
	}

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

		case keys := <-differences:
			if err := s.write(ctx, keys); err != nil {
				return err
			}

		case err := <-compared:
			if err != nil {
				return err
			}
			s.logf("compared %s, and found %s", cli.Plural(s.comparison.rows.Load(), "row"),
				cli.Plural(s.comparison.differences.Load(), "difference"))
			s.comparison = nil
			nextRound.Reset(0)

		case <-nextRound.C:
			start := time.Now()
			caughtUp, err := s.round(ctx)
			if err != nil {
				return err
			}
			if !caughtUp {
				nextRound.Reset(0)
				continue
			}

			if s.comparison == nil {
				s.status.syncedAt.Store(start.UnixMilli())
				if s.opts.UntilCaughtUp {
					return nil
				}
			}
			nextRound.Reset(s.opts.Interval - time.Since(start))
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
	s.comparison = &comparison{
		env:      s.env,
		tables:   s.tables,
		tempDir:  s.opts.TempDir,
		token:    s.readToken,
		rejected: s.reject,
	}
	return nil
}

// round writes the keys that have changed since the previous round. It reports whether that included all
// changes that were acknowledged before it began.
func (s *session) round(ctx context.Context) (caughtUp bool, err error) {
	if err := s.tables.Ping(ctx); err != nil {
		return false, err
	}

	keys, caughtUp, err := s.readChanges(ctx)
	if err != nil {
		return false, err
	}
	// This check follows the watch, because the changes of a type that was renamed meanwhile mark no keys.
	if err := s.checkMapping(ctx); err != nil {
		return false, err
	}

	for batch := range slices.Chunk(keys, batchKeys) {
		if err := s.write(ctx, batch); err != nil {
			return false, err
		}
	}

	if s.comparison == nil && s.resumeToken != s.savedToken {
		if err := s.tables.SaveState(ctx, s.statePrefix+s.resumeToken); err != nil {
			return false, err
		}
		s.savedToken = s.resumeToken
	}
	return caughtUp, nil
}

// readChanges advances s.resumeToken, and returns the keys of the changes that it has passed.
func (s *session) readChanges(ctx context.Context) (keys []key, caughtUp bool, err error) {
	req := s.mapping.filter()
	req.ResumeToken = s.resumeToken
	req.UntilCaughtUp = true
	req.HeartbeatMs = 500 // A long run of irrelevant changes must not look like a stalled stream.

	start := time.Now()
	dirty := map[key]bool{}
	err = cli.Receive(ctx, s.env.Conn.Timeout, s.changes.Watch, req, func(resp *lianav1.WatchResponse) error {
		s.status.changes.Add(uint64(len(resp.GetChanges())))
		for _, change := range resp.GetChanges() {
			s.mapping.markDirty(change, dirty)
			s.warnOfExpiry(change)
		}

		if resp.GetToken() != "" {
			s.readToken = resp.GetToken()
		}
		if resp.GetResumeToken() == "" {
			return nil
		}
		s.resumeToken = resp.GetResumeToken()
		if len(dirty) >= maxDirtyKeys || time.Since(start) >= maxWatchTime {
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
	return sortedKeys(dirty), err == nil, nil
}

// warnOfExpiry warns once of a counter that will become 0 without a change.
func (s *session) warnOfExpiry(c *lianav1.Change) {
	if c.GetExpireAt() == 0 || s.warnedOfExpiry {
		return
	}
	dirty := map[key]bool{}
	s.mapping.markDirty(c, dirty)
	if len(dirty) > 0 {
		s.warnedOfExpiry = true
		s.logf("warning: the metric %s expires; its column keeps the old value until the next change of the "+
			"vertex, or a run with --full", c.GetCounter().GetMetric())
	}
}

// sortedKeys sorts keys, so that those of one vertex are read and written together.
func sortedKeys(keys map[key]bool) []key {
	return slices.SortedFunc(maps.Keys(keys), func(a, b key) int { return slices.Compare(a[:], b[:]) })
}

// write makes the rows of some distinct keys equal to their current values in Liana.
func (s *session) write(ctx context.Context, keys []key) error {
	values, err := s.mapping.read(ctx, s.env.Graph(), keys, s.readToken)
	if err != nil {
		return err
	}

	// This check follows the read, so no value that was read after a revert is written.
	if err := s.checkMapping(ctx); err != nil {
		return err
	}

	// A long round may not write to some server, which would then release the lock.
	if err := s.tables.Ping(ctx); err != nil {
		return err
	}

	columns := make([][]string, len(keys))
	for i := range keys {
		columns[i] = keys[i][:s.tables.Keys]
	}
	return s.tables.Sync(ctx, columns, editor{session: s, values: values})
}

// editor implements sqltable.Editor for one batch of keys.
type editor struct {
	session *session
	values  map[key][]string
}

func (e editor) Edit(columns []string, rows []sqltable.Row) sqltable.Edit {
	var k key
	copy(k[:], columns)

	edit := e.session.mapping.edit(e.values[k], rows)
	if len(rows) == 0 && e.values[k] != nil && edit.Op == sqltable.Keep {
		e.session.status.missing.Add(1)
	}
	return edit
}

func (e editor) Edited(op sqltable.Op) { e.session.status.edits[op].Add(1) }

func (e editor) Rejected(err error) error { return e.session.reject(err) }
