package node

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv/redistest"
)

func TestCertificateOfAnnouncedRedisAddress(t *testing.T) {
	_, otherCA := redistest.WithCertificate(t, "a.example")

	for _, test := range []struct{ name, certified, ca, wantErr string }{
		{name: "first name", certified: "a.example"},
		{name: "second name", certified: "b.example"},
		{name: "own address", certified: "127.0.0.1"},
		{name: "other name", certified: "c.example", wantErr: "x509: cannot validate certificate for 127.0.0.1"},
		{name: "other address", certified: "127.0.0.2", wantErr: "x509: certificate is valid for 127.0.0.2"},
		{name: "other authority", certified: "a.example", ca: otherCA, wantErr: "unknown authority"},
	} {
		t.Run(test.name, func(t *testing.T) {
			serverOpts, cert := redistest.WithCertificate(t, test.certified)
			server := redistest.StartWith(t, serverOpts)

			// The test dials only the server's address, and never the configured ones.
			opts, err := redisOptions(RedisConfig{
				Addrs: "a.example:1,b.example:1,127.0.0.2:1",
				TLS:   ClientTLSConfig{Enabled: true, CA: cmp.Or(test.ca, cert)},
			}, "redis", Host{})
			if err != nil {
				t.Fatal(err)
			}

			conn, err := opts.Dialer(t.Context(), "tcp", server.Addr)
			if err == nil {
				conn.Close()
			}
			if want := cmp.Or(test.wantErr, "<nil>"); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got the error %v, want %s", err, want)
			}
		})
	}
}
