package e2e

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
)

// Running out of file descriptors is fatal to storage, so clients must not be able to cause it.
func TestConnectionsCannotExhaustFileDescriptors(t *testing.T) {
	const files, clients = 200, 150
	limited := []string{"-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, files), os.Args[0]}
	args := testenv.StartArgs(t.TempDir(), "--shards", "2")
	d := launchCommand(t, nil, exec.Command("sh", append(limited, args...)...)).daemon()
	served := 0
	for range clients {
		conn, err := net.Dial("tcp", d.info["resp"])
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, _ = fmt.Fprint(conn, "PING\r\n") // If the server closed the connection, the read fails too.
		if reply, _ := bufio.NewReader(conn).ReadString('\n'); strings.HasPrefix(reply, "+PONG") {
			served++
		}
	}
	if served == 0 || served > files/2 {
		t.Errorf("%d of %d connections were served by a process that may open %d files", served, clients, files)
	}
}
