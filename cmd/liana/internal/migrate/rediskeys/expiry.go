package rediskeys

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// noSuchField is the reply of HPTTL for a field that does not exist.
const noSuchField = -2

// expiryTime converts a TTL to microseconds since 1970. It returns 0 for a negative one, which means none.
func expiryTime(now time.Time, ttl time.Duration) int64 {
	if ttl < 0 {
		return 0
	}
	return now.Add(ttl).UnixMicro()
}

// readFieldTTLs sets the expiration time of the members of hashes, whose fields can expire singly since Redis 7.4
// and Valkey 9. It drops the fields that have gone since they were read, because they may have expired.
func (c *Client) readFieldTTLs(ctx context.Context, hashes []*keyScan) error {
	if len(hashes) == 0 || c.lacksFieldTTLs.Load() {
		return nil
	}

	replies := make([]*redis.IntSliceCmd, len(hashes))
	err := c.pipeline(ctx, c.client, func(pipe redis.Pipeliner) {
		for i, hash := range hashes {
			var fields []string
			for _, m := range hash.members {
				fields = append(fields, m.name)
			}
			replies[i] = pipe.HPTTL(ctx, hash.key, fields...)
		}
	})
	if redis.HasErrorPrefix(err, "unknown command") {
		c.lacksFieldTTLs.Store(true)
		return nil
	}
	if err != nil {
		return err
	}

	now := time.Now()
	for i, hash := range hashes {
		ttls, err := replies[i].Result()
		if err != nil {
			return fmt.Errorf("reading the TTLs of the fields of %q: %w", hash.key, err)
		}
		if len(ttls) != len(hash.members) {
			return fmt.Errorf("the server returned %d TTLs for %d fields of %q", len(ttls), len(hash.members), hash.key)
		}

		present := hash.members[:0]
		for j, m := range hash.members {
			if ttls[j] != noSuchField {
				m.expireAt = expiryTime(now, time.Duration(ttls[j])*time.Millisecond)
				present = append(present, m)
			}
		}
		hash.members = present
	}
	return nil
}
