package sinktest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/redis/go-redis/v9"
)

const (
	// pageEntries limits a reply, because the client's timeout applies to all of it.
	pageEntries = 1000
	// replyTimeout allows for a busy machine, where a command can wait for seconds behind the sink's scripts.
	replyTimeout = time.Minute
)

// StreamConsumer builds a Copy from the streams on a Redis server.
type StreamConsumer struct {
	*Copy
	client *redis.Client
	prefix string
	last   map[int]string // the ID of the last entry read, by shard
}

// NewStreamConsumer returns a consumer that starts at the oldest entries.
func NewStreamConsumer(client *redis.Client, prefix string) *StreamConsumer {
	return &StreamConsumer{
		Copy:   NewCopy(),
		client: client.WithTimeout(replyTimeout),
		prefix: prefix + ":",
		last:   map[int]string{},
	}
}

// Poll applies the new entries of all streams.
func (c *StreamConsumer) Poll(ctx context.Context) error {
	keys, err := c.client.Keys(ctx, c.prefix+"[0-9]*").Result()
	var shards []int
	for _, key := range keys {
		shard, _ := strconv.Atoi(strings.TrimPrefix(key, c.prefix))
		shards = append(shards, shard)
	}
	// Any order is allowed. Children before their parents is the order that is most likely to go wrong.
	slices.Sort(shards)
	for i := len(shards) - 1; i >= 0 && err == nil; i-- {
		err = c.read(ctx, shards[i])
	}
	return err
}

// read applies the entries of one stream up to its current end.
func (c *StreamConsumer) read(ctx context.Context, shard int) error {
	for {
		start := "(" + cmp.Or(c.last[shard], "0-0")
		entries, err := c.client.XRangeN(ctx, c.prefix+strconv.Itoa(shard), start, "+", pageEntries).Result()
		if err != nil {
			return err
		}

		if err := c.applyEntries(ctx, shard, entries); err != nil {
			return err
		}
		if len(entries) < pageEntries {
			return nil
		}
	}
}

// applyEntries applies consecutive entries of one stream.
func (c *StreamConsumer) applyEntries(ctx context.Context, shard int, entries []redis.XMessage) error {
	for _, e := range entries {
		generation, text, _ := strings.Cut(e.ID, "-")
		number, _ := strconv.Atoi(text)
		for lower := 0; number == 1 && lower < shard; lower++ {
			if err := c.read(ctx, lower); err != nil {
				return err
			}
		}

		if number > 1 && c.last[shard] != fmt.Sprint(generation, "-", number-1) {
			c.missed[generationOf(fmt.Sprint(e.Values["id"]))] = true
		}

		if err := c.Apply(0, entryJSON(e)); err != nil {
			return err
		}
		c.last[shard] = e.ID
	}

	return nil
}

// entryJSON converts a stream entry to the JSON form of its event.
func entryJSON(e redis.XMessage) []byte {
	fields := map[string]any{}
	for name, value := range e.Values {
		text := fmt.Sprint(value)
		switch name {
		case "slot", "last_slot", "commit_time", "time", "old_time", "value", "delta", "expire_at", "properties",
			"old_properties", "labels", "old_labels":
			fields[name] = json.RawMessage(text)
		case "deleted":
			fields[name] = text == "1"
		default:
			if utf8.ValidString(text) {
				fields[name] = text
			} else {
				fields["binary_"+name] = []byte(text)
			}
		}
	}

	text, _ := json.Marshal(fields) // Apply rejects the empty result of a failure.
	return text
}
