package target

import "context"

// postgresAddPeriods follows the load of the "example" workload with the option "+periods".
const postgresAddPeriods = `
ALTER TABLE author_totals ADD views bigint NOT NULL DEFAULT 0;
UPDATE author_totals t SET views = s.views
	FROM (SELECT author_id, sum(views) AS views FROM note_counts GROUP BY author_id) s WHERE t.author_id = s.author_id;
CREATE TABLE daily_views (note_id bigint, day date, n bigint NOT NULL, PRIMARY KEY (note_id, day))
	WITH (fillfactor = 50);
INSERT INTO daily_views SELECT note_id, current_date, views FROM note_counts WHERE views > 0;
CREATE TABLE most_viewed (note_id bigint PRIMARY KEY, n bigint NOT NULL);
INSERT INTO most_viewed SELECT note_id, n FROM daily_views;
CREATE INDEX ON most_viewed (n DESC, note_id);`

// These are the statements of the option "+periods". A view takes its locks in the same order as a like.
const (
	sqlCountDailyView = `WITH counted AS (UPDATE note_counts SET views = views + 1 WHERE note_id = $1
			RETURNING views, author_id),
		total AS (UPDATE author_totals t SET views = t.views + 1 FROM counted WHERE t.author_id = counted.author_id),
		daily AS (INSERT INTO daily_views SELECT $1, current_date, 1 FROM counted
			ON CONFLICT (note_id, day) DO UPDATE SET n = daily_views.n + 1),
		ranked AS (INSERT INTO most_viewed SELECT $1, 1 FROM counted
			ON CONFLICT (note_id) DO UPDATE SET n = most_viewed.n + 1)
		SELECT views FROM counted`

	sqlAuthorSums  = `SELECT n, views FROM author_totals WHERE author_id = $1`
	sqlMostViewed  = `SELECT note_id, n FROM most_viewed ORDER BY n DESC, note_id LIMIT $1`
	sqlRecentViews = `SELECT coalesce(sum(n), 0)::bigint FROM daily_views
		WHERE note_id = $1 AND day > current_date - $2::int`
)

// postgresPeriods implements PeriodsSession with one statement per call.
type postgresPeriods struct{ postgresExample }

func (s postgresPeriods) CountView(ctx context.Context, note uint64) (views int64, err error) {
	err = s.server.pool.QueryRow(ctx, sqlCountDailyView, int64(note)).Scan(&views)
	return views, err
}

func (s postgresPeriods) AuthorSums(ctx context.Context, author uint64) (likes, views int64, err error) {
	err = s.server.pool.QueryRow(ctx, sqlAuthorSums, int64(author)).Scan(&likes, &views)
	return likes, views, err
}

func (s postgresPeriods) MostViewed(ctx context.Context) ([]RankedNote, error) {
	return s.ranking(ctx, sqlMostViewed)
}

func (s postgresPeriods) RecentViews(ctx context.Context, note uint64) (views int64, err error) {
	err = s.server.pool.QueryRow(ctx, sqlRecentViews, int64(note), rankedDays).Scan(&views)
	return views, err
}
