package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"
)

// respClient is a minimal Redis protocol client.
type respClient struct {
	key string // sent before the first command
	net net.Conn
	in  *bufio.Reader
}

// respTimeout limits each command, so that a long test can keep its connection.
const respTimeout = 2 * time.Minute

func dialRESP(t *testing.T, addr string) *respClient {
	t.Helper()
	c, err := openRESP(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.net.Close() })
	return c
}

func openRESP(addr string) (*respClient, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	n, err := dialNode(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := &respClient{net: n, in: bufio.NewReader(n), key: defaultKey()}
	return c, n.SetDeadline(time.Now().Add(respTimeout))
}

// respReply is a parsed reply. kind is the RESP type byte, or '_' for null.
type respReply struct {
	kind  byte
	text  string
	items []respReply
}

func (r respReply) String() string {
	if r.kind == '*' {
		return fmt.Sprintf("%v", r.items)
	}
	return strconv.QuoteRune(rune(r.kind)) + strconv.Quote(r.text)
}

// prefix returns the first word of an error reply.
func (r respReply) prefix() string {
	word, _, _ := strings.Cut(r.text, " ")
	return word
}

func (c *respClient) do(args ...string) (respReply, error) {
	if key := c.key; key != "" {
		c.key = ""
		if reply, err := c.do("AUTH", key); err != nil || reply.kind == '-' {
			return reply, err
		}
	}

	if err := c.net.SetDeadline(time.Now().Add(respTimeout)); err != nil {
		return respReply{}, err
	}

	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	if _, err := io.WriteString(c.net, b.String()); err != nil {
		return respReply{}, err
	}
	return c.reply()
}

func (c *respClient) reply() (respReply, error) {
	line, err := c.in.ReadString('\n')
	if err != nil {
		return respReply{}, err
	}
	if len(line) < 3 {
		return respReply{}, errors.New("truncated reply line")
	}
	r := respReply{kind: line[0], text: line[1 : len(line)-2]}
	switch r.kind {
	case ':', '+', '-':
		return r, nil
	case '$', '*':
	default:
		return r, fmt.Errorf("unexpected reply %q", line)
	}
	n, err := strconv.Atoi(r.text)
	if err != nil {
		return r, err
	}
	r.text = ""
	switch {
	case n < 0:
		r.kind = '_'
	case r.kind == '$':
		b := make([]byte, n+2)
		if _, err := io.ReadFull(c.in, b); err != nil {
			return r, err
		}
		r.text = string(b[:n])
	default:
		r.items = make([]respReply, n)
		for i := range r.items {
			if r.items[i], err = c.reply(); err != nil {
				return r, err
			}
		}
	}
	return r, nil
}
