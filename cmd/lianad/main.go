// Command lianad runs a Liana node, or repairs the data directory of a stopped one.
// docs/reference/settings.md describes the settings.
package main

import (
	"os"

	"github.com/lianadb/liana/server/buildinfo"
	"github.com/lianadb/liana/server/command"
	"github.com/lianadb/liana/server/node"
)

// version is set by the linker (see the Makefile), except in builds by "go install".
var version = ""

func main() {
	os.Exit(command.Run(node.Host{Version: buildinfo.Version(version)}, os.Args[1:], os.Stdout, os.Stderr))
}
