package rediskeys

import (
	"context"
	"fmt"
)

// CountKeys has the servers count all of their keys, whether or not they match a pattern.
func (c *Client) CountKeys(ctx context.Context) (total uint64, _ error) {
	err := c.withRetry(ctx, func() error {
		nodes, err := c.nodes(ctx)
		if err != nil {
			return err
		}

		total = 0
		for _, node := range nodes {
			n, err := node.DBSize(ctx).Uint64()
			if err != nil {
				return fmt.Errorf("counting the keys of %s: %w", node.Options().Addr, err)
			}
			total += n
		}
		return nil
	})
	return total, err
}

// ReadAndList is like Read from the beginning, but also passes each key that CountKeys counts to list, at least once.
func (c *Client) ReadAndList(patterns []Pattern, list func(key string)) *Reader {
	return &Reader{client: c, patterns: patterns, list: list}
}
