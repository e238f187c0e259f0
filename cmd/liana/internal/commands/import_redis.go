package commands

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
)

func addRedisFlags(f *migrate.RedisOptions, cmd *cobra.Command) {
	addPasswordFlag(&f.Credentials, cmd)

	flags := cmd.Flags()
	flags.StringArrayVar(&f.Sets, "set", nil,
		"Redis sets to read as edges, given as PATTERN=FROM:TYPE:TO[:LABEL], such as 'likes:{user}=user:like:note'")
	flags.StringArrayVar(&f.SortedSets, "zset", nil,
		"Redis sorted sets to read as edges (same syntax as --set); each score is the edge's timestamp")
	flags.StringArrayVar(&f.Bitmaps, "bitmap", nil,
		"Redis bitmaps to read as edges (same syntax as --set); if bit N is set, vertex N is a member")
	flags.Uint64Var(&f.ChunkSize, "chunk-size", 0,
		"bits per chunk of a --bitmap whose pattern has {chunk}; bit N of chunk C is vertex C*size+N")
	flags.StringArrayVar(&f.Hashes, "hash", nil,
		"Redis hashes to read as counters ('stats:{note}=note:views=viewnum,shares', where viewnum is a field) "+
			"or as edges (same syntax as --set; field = ID, value = time)")
	flags.StringArrayVar(&f.Counters, "counter", nil,
		"Redis strings to read as counters of a vertex ('views:{note}=note:views') or as counters named by their "+
			"key ('quota:*')")

	flags.StringVar(&f.ScoreUnit, "score", "s",
		"unit of the timestamps in Redis sorted set scores and hash values: s, ms, us, or none (not timestamps)")
	flags.StringArrayVar(&f.Where, "where", nil,
		"read only the edges of --zset and --hash whose score or value satisfies value=VALUE or value!=VALUE; "+
			"may be repeated")
	flags.StringVar(&f.DefaultTime, "default-time", "1970-01-02",
		"time to assign to edges that have no timestamp in Redis")
	addAllow1970Flag(&f.Allow1970, cmd)
	addAllowDamagedFlag(&f.AllowDamaged, cmd)
	addDoubtFlags(&f.ReadOptions, cmd)
	flags.StringVar(&f.Expiring, "expiring", "keep",
		"what to do with edges in keys that have a TTL: keep (the edges do not get it) or skip; "+
			"counters keep their TTL")
}

func newImportRedisCommand(env *cli.Env) *cobra.Command {
	flags := new(migrate.RedisOptions)
	cmd := &cobra.Command{
		Use:   "redis URL",
		Short: "Import edges and counters from Redis or Redis Cluster",
		Long: `Import edges and counters from a live Redis server or cluster. Keys and large values are
scanned incrementally, so the import does not block other clients.

Patterns select the keys. In 'likes:{user}=user:like:note', {user} marks the user's ID in the
key, and the members are note IDs. Use {src} or {dst} if both vertices have the same type.
A fourth part is the label of the edges, as in 'upvotes:{note}=user:vote:note:up'.
A string ID matches any text. If several patterns match a key, the longest pattern is used.

If a bitmap is divided among several keys, mark the chunk number with {chunk}, and give the number
of bits per chunk in --chunk-size. If the fields of a hash are counters, list them as METRIC, or as
METRIC=FIELD if the names differ. Other fields are ignored.

If a serializer has wrapped the IDs in keys, members or hash fields, as in "7", the import stops and
names the --id-wrapper that removes the wrapper.

Every key that exists for the whole import is read, even if cluster slots move. A key may be
read twice; its edges then count as existing. Keys that expire or are deleted before they are
read cause a warning, and are listed in the --rejects file.

Each counter is incremented by the difference between its values in Redis and Liana instead of
being overwritten, so concurrent increments are not lost. It is safe to run the import again.

` + addHelp + `

Provide the password in $` + migrate.PasswordEnv + " or with --password-file.",
		Example: `  liana import redis redis://cache.example:6379/0 --set 'likes:{user}=user:like:note'
  liana import redis rediss://app@cache.example --zset 'likers:{note}=user:like:note' --score ms \
    --counter 'views:{note}=note:views' --counter 'quota:*'
  liana import redis redis://cache.example --hash 'likers:{note}=user:like:note' --score none --where value=1 \
    --id-wrapper json
  liana import redis redis://cache.example --bitmap 'bm:like:post:{note}:{chunk}=user:like:note' --chunk-size 32768
  liana import redis redis://cache.example --hash 'stats:{note}=note:views=viewnum,shares' --add legacy-stats`,
	}
	addRedisFlags(flags, cmd)
	configureImport(env, cmd, "redis", func(ctx context.Context, urls []string) (migrate.Source, error) {
		if err := flags.Compile(time.Now()); err != nil {
			return nil, err
		}
		return migrate.OpenRedis(ctx, urls[0], flags, env.Logf)
	})
	return cmd
}
