package rediskeys

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// infoField returns the value of a field in a reply to INFO, or "" if the server omits it.
func infoField(info, name string) string {
	for line := range strings.Lines(info) {
		if value, found := strings.CutPrefix(line, name+":"); found {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// process identifies the server process that has issued a cursor.
type process struct {
	// RunID changes at every restart. It is empty for a server that does not report one, such as Kvrocks. The other
	// fields then bound the start of the process by the clock of this machine, in Unix milliseconds.
	RunID         string `json:"run_id,omitempty"`
	StartedAfter  int64  `json:"started_after,omitempty"`
	StartedBefore int64  `json:"started_before,omitempty"`
}

// observe is like pipeline, but also identifies the process that has run the commands.
func (c *Client) observe(ctx context.Context, node *redis.Client, fill func(redis.Pipeliner)) (process, error) {
	var info *redis.StringCmd
	var sent time.Time
	err := c.pipeline(ctx, node, func(pipe redis.Pipeliner) {
		sent = time.Now()
		info = pipe.Info(ctx, "server")
		fill(pipe)
	})
	if err != nil {
		return process{}, err
	}
	return parseProcess(info.Val(), sent, time.Now())
}

// parseProcess interprets a reply to INFO SERVER that the server has computed between two times.
func parseProcess(info string, sent, received time.Time) (process, error) {
	if id := infoField(info, "run_id"); id != "" {
		return process{RunID: id}, nil
	}

	seconds, err := strconv.ParseInt(infoField(info, "uptime_in_seconds"), 10, 64)
	if err != nil {
		return process{}, errors.New("the server's INFO has neither run_id nor uptime_in_seconds, so a restart " +
			"could make the scan skip keys; give the address of the server itself instead of a proxy")
	}

	// The uptime is the difference of two times that were both rounded down.
	return process{
		StartedAfter:  sent.UnixMilli() - (seconds+1)*1000,
		StartedBefore: received.UnixMilli() - (seconds-1)*1000,
	}, nil
}

// isSame reports whether two observations are consistent with a single process.
func (p process) isSame(other process) bool {
	return p.RunID == other.RunID && p.StartedAfter <= other.StartedBefore && other.StartedAfter <= p.StartedBefore
}
