package target

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// luaView counts a view with the option "+periods". It adds these keys to those of the "example" workload:
//
//	d:DAY   hash from a note to its views on a day
//	w:USER  the author's views
//	viewed  sorted set of notes by their views in the last week
//
// KEYS is c, d, and ARGV is the note. The script returns the note's total.
const luaView = `
redis.call('HINCRBY', KEYS[2], ARGV[1], '1')
redis.call('ZINCRBY', 'viewed', '1', ARGV[1])
redis.call('INCR', 'w:' .. redis.call('GET', 'a:' .. ARGV[1]))
return redis.call('BITFIELD', KEYS[1], 'INCRBY', 'i64', '128', '1')[1]`

// dayKey returns the key of the views of the given number of days ago.
func dayKey(daysAgo int64) string {
	const secondsPerDay = 24 * 60 * 60
	return redisKey("d:", uint64(time.Now().Unix()/secondsPerDay-daysAgo))
}

// queueRedisViews queues the commands that add the initial views to the keys of luaView.
func queueRedisViews(ctx context.Context, c *respConn, m *workload.Mix) error {
	notes := m.InitialNotes()
	return m.Authors(func(e workload.Edge) error {
		if notes[e.Dst].Views == 0 {
			return nil
		}

		note := strconv.FormatUint(e.Dst, 10)
		views := strconv.FormatInt(notes[e.Dst].Views, 10)
		return errors.Join(
			c.queue(ctx, "HSET", dayKey(0), note, views),
			c.queue(ctx, "ZADD", "viewed", views, note),
			c.queue(ctx, "INCRBY", redisKey("w:", e.Src), views))
	})
}

// redisPeriods implements PeriodsSession.
type redisPeriods struct{ redisExample }

func (s redisPeriods) CountView(ctx context.Context, note uint64) (int64, error) {
	key := redisKey("c:", note)
	cmd := s.client.B().Evalsha().Sha1(s.script.view).Numkeys(2).Key(key, dayKey(0)).Arg(key[len("c:"):])
	return s.client.Do(ctx, cmd.Build()).AsInt64()
}

func (s redisPeriods) AuthorSums(ctx context.Context, author uint64) (likes, views int64, err error) {
	cmd := s.client.B().Mget().Key(redisKey("t:", author), redisKey("w:", author))
	sums, err := s.client.Do(ctx, cmd.Build()).AsIntSlice()
	if err != nil {
		return 0, 0, err
	}
	return sums[0], sums[1], nil
}

func (s redisPeriods) MostViewed(ctx context.Context) ([]RankedNote, error) {
	return s.ranking(ctx, "viewed")
}

func (s redisPeriods) RecentViews(ctx context.Context, note uint64) (sum int64, _ error) {
	for daysAgo := range int64(rankedDays) {
		cmd := s.client.B().Hget().Key(dayKey(daysAgo)).Field(strconv.FormatUint(note, 10))
		views, err := countOf(s.client.Do(ctx, cmd.Build()))
		if err != nil {
			return 0, err
		}
		sum += views
	}
	return sum, nil
}
