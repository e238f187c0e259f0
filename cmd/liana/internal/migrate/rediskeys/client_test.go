package rediskeys

import (
	"errors"
	"net/url"
	"testing"

	"github.com/lianadb/liana/cache/redislimit"
	"github.com/lianadb/liana/server/testenv"
)

func TestOpenRejectsAHugeReply(t *testing.T) {
	_, err := Open(t.Context(), &url.URL{Scheme: "redis", Host: testenv.HugeReplyRedis(t)}, "", t.Logf)
	if !errors.Is(err, redislimit.ErrBadReply) {
		t.Errorf("Open: %v", err)
	}
}
