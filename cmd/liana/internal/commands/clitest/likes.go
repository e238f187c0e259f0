package clitest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/data"
)

// ImportSampleLikes returns a command line that imports some of the demo's likes. Unlike the demo, it accepts a cluster
// that has other data.
func ImportSampleLikes(t testing.TB, seed uint64, likes int) string {
	var rows strings.Builder
	rows.WriteString("src,dst,time\n")
	for _, like := range data.GenerateLikes(seed, likes, time.Now()) {
		fmt.Fprintf(&rows, "%d,%d,%d\n", like.User, like.Note, like.Time)
	}
	return "import edges --edge-type like --from user --to note --duplicates first " + WriteTempFile(t, rows.String())
}
