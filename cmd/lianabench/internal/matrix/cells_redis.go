package matrix

import (
	"context"

	"github.com/redis/rueidis"
)

const (
	// pipelineDepth is the number of commands in a large input of the Redis protocol.
	pipelineDepth = 50
	// cachedKeys is the number of videos that the cells read repeatedly.
	cachedKeys = 200
)

func (b *Bench) redisReadCells() (cells []cell) {
	for _, depth := range []int{1, pipelineDepth} {
		cells = append(cells,
			b.redisCell("GET", "GET", b.data.counters, depth),
			b.redisCell("HGETALL, cached", "HGETALL", b.data.videos.slice(0, cachedKeys), depth))
	}
	return cells
}

func (b *Bench) redisWriteCells() (cells []cell) {
	for _, depth := range []int{1, pipelineDepth} {
		c := b.redisCell("INCR", "INCR", newGroup("counter", series(b.data.newIDs(), 0, largePage)), depth)
		c.writes = true
		cells = append(cells, c)
	}
	return cells
}

// redisCell sends both systems the same pipelines, which have the command for each of depth keys.
func (b *Bench) redisCell(feature, command string, keys group, depth int) cell {
	send := func(ctx context.Context, redis rueidis.Client, input int) (answer, error) {
		commands := make([]rueidis.Completed, depth)
		for i, key := range keys.page(input, depth).vertices {
			commands[i] = redis.B().Arbitrary(command).Keys(key.String()).Build()
		}

		replies := redis.DoMulti(ctx, commands...)
		return each(replies, func(reply rueidis.RedisResult) string {
			value, _ := reply.ToAny() // The call has reported any error.
			return row(value)
		}), firstError(replies)
	}

	size := "1 command"
	if depth > 1 {
		size = counted(depth, "pipelined commands")
	}

	return cell{
		feature: feature, via: "Redis protocol", size: size, cost: serverCPU, againstRedis: true,
		liana: func(ctx context.Context, i int) (answer, error) { return send(ctx, b.lianaRESP, i) },
		peer:  func(ctx context.Context, i int) (answer, error) { return send(ctx, b.redisRESP, i) },
	}
}

func firstError(replies []rueidis.RedisResult) error {
	for _, reply := range replies {
		if err := reply.Error(); err != nil {
			return err
		}
	}
	return nil
}
