package connlimit

import (
	"errors"
	"net"
	"testing"

	"golang.org/x/net/nettest"

	"github.com/lianadb/liana/proto/rawio"
)

// The two ends are those that a client and a server use. Package rawio cannot run this suite itself, because
// applications inherit the requirements of its module.
func TestRawSocketsBehaveLikeNetConn(t *testing.T) {
	nettest.TestConn(t, func() (client, server net.Conn, stop func(), err error) {
		inner, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, nil, nil, err
		}
		defer inner.Close()

		client, err = net.Dial("tcp", inner.Addr().String())
		if err != nil {
			return nil, nil, nil, err
		}
		server, err = NewListener(inner, ForClients(1)).Accept()
		if err != nil {
			return nil, nil, nil, errors.Join(err, client.Close())
		}

		return rawio.Wrap(client), server, func() { _, _ = client.Close(), server.Close() }, nil
	})
}
