package rediskeys

import (
	"errors"
	"io"
	"net"
	"net/url"
	"testing"

	"github.com/lianadb/liana/cache/redislimit"
)

func TestOpenRejectsAHugeReply(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				_, _ = conn.Read(make([]byte, 1024))
				_, _ = io.WriteString(conn, "%1\r\n$300000000\r\n")
			}()
		}
	}()
	_, err = Open(t.Context(), &url.URL{Scheme: "redis", Host: l.Addr().String()}, "", t.Logf)
	if !errors.Is(err, redislimit.ErrBadReply) {
		t.Errorf("Open: %v", err)
	}
}
