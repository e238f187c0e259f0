package target

import (
	"context"
	"strconv"

	"github.com/redis/rueidis"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// sharedRedisSession sends the same commands as redisSession, but through a rueidis client that all
// sessions share. That client combines concurrent commands into pipelines on one connection, much
// like Liana's Go client.
type sharedRedisSession struct {
	client rueidis.Client
	lists  bool
	script redisScripts
}

func newSharedRedisClient(addr string) (rueidis.Client, error) {
	return rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true, PipelineMultiplex: -1,
	})
}

func redisKey(prefix string, id uint64) string {
	return string(strconv.AppendUint(append(make([]byte, 0, 24), prefix...), id, 10))
}

// Close does nothing, because the redisServer closes the shared client when it stops.
func (s *sharedRedisSession) Close() error { return nil }

func (s *sharedRedisSession) scriptCall(script string, e workload.Edge) rueidis.Completed {
	cmd := s.client.B().Evalsha().Sha1(script)
	likes, count := redisKey("s:", e.Src), redisKey("c:", e.Dst)
	user, note := likes[len("s:"):], count[len("c:"):]
	if !s.lists {
		return cmd.Numkeys(2).Key(likes, count).Arg(user, note).Build()
	}
	return cmd.Numkeys(4).Key(likes, count, "u:"+user, "n:"+note).
		Arg(user, note, strconv.FormatInt(timeOrNow(e.Time), 10)).Build()
}

func (s *sharedRedisSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.client.Do(ctx, s.scriptCall(s.script.add, e)).AsBool()
}

func (s *sharedRedisSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.client.Do(ctx, s.scriptCall(s.script.del, e)).AsBool()
}

func (s *sharedRedisSession) UpdateEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.client.Do(ctx, s.scriptCall(s.script.update, e)).AsBool()
}

// pipeline sends n commands together and passes each integer reply to onReply.
func (s *sharedRedisSession) pipeline(
	ctx context.Context, n int, command func(int) rueidis.Completed, onReply func(int, int64),
) error {
	commands := make(rueidis.Commands, n)
	for i := range commands {
		commands[i] = command(i)
	}
	for i, reply := range s.client.DoMulti(ctx, commands...) {
		v, err := reply.AsInt64()
		if err != nil {
			return err
		}
		onReply(i, v)
	}
	return nil
}

func (s *sharedRedisSession) AddEdges(ctx context.Context, edges []workload.Edge) (int, error) {
	changed := 0
	err := s.pipeline(ctx, len(edges),
		func(i int) rueidis.Completed { return s.scriptCall(s.script.add, edges[i]) },
		func(_ int, n int64) { changed += int(n) })
	return changed, err
}

// HasEdges uses one SMISMEMBER command, whereas redisSession sends one SISMEMBER per note.
func (s *sharedRedisSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	cmd := s.client.B().Smismember().Key(redisKey("s:", src)).Member()
	for _, dst := range dsts {
		cmd = cmd.Member(strconv.FormatUint(dst, 10))
	}
	found, err := s.client.Do(ctx, cmd.Build()).AsIntSlice()
	for i, v := range found {
		exists[i] = v == 1
	}
	return err
}

func (s *sharedRedisSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	if !in {
		return s.pipeline(ctx, len(ids),
			func(i int) rueidis.Completed { return s.client.B().Scard().Key(redisKey("s:", ids[i])).Build() },
			func(i int, n int64) { counts[i] = uint64(n) })
	}
	cmd := s.client.B().Mget().Key()
	for _, id := range ids {
		cmd = cmd.Key(redisKey("c:", id))
	}
	values, err := s.client.Do(ctx, cmd.Build()).AsIntSlice()
	for i, v := range values {
		counts[i] = uint64(v)
	}
	return err
}

func sortedSetKey(l List) string {
	if l.In {
		return redisKey("n:", l.Vertex)
	}
	return redisKey("u:", l.Vertex)
}

func (s *sharedRedisSession) ListNewest(
	ctx context.Context, l List, skip, limit int, page []Neighbor,
) ([]Neighbor, error) {
	if !s.lists {
		return page, errNoLists
	}
	cmd := s.client.B().Zrevrange().Key(sortedSetKey(l)).Start(int64(skip)).Stop(int64(skip + limit - 1)).Withscores()
	members, err := s.client.Do(ctx, cmd.Build()).AsZScores()
	for _, m := range members {
		id, err := strconv.ParseUint(m.Member, 10, 64)
		if err != nil {
			return page, err
		}
		page = append(page, Neighbor{ID: id, Time: int64(m.Score)})
	}
	return page, err
}
